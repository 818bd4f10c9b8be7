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
    /// Withdraws the access to the volumes of a unit that is down, so that its new version starts
    /// only after the keeper has seen it. The version may need the volume's image at another path.
    fn withdraw_access(&self, user: &VolumeUser) {
        let volumes = user.version.spec.requirements.managed_volumes();
        if let Some(volumes) = volumes.filter(|_| !user.is_up) {
            self.access.send_modify(|all| {
                all.retain(|name, access| {
                    *access != Access::Granted || !volumes.names.contains(name)
                })
            });
        }
    }

    /// Tells the keepers which units use volumes. Newly assigned versions wait for a new grant.
    pub(crate) fn set_users(&self, users: Vec<VolumeUser>) {
        self.users.send_if_modified(|known| {
            let is_new = known.as_ref() != Some(&users);
            let is_known = |user: &&VolumeUser| {
                known
                    .iter()
                    .flatten()
                    .any(|other| other.is_assigned && other.version == user.version)
            };
            users
                .iter()
                .filter(|user| user.is_assigned && !is_known(user))
                .for_each(|user| self.withdraw_access(user));
            *known = Some(users);
            is_new
        });
    }
}
