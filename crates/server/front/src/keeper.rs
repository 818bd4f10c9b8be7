//! Renews the routes while fleetd does not, because it is down or hangs. It runs in
//! `fleet:lease.service`, the process that also renews the machine's lease while fleetd restarts.
//!
//! It asks the other machines for their instances, as a fleetd without the records does. For its own
//! machine, the kernel tells whether each port still has the same owner.
//!
//! The *routes* are a file that leads each domain to its instances. They expire unless they are
//! renewed, and the front is *open* until then.

use std::convert::Infallible;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use dns::NameFiles;
use front_plan::routes::{Answer, Evidence, Routes};
use members::RemoteMembers;
use model::Machine;
use network::Listeners;
use network_plan::PortOwners;
use os::time::boot_time;
use tokio::sync::Mutex;
use tokio::time::sleep;

use crate::router::{ANSWER_PATH, INTERVAL, MAX_ANSWER_BYTES, ask_all};
use crate::{PATIENCE, caddy};

/// How often the routes are looked at while fleetd renews them.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);

/// Stands in for the router of one machine.
pub struct RouteKeeper {
    machine: Machine,
    names: NameFiles,
    /// The directory of the machine's certificate.
    identity: PathBuf,
    /// The directory with a file for each unit of the cluster.
    receipts: PathBuf,
    sockets: Mutex<Sockets>,
}

#[derive(Default)]
struct Sockets {
    present: Listeners,
    owners: PortOwners,
}

impl RouteKeeper {
    /// Creates a keeper. Of the machine, it needs the ID and the addresses.
    pub fn new(machine: Machine, names: NameFiles, identity: PathBuf, receipts: PathBuf) -> Self {
        RouteKeeper {
            machine,
            names,
            identity,
            receipts,
            sockets: Mutex::default(),
        }
    }

    /// Whether this machine's front is open.
    pub fn has_front(&self) -> bool {
        crate::written_routes(&self.names).is_some_and(|routes| routes.is_open(boot_time()))
    }

    /// Renews the routes whenever they are overdue.
    ///
    /// The keeper takes over when the routes are older than `PATIENCE`. It continues while the file
    /// has what the keeper wrote, and so stops as soon as fleetd writes again.
    #[boxed::future]
    pub async fn run(&self) -> Infallible {
        let reader = self.names.routes().cached();
        // what the keeper wrote last; none while fleetd renews the routes
        let mut written: Option<Routes> = None;
        let mut previous = reader.get();
        loop {
            let (latest, now) = (reader.get(), boot_time());
            let is_from_keeper = *latest == written;
            let fleetd_has_written = latest != previous && !is_from_keeper;
            previous = latest.clone();
            let is_due = |routes: &&Routes| {
                routes.is_open(now) && (is_from_keeper || routes.age(now) > PATIENCE)
            };
            let Some(routes) = Option::as_ref(&latest).filter(is_due) else {
                if fleetd_has_written {
                    written = None;
                    self.note_owners().await;
                }
                sleep(IDLE_INTERVAL).await;
                continue;
            };
            // read the file again: fleetd may have written it while `plan` asked the machines
            if let Some(next) = self.plan(routes, now).await
                && reader.get() == latest
            {
                self.write(next, &mut written);
            }
            sleep(INTERVAL).await;
        }
    }

    /// Replaces the file, and on success notes its content in `written`.
    fn write(&self, routes: Routes, written: &mut Option<Routes>) {
        if let Err(error) = self.names.routes().write_as_deputy(&routes) {
            tracing::error!(%error, "cannot write the routes of the front");
            return;
        }
        if written.is_none() {
            tracing::warn!("fleetd does not renew the routes of the front: keeping them");
        }
        *written = Some(routes);
    }

    /// Returns none if the machine has no front any more.
    async fn plan(&self, routes: &Routes, now: Duration) -> Option<Routes> {
        let (sites, own) = (caddy::saved_sites()?, &self.machine);
        let others = &RemoteMembers::load(&self.identity, &own.id).unwrap_or_default();
        let answers = ask_all(&sites, |id| async move {
            if *id == own.id {
                return self.answer().await;
            }
            others
                .get(id, ANSWER_PATH)
                .await?
                .json(MAX_ANSWER_BYTES)
                .await
        });
        Some(routes.plan(own, &sites, Evidence::Answers(&answers.await), now))
    }

    /// Names the TCP ports that have kept their owners.
    ///
    /// # Errors
    /// The kernel does not tell the owners of sockets.
    pub async fn answer(&self) -> io::Result<Answer> {
        let Sockets { present, owners } = &mut *self.sockets.lock().await;
        present.scan(&self.receipts).await?;
        let held_ports = owners.held_ports(present.known());
        Ok(Answer::Ports { held_ports })
    }

    /// Notes who listens on each port while fleetd works, for later comparison in `answer`.
    async fn note_owners(&self) {
        let Sockets { present, owners } = &mut *self.sockets.lock().await;
        // a socket whose owner is not found is never held
        _ = present.scan(&self.receipts).await;
        owners.fleetd_works(present.known());
    }
}
