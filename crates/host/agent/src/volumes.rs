//! What the agent and the keeper of the machine's volumes tell each other.

use std::collections::BTreeMap;

use agent_plan::VolumeUser;
use model::volume::{Access, VolumeName};
use tokio::sync::watch;

/// Connects the agent with the crate `volumes`. Cheap to clone.
#[derive(Debug, Clone, Default)]
pub struct VolumeLink {
    /// The agent's units that have volumes; none until it has adopted its units.
    pub users: watch::Sender<Option<Vec<VolumeUser>>>,
    /// What the units of each managed volume may do.
    pub access: watch::Sender<BTreeMap<VolumeName, Access>>,
}

impl VolumeLink {
    pub(crate) fn set_users(&self, users: Vec<VolumeUser>) {
        self.users.send_if_modified(|known| {
            let is_new = known.as_ref() != Some(&users);
            *known = Some(users);
            is_new
        });
    }
}
