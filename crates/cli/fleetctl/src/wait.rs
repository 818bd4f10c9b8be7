//! Waits until the cluster has done what a command asked for, and prints the progress.
//!
//! | file | content |
//! |---|---|
//! | `follow` | the loop that follows units, a deployment or an operation |
//! | `units` | the units of commands such as `start` and `stop` |
//! | `rollout` | units that the server updates in a rollout, and judges itself |
//! | `deployment` | the units of a deployment, which the server judges as well |
//! | `services` | a deployment on a terminal: one line for each service |
//! | `operation` | any operation, as the leader records it |
//! | `turn` | holds a command back while a deployment has yet to change its units |
//! | `held` | units whose restart waits for the disruption budget |
//! | `stalls`, `failure`, `restored` | messages during and after the wait |

mod deployment;
mod failure;
mod follow;
mod held;
mod last_lines;
mod operation;
mod restored;
mod rollout;
mod services;
mod stalls;
mod turn;
mod units;

use std::collections::BTreeMap;
use std::sync::LazyLock;
use std::time::Duration;

use api_types::v2::UnitStatus;
use client::Client;
use model::Verb;
use outcome::{Machine, Success};
use terminal::{format, output};
use tokio::time::Instant;

pub(crate) use deployment::{until_deployment_begins, until_deployment_ends};
pub(crate) use failure::request_refused;
pub(crate) use operation::until_operation_ends;
pub(crate) use outcome::Goal;
pub(crate) use turn::{after_deployments, after_deployments_of_credential, until_deployed};
pub(crate) use units::Wait;

/// The unit of `--block-attempts`.
const ATTEMPT: Duration = Duration::from_secs(2);

/// The time limit of `--block-attempts`; none if it is not positive.
pub(crate) fn wait_limit(attempts: i64) -> Option<Duration> {
    let attempts = u32::try_from(attempts).unwrap_or(0);
    (attempts > 0).then(|| ATTEMPT.saturating_mul(attempts))
}

/// Reads statuses that add detail to messages. Those that cannot be read are left out.
pub(crate) async fn statuses(
    client: &Client,
    units: impl Iterator<Item = &str>,
) -> BTreeMap<String, UnitStatus> {
    let units: Vec<String> = units.map(str::to_owned).collect();
    let found = client.statuses_of(&units).await.unwrap_or_default();
    found
        .into_iter()
        .map(|status| (status.name.clone(), status))
        .collect()
}

/// The clock for the crate `outcome`, which has none of its own: the time since the first call.
pub(crate) fn now() -> Duration {
    static START: LazyLock<Instant> = LazyLock::new(Instant::now);
    START.elapsed()
}

/// Writes a machine in a result or a reason.
pub(crate) fn name(machine: &Machine) -> String {
    format::machine(&machine.id, &machine.address, false)
}

/// The line for a unit that has reached its goal, or that was skipped.
pub(crate) fn success_message(status: &UnitStatus) -> String {
    Success::of(status).describe(&status.name, name)
}

/// Prints that a unit has reached its goal, or has carried out an order on `place`. `message` says how it
/// runs now. Scripts may read the lines of a restart, which are those of fleet 1.0.
fn print_success(verb: Option<Verb>, unit: &str, place: Option<String>, message: &str) {
    match (verb, place) {
        (Some(Verb::Reload), Some(place)) => {
            output::print(&format!("Unit {unit} reloaded on {place}"))
        }
        (Some(Verb::Reload), None) => output::print(&format!("Unit {unit} reloaded")),
        (Some(Verb::Restart), Some(place)) => {
            output::print(&format!("Unit {unit} loaded on {place}\n{message}"));
            output::eprint(&format!("INFO: Unit({unit}) was restarted."));
        }
        _ => output::print(message),
    }
}
