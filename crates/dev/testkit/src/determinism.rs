//! Replaces the operating system's randomness and clocks on the threads of simulations.
//!
//! The product and its dependencies draw random numbers in many places: retry delays, lease ids,
//! the first branch of `select!`, the iteration order of hash maps. All of them call the C
//! library's `getrandom`, so that is where the seed enters: a program with
//! [`replace_libc!`](crate::replace_libc) uses the `getrandom` below. On threads without a seed it
//! asks the kernel.
//!
//! Simulated time is tokio's paused clock. Some code reads the C library's `clock_gettime` instead,
//! such as a new leader and h2. On simulation threads that function returns tokio's time. Its wall
//! clock can be set with [`step_wall_clock`].

#![expect(
    unsafe_code,
    reason = "std, tokio and other crates call these C functions directly"
)]

use std::cell::{Cell, RefCell};
use std::ffi::{c_int, c_uint, c_void};
use std::time::{Duration, Instant};

use crate::Rng;

type Clock = fn() -> Instant;

thread_local! {
    static RNG: RefCell<Option<Rng>> = const { RefCell::new(None) };
    /// The simulated clock, and when it was started.
    static CLOCK_START: Cell<Option<(Clock, Instant)>> = const { Cell::new(None) };
    /// The difference between wall clock and simulated time, in seconds.
    static WALL_CLOCK_OFFSET: Cell<i64> = const { Cell::new(0) };
}

/// Makes the program use [`getrandom`] and [`clock_gettime`] instead of those of the C library.
#[macro_export]
macro_rules! replace_libc {
    () => {
        const _: () = {
            use std::ffi::{c_int, c_uint, c_void};

            #[unsafe(no_mangle)]
            unsafe extern "C" fn getrandom(to: *mut c_void, size: usize, flags: c_uint) -> isize {
                // SAFETY: both functions have the same requirements
                unsafe { $crate::determinism::getrandom(to, size, flags) }
            }

            #[unsafe(no_mangle)]
            unsafe extern "C" fn clock_gettime(clock: c_int, time: *mut c_void) -> c_int {
                // SAFETY: both functions have the same requirements
                unsafe { $crate::determinism::clock_gettime(clock, time.cast()) }
            }
        };
    };
}

/// Draws all randomness of this thread from `rng`.
///
/// Call this first on a new thread: numbers that were drawn before are not repeatable.
pub fn seed_thread(rng: Rng) {
    RNG.set(Some(rng));
}

/// Whether this thread runs a simulation.
pub fn is_seeded() -> bool {
    RNG.with_borrow(Option::is_some)
}

/// Sets this thread's wall clock forward, or back, by a number of seconds.
pub fn step_wall_clock(seconds: i64) {
    WALL_CLOCK_OFFSET.set(WALL_CLOCK_OFFSET.get() + seconds);
}

/// Starts this thread's simulated clocks. `now` reads the clock of the simulation's runtime.
pub fn start_clocks(now: Clock) {
    CLOCK_START.set(Some((now, now())));
}

/// The simulated time since [`start_clocks`].
fn elapsed() -> Duration {
    // Outside of a runtime, tokio itself calls `clock_gettime`: taking the value ends the
    // recursion.
    let Some((now, start)) = CLOCK_START.take() else {
        return Duration::ZERO;
    };
    let elapsed = now().duration_since(start);
    CLOCK_START.set(Some((now, start)));
    elapsed
}

/// Fills `bytes` from the thread's generator. Returns `false` if the thread has none.
fn fill_from_seed(bytes: &mut [u8]) -> bool {
    RNG.with_borrow_mut(|rng| {
        let Some(rng) = rng else { return false };
        for chunk in bytes.chunks_mut(8) {
            chunk.copy_from_slice(&rng.next_u64().to_le_bytes()[..chunk.len()]);
        }
        true
    })
}

/// getrandom(2).
///
/// # Safety
/// `buffer` must be valid for writes of `length` bytes.
pub unsafe fn getrandom(buffer: *mut c_void, length: usize, flags: c_uint) -> isize {
    if length > 0 {
        // SAFETY: guaranteed by the caller
        let bytes = unsafe { std::slice::from_raw_parts_mut(buffer.cast::<u8>(), length) };
        if fill_from_seed(bytes) {
            return isize::try_from(length).unwrap_or(isize::MAX);
        }
    }
    // SAFETY: the system call has the same requirements as this function
    let written = unsafe { libc::syscall(libc::SYS_getrandom, buffer, length, flags) };
    written as isize
}

/// clock_gettime(3).
///
/// # Safety
/// `time` must be valid for a write.
pub unsafe fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> c_int {
    if is_seeded() {
        let mut now = simulated_time(elapsed());
        if clock == libc::CLOCK_REALTIME {
            now.tv_sec += WALL_CLOCK_OFFSET.get();
        }
        // SAFETY: guaranteed by the caller
        unsafe { time.write(now) };
        return 0;
    }
    // SAFETY: the system call has the same requirements as this function
    let status = unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) };
    status as c_int
}

/// 2026-01-01, where all simulated clocks start.
const EPOCH: i64 = 1_767_225_600;

fn simulated_time(elapsed: Duration) -> libc::timespec {
    libc::timespec {
        tv_sec: EPOCH + elapsed.as_secs() as i64,
        tv_nsec: i64::from(elapsed.subsec_nanos()),
    }
}
