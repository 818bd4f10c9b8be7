//! Renews the routes of this machine's front, and tells the *server*, the task that runs Caddy,
//! what to do.
//!
//! The router never waits for Caddy or for the disk, so that the routes do not expire meanwhile.
//!
//! The routes say which instances get the requests of each domain. They come from the records while
//! these are confirmed to be current. Otherwise the router asks the machines directly.

use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use dns::NameFiles;
use front_plan::routes::{Answer, Evidence, Routes};
use front_plan::{Front, Sites};
use futures_util::future::join_all;
use members::ClusterHandle;
use model::MachineId;
use os::time::boot_time;
use records::Registry;
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::follow::Confirmed;
use crate::server::{Duty, Task};
use crate::{PATIENCE, ThisMachine, View, caddy};

/// Where a machine gives its [`Answer`], on the cluster's port.
pub const ANSWER_PATH: &str = "/fleet/v2/cluster/site-instances";
pub(crate) const MAX_ANSWER_BYTES: usize = 16 << 20;
const ANSWER_LIMIT: Duration = Duration::from_millis(1500);
pub(crate) const INTERVAL: Duration = Duration::from_secs(1);

pub(crate) struct Router<'a> {
    cluster: &'a ClusterHandle,
    registry: &'a Registry,
    local: &'a dyn ThisMachine,
    names: Option<&'a NameFiles>,
    /// The sites to serve. `None` if this machine has no front.
    sites: Option<Arc<Sites>>,
    /// The records from which the sites follow.
    source: Arc<Front>,
    routes: Routes,
    /// From when on other machines are asked for their instances. The records get time to answer
    /// first, because after a boot the saved sites may lack a new access rule.
    asks_from: Duration,
}

impl<'a> Router<'a> {
    pub(crate) fn new(
        cluster: &'a ClusterHandle,
        registry: &'a Registry,
        local: &'a dyn ThisMachine,
        names: Option<&'a NameFiles>,
    ) -> Self {
        let routes = names.and_then(written_routes).unwrap_or_default();
        let now = boot_time();
        let asks_from = now
            + if routes.is_open(now) {
                INTERVAL
            } else {
                PATIENCE
            };
        Router {
            cluster,
            registry,
            local,
            names,
            sites: caddy::saved_sites().map(Arc::new),
            source: Arc::default(),
            routes,
            asks_from,
        }
    }

    pub(crate) async fn run(
        mut self,
        mut view: watch::Receiver<View>,
        mut confirmed: watch::Receiver<Confirmed>,
        duty: &watch::Sender<Duty>,
    ) {
        loop {
            let front = view.borrow_and_update().front.clone();
            let confirmed_at = confirmed
                .borrow_and_update()
                .filter(|time| boot_time() < *time + PATIENCE);
            let task = self.reconcile(&front, confirmed_at).await;
            // the records of a disabled front get no confirmations, and need none
            let is_current = confirmed_at.is_some() || !front.settings.enabled;
            let has_settings = front.records.settings.is_some();
            let records = (is_current && has_settings).then_some(front);
            duty.send_replace(Duty { task, records });
            tokio::select! {
                _ = view.changed() => {}
                _ = confirmed.changed() => {}
                () = sleep(INTERVAL), if self.sites.is_some() => {}
            }
        }
    }

    /// Renews the routes, and returns the server's task. A machine that the records say nothing
    /// about keeps its sites: the records may be lost.
    async fn reconcile(&mut self, front: &Arc<Front>, confirmed_at: Confirmed) -> Task {
        let own = &self.cluster.machine;
        let is_disabled = front.records.settings.is_some() && !front.settings.enabled;
        let is_removed = || {
            self.cluster
                .store
                .as_ref()
                .is_some_and(|store| store.status().removed_by.is_some())
        };
        let is_outside_front = front.others.contains(own);
        if is_disabled || is_outside_front || (confirmed_at.is_none() && is_removed()) {
            self.sites = None;
            return Task::Uninstall;
        }
        // rely on the records only if they put this machine in the front, in the present epoch
        let confirmed_at = confirmed_at
            .filter(|_| front.machines.contains(own) && front.epoch >= self.registry.epoch());
        if confirmed_at.is_some() && !Arc::ptr_eq(front, &self.source) {
            self.update_sites(front);
        }
        let Some(sites) = self.sites.clone() else {
            return Task::Wait;
        };
        let (machine, now) = (self.local.machine(), boot_time());
        let mut routes = match confirmed_at {
            Some(time) => {
                self.routes
                    .plan(&machine, &sites, Evidence::Records(&front.instances), time)
            }
            None if now < self.asks_from => return Task::Wait,
            None => {
                let answers = ask_all(&sites, |id| self.ask(id)).await;
                self.routes
                    .plan(&machine, &sites, Evidence::Answers(&answers), now)
            }
        };
        self.registry
            .own_conditions()
            .read(|conditions| routes.note_checks(conditions));
        if routes != self.routes {
            self.publish_routes(routes);
        }
        if self.routes.is_open(boot_time()) {
            Task::Serve(sites)
        } else {
            Task::Wait
        }
    }

    /// Takes the sites from current records. The members that have had instances stay among their
    /// machines, so that they are also asked during an outage.
    fn update_sites(&mut self, front: &Arc<Front>) {
        let mut sites = front.sites();
        let earlier = self.sites.iter().flat_map(|sites| &sites.machines);
        let members = earlier.filter(|id| self.cluster.access_list.address(id).is_some());
        sites
            .machines
            .extend(members.chain([&self.cluster.machine]).cloned());
        self.sites = Some(Arc::new(sites));
        self.source = Arc::clone(front);
    }

    /// Writes the routes for Caddy. If that fails, the previous routes stay in effect.
    fn publish_routes(&mut self, routes: Routes) {
        if let Some(files) = self.names
            && let Err(error) = files.routes().write(&routes)
        {
            tracing::error!(%error, "cannot write the routes of the front");
            return;
        }
        self.routes = routes;
    }

    /// Asks a machine for its instances. The certificate of the cluster's port identifies the
    /// machine.
    async fn ask(&self, machine: &MachineId) -> io::Result<Answer> {
        if *machine == self.cluster.machine {
            return self.local.answer().await;
        }
        let response = self
            .cluster
            .request(machine, http::Request::get(ANSWER_PATH), Vec::new());
        response.await?.json(MAX_ANSWER_BYTES).await
    }
}

/// Returns the answers that arrive in time from the machines that have had instances.
pub(crate) async fn ask_all<'a, F: Future<Output = io::Result<Answer>>>(
    sites: &'a Sites,
    ask: impl Fn(&'a MachineId) -> F,
) -> BTreeMap<MachineId, Answer> {
    let answers = join_all(
        sites
            .machines
            .iter()
            .map(|id| timeout(ANSWER_LIMIT, ask(id))),
    )
    .await;
    let answers = sites.machines.iter().zip(answers);
    let answers = answers.filter_map(|(id, answer)| Some((id.clone(), answer.ok()?.ok()?)));
    answers.collect()
}

/// The routes that this machine's Caddy reads.
pub fn written_routes(names: &NameFiles) -> Option<Routes> {
    names.routes().get()
}
