//! Waits for a time on the clock of the grants.

use std::io;
use std::time::Duration;

use nix::sys::timerfd::{ClockId, Expiration, TimerFd, TimerFlags, TimerSetTimeFlags};
use os::readable::Readable;

/// A timer on [`boot_time`](os::time::boot_time). Unlike tokio's timers and the lifetimes of addresses, it
/// also counts the time for which the machine was suspended.
pub(crate) struct Alarm {
    timer: TimerFd,
    readable: Readable,
}

impl Alarm {
    pub(crate) fn new() -> io::Result<Alarm> {
        let flags = TimerFlags::TFD_NONBLOCK | TimerFlags::TFD_CLOEXEC;
        let timer = TimerFd::new(ClockId::CLOCK_BOOTTIME, flags)?;
        Ok(Alarm {
            readable: Readable::new(&timer)?,
            timer,
        })
    }

    pub(crate) async fn wait_until(&self, time: Duration) -> io::Result<()> {
        let expiration = Expiration::OneShot(time.into());
        let flags = TimerSetTimeFlags::TFD_TIMER_ABSTIME;
        self.timer.set(expiration, flags)?;
        self.readable.read(|| Ok(self.timer.wait()?)).await
    }
}
