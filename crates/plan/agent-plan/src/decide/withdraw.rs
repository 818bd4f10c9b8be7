//! Takes a unit out of names and endpoints before its planned stop, and delays the stop until its
//! clients have noticed (`StopDelaySec=`).

use std::collections::BTreeMap;
use std::time::Duration;

use model::{UnitSpec, glob};
use unitfile::UnitName;

use super::draft::Draft;
use crate::inquiry::{Answer, Question};
use crate::intent::{Basis, Intent};
use crate::running_jobs::with_stop_dependencies;
use crate::unit::{Unit, Units};
use crate::wait::Wait;

/// How long a unit with a domain waits for the store to record its withdrawal. If the store is
/// down, the fronts ask this machine directly by then.
const STORE_PATIENCE: Duration = Duration::from_secs(10);

/// Maps each unit to the servers that its stop would disturb. A server is a unit that takes
/// requests and has a stop delay. If `web` is one and requires `db`, it is listed under both names.
pub(super) struct Servers<'a>(BTreeMap<&'a UnitName, Vec<Server<'a>>>);

#[derive(Clone, Copy)]
struct Server<'a> {
    name: &'a UnitName,
    unit: &'a Unit,
    delay: Duration,
}

impl Server<'_> {
    /// Returns when the stop delay begins for a unit that was `withdrawn` at this time. For a unit
    /// with a domain, it begins only when the fronts can read the withdrawal in the records,
    /// because they must lose no request.
    ///
    /// For example, web is withdrawn at 0 s, and the records show that at 2 s. With
    /// `StopDelaySec=5`, it stops at 7 s, or at 15 s if the store does not answer.
    fn delay_start(&self, draft: &mut Draft<'_>, withdrawn: Duration) -> Duration {
        if self
            .unit
            .spec()
            .is_none_or(|spec| spec.requirements.domains.is_empty())
        {
            return withdrawn;
        }
        let deadline = withdrawn + STORE_PATIENCE;
        match draft.ask(self.name, Question::Listing) {
            Some((Answer::Listed(false), unlisted_since)) => deadline.min(*unlisted_since),
            _ => deadline,
        }
    }
}

impl<'a> Servers<'a> {
    pub(super) fn of(units: &'a Units) -> Self {
        let mut servers: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (name, unit) in units {
            let Some(spec) = unit.spec() else { continue };
            let delay = spec.stop_delay();
            if delay.is_zero() || !unit.takes_requests() {
                continue;
            }
            let mut needed = with_stop_dependencies(units, name);
            // Companions, such as a sidecar, must keep running during the delay. With
            // `MoveOrder=start-first` they may leave: the unit may need them elsewhere first.
            if unit.goal.intent == Intent::Remove && !spec.requirements.start_first {
                needed.extend(leaving_companions(units, spec));
            }
            for other in needed {
                let server = Server { name, unit, delay };
                servers.entry(other).or_default().push(server);
            }
        }
        Servers(servers)
    }

    /// Withdraws the units that the stop of `name` would disturb. Returns why the stop must wait.
    pub(super) fn withdraw(&self, draft: &mut Draft<'_>, name: &UnitName) -> Option<Wait> {
        // a machine that is leaving the cluster has only limited time
        let limit = match draft.state.basis {
            Basis::Leaving(limits) => limits.handover,
            _ => Duration::MAX,
        };
        let mut wait = None;
        for server in self.0.get(name).into_iter().flatten() {
            draft.withdrawn.insert(server.name.clone());
            let since = server.unit.withdrawn_since.unwrap_or(draft.now);
            let end = server
                .delay_start(draft, since)
                .saturating_add(server.delay);
            if !draft.has_come(end.min(since.saturating_add(limit))) {
                wait = Some(Wait::Clients(server.name.clone()));
            }
        }
        wait
    }
}

/// Keeps units withdrawn from the request of a stop until systemd reports it.
pub(super) fn keep_withdrawn(draft: &mut Draft<'_>) {
    let units = &draft.state.units;
    let is_stopping =
        |name: &UnitName| units.get(name).is_some_and(|unit| unit.phase.is_stopping());
    for (name, unit) in units
        .iter()
        .filter(|(_, unit)| unit.withdrawn_since.is_some())
    {
        let mut needed = with_stop_dependencies(units, name).into_iter();
        if unit.takes_requests() && needed.any(is_stopping) {
            draft.withdrawn.insert(name.clone());
        }
    }
}

/// Returns the units that leave the machine and that a unit may use to serve a request: those that it
/// starts or is ordered after, and those that `MachineOf=` keeps with it.
fn leaving_companions<'a>(units: &'a Units, spec: &UnitSpec) -> Vec<&'a UnitName> {
    let follows = |follower: &UnitSpec, leader: &UnitSpec| {
        let mut peers = follower.requirements.peers.iter();
        peers.any(|peer| glob::matches(&peer.pattern(), leader.names.record.as_str()))
    };
    let is_companion = |other: &UnitSpec| {
        let name = &other.names.systemd;
        spec.starts.contains(name)
            || spec.is_after(other)
            || follows(spec, other)
            || follows(other, spec)
    };
    let leaving = units
        .iter()
        .filter(|(_, unit)| unit.goal.intent == Intent::Remove);
    let companions = leaving.filter(|(_, unit)| unit.spec().is_some_and(is_companion));
    companions.map(|(name, _)| name).collect()
}
