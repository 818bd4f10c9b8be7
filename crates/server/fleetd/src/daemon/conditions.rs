//! Runs the checks of this machine under each of its memberships.

use std::convert::Infallible;
use std::sync::Arc;

use dns::NameFiles;
use machine_checks::{Helper, Inspector};
use model::own_service::{self, Check};

use super::membership::{MembershipReceiver, membership_changed, next_membership};

/// The services of Flotilla that a machine may have.
pub(super) fn helpers(names: Option<&NameFiles>) -> Vec<Helper> {
    let helpers = own_service::ALL.iter().filter_map(|service| {
        Some(match service.check {
            Check::None => return None,
            Check::NotFailed => Helper::OnDemand(service.name),
            Check::Active => Helper::Permanent(service.name),
            Check::Answers => Helper::WebServer(service.name, front::http_port),
            Check::LinkIsUp => Helper::Preparation(service.name, names?.link_mark()),
        })
    });
    helpers.collect()
}

pub(super) async fn run(
    inspector: Arc<Inspector>,
    mut memberships: MembershipReceiver,
) -> Result<(), Infallible> {
    loop {
        let membership = next_membership(&mut memberships).await;
        tokio::select! {
            never = inspector.clone().run(membership) => match never {},
            () = membership_changed(&mut memberships) => {}
        }
    }
}
