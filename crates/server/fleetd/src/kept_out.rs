//! What fleetd does on a clone of a member, such as a machine started from a copy of its disk. It
//! runs neither the store nor units, and tells clients why.

use api::Listener;
use axum::http::StatusCode;
use members::{ThisMember, first_address};
use model::MachineId;

use crate::signals::Signals;
use crate::{notify, refusal};

/// Refuses all requests and reports this machine to the members, until a signal stops fleetd.
/// `original` is the address of the member.
///
/// # Errors
/// The sockets of the API cannot be used.
pub(crate) async fn run(
    member: &ThisMember,
    machine: &MachineId,
    original: &str,
    listeners: &[Listener],
    signals: &mut Signals,
) -> anyhow::Result<()> {
    member.port.stop().await;
    let reader = member.own_address.borrow().reader.clone();
    let address =
        first_address(&reader).map_or_else(String::new, |address| format!(" ({address})"));
    let message = format!(
        "this machine{address} is a copy of member {} at {original}, and is kept out of the cluster. To add it, \
         run \"systemd-id128 new > /etc/machine-id\" and \"fleetctl cluster join\" with a token. If it replaces \
         the member, switch that off and run \"fleetctl cluster join ADDRESS\"",
        machine.short()
    );
    tracing::error!("{message}");
    notify::status(&format!("Kept out: a copy of the member at {original}"));
    notify::ready();
    tokio::select! {
        failed = refusal::serve(listeners, |_| StatusCode::CONFLICT, message) => match failed? {},
        never = member.report_as_copy() => match never {},
        () = signals.stop() => Ok(()),
    }
}
