//! Describes what is down while the cluster is not writable.

use api_types::v2::LeaseBound;

/// The number of addresses, and of fenced units, that an outage names.
const MAX_LISTED: usize = 10;

/// What becomes of units while no lease can be renewed. `down` is `None` if the addresses and
/// fenced units are unknown.
pub(super) fn consequences(down: Option<&LeaseBound>) -> String {
    let Some(down) = down else {
        return "Any addresses and fenced units are down; other running units continue.".to_owned();
    };
    let listed = |kind: &str, all: &[String]| {
        let text = all[..all.len().min(MAX_LISTED)].join(", ");
        match all.len() {
            0 => String::new(),
            1..=MAX_LISTED => format!("{kind} that are down without a leader: {text}. "),
            count => format!(
                "{kind} that are down without a leader: {text} and {} more. ",
                count - MAX_LISTED
            ),
        }
    };
    let down = listed("Addresses", &down.addresses) + &listed("Fenced units", &down.fenced_units);
    if down.is_empty() {
        "Running units continue.".to_owned()
    } else {
        format!("{down}Other running units continue.")
    }
}
