//! Tells the fronts which instances run on this machine, while they cannot read the records.

use std::io;
use std::sync::Arc;

use agent::Agent;
use api_types::v2::WebUi;
use front::{Answer, Instance, ThisMachine};
use futures_util::future::BoxFuture;
use model::{Cluster, Machine};
use network::NetworkFiles;
use tokio::sync::watch;

use super::membership::Registration;

pub(super) struct LocalSites {
    pub(super) agent: Arc<Agent>,
    pub(super) registration: watch::Receiver<Registration>,
    pub(super) network: Option<NetworkFiles>,
    pub(super) names: Option<dns::NameFiles>,
    pub(super) web_ui: Option<WebUi>,
}

impl ThisMachine for LocalSites {
    fn machine(&self) -> Machine {
        self.registration.borrow().machine.clone()
    }

    fn web_ui(&self) -> Option<&WebUi> {
        self.web_ui.as_ref()
    }

    fn answer(&self) -> BoxFuture<'_, io::Result<Answer>> {
        Box::pin(async {
            let sites = self.agent.running_sites().await?;
            let (mut machine, no_records) = (self.machine(), Cluster::default());
            machine.network = self.network.and_then(NetworkFiles::state).map(Box::new);
            let instances = sites.iter().flat_map(|(unit, availability)| {
                Instance::of(&no_records, &machine, unit, *availability)
            });
            let routes = self
                .names
                .as_ref()
                .and_then(front::written_routes)
                .filter(|routes| routes.is_open(os::time::boot_time()));
            Ok(Answer::Instances {
                instances: instances.collect(),
                current_sites: routes.and_then(|routes| routes.current_sites),
            })
        })
    }
}
