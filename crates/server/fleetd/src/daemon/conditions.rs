//! Publishes what this machine has checked.

use std::convert::Infallible;

use super::Daemon;
use super::membership::{MembershipReceiver, membership_changed, next_membership};

impl Daemon {
    pub(super) fn start_conditions(&self) {
        let memberships = self.memberships.clone();
        self.components
            .membership
            .spawn_supervised("conditions", move || publish(memberships.clone()));
    }
}

async fn publish(mut memberships: MembershipReceiver) -> Result<(), Infallible> {
    loop {
        let membership = next_membership(&mut memberships).await;
        tokio::select! {
            never = membership.publish_conditions() => match never {},
            () = membership_changed(&mut memberships) => {}
        }
    }
}
