//! The process of one of Flotilla's own services, or of a task.
//!
//! These run the program `fleetd`, so `kill -HUP $(pidof fleetd)` could reach them. They take
//! another name. Some versions of pidof(1) also compare the program's file, so services obey only
//! the signals of systemd as well.

use std::ffi::{CStr, OsStr};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::net::UnixDatagram;
use std::os::unix::process::{CommandExt, parent_id};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM, SIGUSR1};
use signal_hook::iterator::SignalsInfo;
use signal_hook::iterator::exfiltrator::WithOrigin;
use signal_hook::low_level::emulate_default_handler;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

/// The time between two messages to systemd's watchdog.
const WATCHDOG_INTERVAL: Duration = Duration::from_millis(500);

/// Gives this process a name, which tells it from fleetd. Call this first: only a new execution of
/// the program can change the first word of its command line.
pub fn rename(name: &CStr) {
    let (mut arguments, word) = (std::env::args_os(), OsStr::from_bytes(name.to_bytes()));
    // ignore failures: a sandbox may forbid either call, and the work does not depend on the name
    if arguments.next().is_some_and(|first| first != word) {
        let _ = Command::new("/proc/self/exe")
            .arg0(word)
            .args(arguments)
            .exec();
    }
    let _ = nix::sys::prctl::set_name(name);
}

/// Keeps fleetd's signals for a reload and a report from ending a task. Unlike an ignored signal, a
/// handler does not pass to the programs that the task runs.
pub fn survive_reload() {
    for signal in [SIGHUP, SIGUSR1] {
        // this fails only for signals that cannot be caught
        let _ = signal_hook::flag::register(signal, Arc::default());
    }
}

/// Runs a service, which systemd's SIGTERM ends at once.
///
/// # Errors
/// The service fails, or the process cannot be set up.
pub fn run(name: &CStr, service: impl Future<Output = io::Result<()>>) -> io::Result<()> {
    run_with_handler(name, service, || drop(emulate_default_handler(SIGTERM)))
}

/// Runs a service that ends by itself after systemd's SIGTERM has cancelled its token.
///
/// # Errors
/// As [`run`].
pub fn run_with_clean_stop<F: Future<Output = io::Result<()>>>(
    name: &CStr,
    service: impl FnOnce(CancellationToken) -> F,
) -> io::Result<()> {
    let stop = CancellationToken::new();
    run_with_handler(name, service(stop.clone()), move || stop.cancel())
}

fn run_with_handler(
    name: &CStr,
    service: impl Future<Output = io::Result<()>>,
    on_stop: impl Fn() + Send + 'static,
) -> io::Result<()> {
    rename(name);
    let mut signals = SignalsInfo::<WithOrigin>::new([SIGHUP, SIGINT, SIGTERM, SIGUSR1])?;
    std::thread::Builder::new().spawn(move || {
        for origin in &mut signals {
            let sender = origin.process.map(|process| process.pid.unsigned_abs());
            // the parent of a service is its systemd
            if origin.signal == SIGTERM && sender == Some(parent_id()) {
                on_stop();
            }
        }
    })?;
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_all().build()?.block_on(service)
}

/// Has systemd restart the service if it stands still for `limit`.
///
/// # Errors
/// The service fails, or no socket can be created.
pub async fn with_watchdog(
    limit: Duration,
    service: impl Future<Output = io::Result<()>>,
) -> io::Result<()> {
    let Some(systemd) = std::env::var_os("NOTIFY_SOCKET") else {
        return service.await;
    };
    let message = format!("WATCHDOG_USEC={}\nWATCHDOG=1", limit.as_micros());
    let feed = async {
        let socket = UnixDatagram::unbound()?;
        // systemd reads no message during a reload, and the service must not wait for that
        socket.set_nonblocking(true)?;
        loop {
            let _ = socket.send_to(message.as_bytes(), &systemd);
            sleep(WATCHDOG_INTERVAL).await;
        }
    };
    tokio::select! {
        // the service reports first that it is ready: systemd ignores an earlier request
        biased;
        ended = service => ended,
        failed = feed => failed,
    }
}
