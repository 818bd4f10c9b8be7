//! The services that have lost copies, and are down to their `MinReady=`.

use std::collections::BTreeMap;

use api_types::v2::UnitStatus;
use maud::{Markup, html};
use model::{Activity, DesiredState, Rollout};

use crate::links::unit_link;
use crate::widgets::Health;

/// One notice for each such service. `offline` machines may each have had a copy of a global unit.
pub(crate) fn notices<'a>(
    units: impl IntoIterator<Item = &'a UnitStatus>,
    offline: usize,
) -> Vec<Markup> {
    let mut services = BTreeMap::new();
    for unit in units
        .into_iter()
        .filter(|it| it.desired_state == DesiredState::Launched)
    {
        if let (Some(min), Ok(name)) = (unit.min_ready, unit.name.parse()) {
            let (_, ready, all) = services
                .entry(Rollout::service(&name))
                .or_insert((min, 0, 0));
            *ready += unit
                .states
                .iter()
                .filter(|it| it.activity() == Activity::Running)
                .count();
            *all += if unit.global {
                unit.states.len() + offline
            } else {
                1
            };
        }
    }
    services.retain(|_, (min, ready, all)| ready <= min && ready < all);
    let notices = services.into_iter().map(|(service, (min, ready, all))| {
        let health = if ready < min { Health::Bad } else { Health::Warning };
        html! {
            (health.badge(&format!("{ready} of {all} ready"))) " " b { (unit_link(service.as_str())) }
            " has MinReady=" (min) ", and tolerates no further failure."
        }
    });
    notices.collect()
}

#[cfg(test)]
mod tests {
    use api_types::v2::MachineUnitState;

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
