//! The connection to systemd over its bus. A background task receives signals and reconnects.
//!
//! A signal adds its unit to the [`ChangeQueue`]. The agent then asks for the status of all changed units
//! in one call, because signals lack the load state and the kind of job. Whether a service has failed
//! or was restarted is taken from its signals: see [`References`].
//!
//! systemctl's private socket would save one hop. But systemd refuses `RefUnit` there, and a client that
//! stops reading, such as a frozen fleetd, holds back the signals for all others.

use std::num::NonZeroUsize;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::watch;
use tokio::time::{Instant, timeout, timeout_at};
use unitfile::UnitName;
use zbus::{Connection, Message, MessageStream};

use crate::job::{JobResult, PendingJobs};
use crate::references::References;
use crate::{ChangeQueue, SystemdError, object_path};

/// systemd's name on the bus.
pub(crate) const SYSTEMD: &str = "org.freedesktop.systemd1";
/// The object path of the manager.
pub(crate) const MANAGER_PATH: &str = "/org/freedesktop/systemd1";
/// The interface of the manager.
pub(crate) const MANAGER: &str = "org.freedesktop.systemd1.Manager";

const BUS: &str = "org.freedesktop.DBus";
const BUS_PATH: &str = "/org/freedesktop/DBus";

/// The types of units that signal properties of their own at each change. Targets and slices have none,
/// and change only through jobs.
///
/// The interface `Unit` would cover all types. But systemd signals it also for each target on which a
/// newly loaded unit depends, which would double the signals of a start.
const UNIT_TYPES: [&str; 9] = [
    "Service",
    "Socket",
    "Timer",
    "Path",
    "Mount",
    "Automount",
    "Swap",
    "Scope",
    "Device",
];

/// Timeout of a call. systemd answers nothing during a daemon-reload, which takes tens of seconds
/// with many thousand units.
const CALL_TIMEOUT: Duration = Duration::from_secs(90);
/// The pause before each attempt to reconnect.
const RECONNECT_DELAY: Duration = Duration::from_millis(100);
/// For how long calls wait after systemd has left the bus, as it does in a daemon-reexec.
const RETURN_TIMEOUT: Duration = Duration::from_secs(5);
/// A call may fail this long before the signal that systemd has left the bus is handled.
const LOSS_NOTICE_TIMEOUT: Duration = Duration::from_millis(500);
/// How often a call is repeated on a new connection.
const MAX_REPETITIONS: usize = 5;
/// Number of signals that may wait for the background task.
const SIGNAL_QUEUE: usize = 4096;

/// The bus of a systemd instance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Bus {
    /// The system bus: the machine's systemd, PID 1.
    #[default]
    System,
    /// The session bus: the systemd instance of the current user.
    User,
}

/// The connection, shared by callers and the background task.
#[derive(Debug)]
pub(crate) struct BusConnection {
    pub(crate) bus: Bus,
    connection: watch::Sender<Option<Connection>>,
    /// Until when calls wait for systemd to return. They do not wait for a bus that has ended.
    expected_by: Mutex<Instant>,
    jobs: Mutex<PendingJobs>,
    pub(crate) references: Mutex<References>,
    pub(crate) changes: Arc<ChangeQueue>,
}

/// All messages of a connection. Any local user can send it a signal, whatever the match rules are.
struct Signals {
    messages: MessageStream,
    /// The unique name of systemd on the bus, which no other sender can have.
    systemd: String,
}

/// Connects to systemd and spawns the background task.
pub(crate) async fn open(
    bus: Bus,
) -> Result<(Arc<BusConnection>, tokio::task::JoinHandle<()>), zbus::Error> {
    let (connection, signals) = connect(bus).await?;
    let shared = Arc::new(BusConnection {
        bus,
        connection: watch::Sender::new(Some(connection)),
        expected_by: Mutex::new(Instant::now()),
        jobs: Mutex::default(),
        references: Mutex::default(),
        changes: Arc::default(),
    });
    let task = os::task::spawn(handle_signals(Arc::clone(&shared), signals));
    Ok((shared, task))
}

/// Handles signals, and reconnects whenever the connection is lost, or systemd has left the bus or
/// returned to it. Many versions of systemd then send no signals until a client subscribes again.
async fn handle_signals(shared: Arc<BusConnection>, mut signals: Signals) {
    loop {
        while let Some(Ok(signal)) = signals.messages.next().await {
            let header = signal.header();
            let (Some(sender), Some(member)) = (header.sender(), header.member()) else {
                continue;
            };
            if sender.as_str() == signals.systemd {
                shared.handle(member, &signal);
            } else if sender.as_str() == BUS && member == "NameOwnerChanged" {
                *shared.expected_by.lock() = Instant::now() + RETURN_TIMEOUT;
                break;
            }
        }
        tracing::warn!("connection to systemd lost");
        shared.connection.send_replace(None);
        shared.signals_lost();
        signals = shared.reconnect().await;
        tracing::info!("reconnected to systemd");
    }
}

async fn connect(bus: Bus) -> Result<(Connection, Signals), zbus::Error> {
    let builder = match bus {
        Bus::System => zbus::connection::Builder::system(),
        Bus::User => zbus::connection::Builder::session(),
    };
    let connection = builder
        .method_timeout(CALL_TIMEOUT)
        .max_queued(NonZeroUsize::new(SIGNAL_QUEUE).unwrap_or(NonZeroUsize::MIN))
        .build()
        .await?;
    let messages = MessageStream::from(&connection);
    for rule in match_rules() {
        connection
            .call_method(Some(BUS), BUS_PATH, Some(BUS), "AddMatch", &rule)
            .await?;
    }
    let reply = connection
        .call_method(Some(SYSTEMD), MANAGER_PATH, Some(MANAGER), "Subscribe", &())
        .await?;
    let systemd = reply
        .header()
        .sender()
        .map(ToString::to_string)
        .unwrap_or_default();
    Ok((connection, Signals { messages, systemd }))
}

/// Selects changed units, jobs, and the two signals after which others may be missing.
fn match_rules() -> Vec<String> {
    let signal = |sender, member| format!("type='signal',sender='{sender}',member='{member}'");
    let changed = signal(SYSTEMD, "PropertiesChanged");
    let mut rules = Vec::from(UNIT_TYPES.map(|kind| format!("{changed},arg0='{SYSTEMD}.{kind}'")));
    rules.extend(["JobNew", "JobRemoved", "Reloading"].map(|member| signal(SYSTEMD, member)));
    rules.push(format!(
        "{},arg0='{SYSTEMD}'",
        signal(BUS, "NameOwnerChanged")
    ));
    rules
}

impl BusConnection {
    /// Returns the connection, or an error for `operation` while there is none.
    pub(crate) fn get(&self, operation: &'static str) -> Result<Connection, SystemdError> {
        let connection = self.connection.borrow().clone();
        connection.ok_or_else(|| SystemdError::Unreachable {
            operation,
            source: zbus::Error::Failure("not connected to the bus".to_owned()),
        })
    }

    /// Waits until there has been no connection for `time`.
    pub(crate) async fn lost_for(&self, time: Duration) {
        let mut connection = self.connection.subscribe();
        loop {
            // neither wait fails, because `self` has the sender
            _ = connection.wait_for(Option::is_none).await;
            if timeout(time, connection.wait_for(Option::is_some))
                .await
                .is_err()
            {
                return;
            }
        }
    }

    /// Makes calls, and repeats them if systemd has left the bus and returns soon.
    pub(crate) async fn repeat_after_loss<T, Calls>(
        &self,
        calls: impl Fn() -> Calls,
    ) -> Result<T, SystemdError>
    where
        Calls: Future<Output = Result<T, SystemdError>>,
    {
        for _ in 0..MAX_REPETITIONS {
            let connection = self.connection.subscribe();
            let error = match calls().await {
                Err(error @ SystemdError::Unreachable { .. }) => error,
                result => return result,
            };
            if !self.is_replaced_soon(connection).await {
                return Err(error);
            }
        }
        calls().await
    }

    /// Waits for a new connection after a failed call. Returns false if the old connection is not
    /// reported as lost, or if systemd does not return in time.
    async fn is_replaced_soon(&self, mut connection: watch::Receiver<Option<Connection>>) -> bool {
        let is_connected = connection.borrow().is_some();
        if is_connected
            && timeout(LOSS_NOTICE_TIMEOUT, connection.changed())
                .await
                .is_err()
        {
            return false;
        }
        while connection.borrow_and_update().is_none() {
            let deadline = *self.expected_by.lock();
            if timeout_at(deadline, connection.changed()).await.is_err() {
                return false;
            }
        }
        true
    }

    /// Returns the jobs that callers wait for.
    pub(crate) fn jobs(&self) -> MutexGuard<'_, PendingJobs> {
        self.jobs.lock()
    }

    async fn reconnect(&self) -> Signals {
        loop {
            tokio::time::sleep(RECONNECT_DELAY).await;
            match connect(self.bus).await {
                Ok((connection, signals)) => {
                    self.connection.send_replace(Some(connection));
                    self.changes.push_all();
                    return signals;
                }
                Err(error) => {
                    tracing::debug!(%error, "cannot reconnect to systemd yet");
                    if matches!(error, zbus::Error::Connection(..)) {
                        *self.expected_by.lock() = Instant::now();
                        // wakes the calls that wait
                        self.connection.send_replace(None);
                    }
                }
            }
        }
    }

    fn handle(&self, member: &str, signal: &Message) {
        match member {
            "PropertiesChanged" => self.unit_changed(signal),
            "JobNew" => self.job_added(signal),
            "JobRemoved" => self.job_removed(signal),
            "Reloading" => self.changes.push_all(),
            _ => {}
        }
    }

    fn unit_changed(&self, signal: &Message) {
        let name = signal
            .header()
            .path()
            .and_then(|path| object_path::unit_of_path(path));
        if let Some(Ok(name)) = name.map(|name| UnitName::parse(&name)) {
            self.references.lock().keep_signal(&name, signal);
            self.changes.push(name);
        }
    }

    fn job_added(&self, signal: &Message) {
        let body = signal.body();
        if let Ok((_, _, unit)) = body.deserialize::<(u32, zbus::ObjectPath<'_>, &str)>()
            && let Ok(name) = UnitName::parse(unit)
        {
            self.changes.push(name);
        }
    }

    fn job_removed(&self, signal: &Message) {
        let body = signal.body();
        match body.deserialize::<(u32, zbus::ObjectPath<'_>, &str, &str)>() {
            Ok((_, path, unit, result)) => {
                self.jobs().ended(&path, JobResult::parse(result));
                if let Ok(name) = UnitName::parse(unit) {
                    self.changes.push(name);
                }
            }
            Err(error) => tracing::debug!(%error, "ignoring malformed JobRemoved signal"),
        }
    }

    fn signals_lost(&self) {
        self.jobs().lose_all();
        *self.references.lock() = References::default();
        self.changes.push_all();
    }
}
