//! Checks whether Flotilla's own services work.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use model::condition::{Condition, Subject};
use systemd::Status;
use systemd::own_services::{LASTING_DIRECTORY, RUNTIME_DIRECTORY};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};
use unitfile::UnitName;

use crate::Inspector;

/// Where fleetd installs its units, and where an administrator masks them.
const DIRECTORIES: [&str; 2] = [LASTING_DIRECTORY, RUNTIME_DIRECTORY];

/// How long to wait before a second check confirms a new failure. A unit that was just installed is
/// inactive for a moment.
const CONFIRMATION: Duration = Duration::from_secs(1);

/// How long a web server may take to answer.
const ANSWER_LIMIT: Duration = Duration::from_secs(5);
/// The same for a server that has failed before. It is short, because an operator's command may be
/// waiting.
const KNOWN_FAILURE_LIMIT: Duration = Duration::from_millis(500);

/// A unit of Flotilla that is checked on the machines on which it is installed.
#[derive(Debug)]
pub enum Helper {
    /// It must be active.
    Permanent(&'static str),
    /// It must be active, and answer on the port that the function returns.
    WebServer(&'static str, fn() -> u16),
    /// It starts when it is needed, and must not have failed.
    OnDemand(&'static str),
    /// It starts when it is needed, and never fails, as units depend on it. This file shows its success.
    Preparation(&'static str, PathBuf),
}

impl Helper {
    fn name(&self) -> &'static str {
        let (Helper::Permanent(name)
        | Helper::WebServer(name, _)
        | Helper::OnDemand(name)
        | Helper::Preparation(name, _)) = self;
        name
    }

    fn subject(&self) -> Subject {
        Subject::Helper(self.name().to_owned())
    }

    fn installed_unit(&self) -> Option<UnitName> {
        let is_installed = DIRECTORIES
            .iter()
            .any(|directory| Path::new(directory).join(self.name()).exists());
        self.name().parse().ok().filter(|_| is_installed)
    }

    /// `restarts` is how often systemd has started it again after a failure.
    fn judge(&self, status: &Status, restarts: u32) -> Condition {
        use model::ActiveState::{Active, Failed, Restarting};
        match status.active_state() {
            Failed | Restarting => Condition::failed("it has failed"),
            Active if matches!(self, Helper::Preparation(_, result) if !result.exists()) => {
                Condition::failed("it has given up")
            }
            Active => Condition::passed(),
            _ if status.is_up() && restarts > 0 => Condition::failed("it has failed"),
            _ if status.is_up() => Condition::passed(),
            _ if status.load == "masked" => Condition::failed("it is masked"),
            _ if matches!(self, Helper::Permanent(_) | Helper::WebServer(..)) => {
                Condition::failed("it is stopped")
            }
            _ => Condition::passed(),
        }
    }
}

impl Inspector {
    pub(crate) async fn check_helpers(&self) {
        let own = self.registry.own_conditions();
        let is_new_failure = |(subject, found): (&Subject, &Condition)| {
            found.is_false() && !own.get(subject).is_some_and(|known| known.is_false())
        };
        let mut results = self.inspect_helpers().await;
        if results.iter().any(is_new_failure) {
            sleep(CONFIRMATION).await;
            results = self.inspect_helpers().await;
        }
        for subject in self.helpers.iter().map(Helper::subject) {
            match results.remove(&subject) {
                Some(condition) => own.set(subject, condition),
                None => own.remove(&subject),
            }
        }
    }

    async fn inspect_helpers(&self) -> BTreeMap<Subject, Condition> {
        let installed = self
            .helpers
            .iter()
            .filter_map(|helper| Some((helper, helper.installed_unit()?)));
        let (helpers, units): (Vec<&Helper>, Vec<UnitName>) = installed.unzip();
        let statuses = self.systemd.status(&units).await.unwrap_or_default();
        let restarts = self.systemd.restarts(&units).await.unwrap_or_default();
        let mut results = BTreeMap::new();
        for helper in helpers {
            let mut condition = match statuses.get(helper.name()) {
                Some(status) => {
                    helper.judge(status, restarts.get(helper.name()).map_or(0, |it| *it))
                }
                None => Condition::unknown("systemd does not answer"),
            };
            if condition.is_true()
                && let Helper::WebServer(_, port) = helper
            {
                let port = port();
                let limit = match self.registry.own_conditions().get(&helper.subject()) {
                    Some(known) if known.is_false() => KNOWN_FAILURE_LIMIT,
                    _ => ANSWER_LIMIT,
                };
                if !matches!(timeout(limit, ask_web_server(port)).await, Ok(Ok(()))) {
                    condition = Condition::failed(format!("it does not answer on port {port}"));
                }
            }
            results.insert(helper.subject(), condition);
        }
        results
    }
}

/// Tests whether a web server answers on a local port. Go's HTTP server answers `OPTIONS *` itself,
/// so the request reaches no site and no access log.
async fn ask_web_server(port: u16) -> std::io::Result<()> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await?;
    stream.write_all(b"OPTIONS * HTTP/1.0\r\n\r\n").await?;
    stream.read_u8().await.map(drop)
}
