//! The services that have lost copies, and are down to their `MinReady=`.

use api_types::v2::UnitStatus;
use diagnosis::overview::{Copies, services_at_minimum};
use maud::{Markup, html};

use crate::links::unit_link;
use crate::widgets::Health;

/// One notice for each such service. `offline` machines may each have had a copy of a global unit.
pub(crate) fn notices<'a>(
    units: impl IntoIterator<Item = &'a UnitStatus>,
    offline: usize,
) -> Vec<Markup> {
    let services = services_at_minimum(units, offline).into_iter();
    let notices = services.map(|(service, Copies { minimum, ready, all })| {
        let health = if ready < minimum { Health::Bad } else { Health::Warning };
        html! {
            (health.badge(&format!("{ready} of {all} ready"))) " " b { (unit_link(service.as_str())) }
            " has MinReady=" (minimum) ", and tolerates no further failure."
        }
    });
    notices.collect()
}

#[cfg(test)]
mod tests {
    use api_types::v2::MachineUnitState;
    use model::{Activity, DesiredState};

    use super::*;

    #[test]
    fn a_global_service_at_its_minimum_counts_its_copies() {
        let running = MachineUnitState {
            activity: Activity::Running.into(),
            ..MachineUnitState::default()
        };
        let on = |machines| UnitStatus {
            name: "db.service".to_owned(),
            global: true,
            desired_state: DesiredState::Launched.into(),
            min_ready: Some(2),
            states: vec![running.clone(); machines],
            ..UnitStatus::default()
        };
        assert!(notices([&on(2)], 1)[0].0.contains("2 of 3 ready"));
        assert!(notices([&on(3)], 1).is_empty());
    }
}
