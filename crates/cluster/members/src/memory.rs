//! Returns unused memory to the operating system. The allocator would keep most of what many
//! connections and large requests have taken.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep};

/// How often to check whether much was released.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The allocator is asked to return memory when this much was released.
const MIN_RELEASED: usize = 4 << 20;

/// It is also asked this often: the store and the leader release memory without a note.
const MAX_PAUSE: Duration = Duration::from_secs(60);

/// The memory that was released since the allocator was last asked, roughly.
static RELEASED: AtomicUsize = AtomicUsize::new(0);

/// Notes that memory was released.
pub fn released(bytes: usize) {
    RELEASED.fetch_add(bytes, Ordering::Relaxed);
}

/// Returns memory whenever much was released. Never returns itself.
pub async fn return_released() {
    let mut returned_at = Instant::now();
    loop {
        sleep(CHECK_INTERVAL).await;
        if RELEASED.load(Ordering::Relaxed) >= MIN_RELEASED || returned_at.elapsed() >= MAX_PAUSE {
            returned_at = Instant::now();
            RELEASED.store(0, Ordering::Relaxed);
            // fails only if the runtime stops
            let _ = os::task::spawn_blocking(trim).await;
        }
    }
}

#[cfg(target_env = "gnu")]
#[allow(unsafe_code)]
fn trim() {
    // SAFETY: the function has no preconditions, and locks what it changes
    unsafe { libc::malloc_trim(0) };
}

/// Other C libraries return memory by themselves.
#[cfg(not(target_env = "gnu"))]
fn trim() {}
