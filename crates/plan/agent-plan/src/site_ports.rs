//! Delays the start of a unit if it would get the visitors of another unit through a fixed port.
//!
//! A *site* is a unit with a domain. Suppose that the sites `shop` and `blog` both have port 8080.
//! If `blog` started beside `shop`, it would count as ready before it fails to bind the port, and
//! its visitors would reach `shop`. The port also stays reserved for a while after `shop` has left,
//! because the fronts still send its requests there.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::condition::ENGINES;
use model::routing::PORT_RESERVATION;
use model::{UnitSpec, glob};
use unitfile::{UnitName, UnitType};

use crate::unit::{Unit, Units};
use crate::version::Version;

/// The ports to which fronts may have a route, each with its unit.
#[derive(Debug, Default)]
pub(crate) struct SitePorts(BTreeMap<(u16, UnitName), Reservation>);

#[derive(Debug)]
struct Reservation {
    site: Arc<Version>,
    /// None while the unit is up.
    until: Option<Duration>,
}

/// A unit that keeps another from a port.
pub(crate) struct Holder<'a> {
    pub(crate) port: u16,
    pub(crate) unit: &'a UnitName,
    /// None while it has not stopped.
    pub(crate) until: Option<Duration>,
}

impl SitePorts {
    /// Renews the reservations of the started sites. Any other reservation gets an end, and is
    /// dropped when that has come.
    pub(crate) fn follow(&mut self, units: &Units, now: Duration) {
        // start the countdown of every reservation; the loop below resets it for started sites
        self.0.retain(|_, reservation| {
            let end = *reservation.until.get_or_insert(now + PORT_RESERVATION);
            now < end
        });
        // a site that is down may have been up a moment before this fleetd started
        let started = units
            .values()
            .filter(|unit| unit.seen.is_up() || unit.phase.is_launched());
        for site in started.filter_map(|unit| unit.file.version()) {
            for port in site.spec.requirements.site_ports() {
                let reservation = Reservation {
                    site: Arc::clone(site),
                    until: None,
                };
                self.0
                    .insert((port, site.spec.names.record.clone()), reservation);
            }
        }
    }

    /// Returns the unit for which a starting one must wait. Of two that are about to start, the first by
    /// name gets the port, unless it is reserved for the other.
    pub(crate) fn holder<'a>(
        &'a self,
        units: &'a Units,
        starting: &UnitSpec,
    ) -> Option<Holder<'a>> {
        if starting.requirements.ports.is_empty() {
            return None;
        }
        if let Some(holder) = self.reserved_against(starting) {
            return Some(holder);
        }
        units
            .values()
            .filter_map(|other| self.version_ahead_of(starting, other))
            .find_map(|ahead| contest(ahead, starting, None))
    }

    /// Returns the version of `other` whose ports take precedence over those of `starting`: the
    /// version with which it was started, or its next version if it is first in line.
    fn version_ahead_of<'a>(&self, starting: &UnitSpec, other: &'a Unit) -> Option<&'a UnitSpec> {
        let next = &other.starting_version()?.spec;
        if other.seen.is_up() || other.should_run() {
            return Some(&other.file.version()?.spec);
        }
        let is_first = other.goal.intent.is_run() && next.names.record < starting.names.record;
        (is_first && self.reserved_against(next).is_none()).then_some(next)
    }

    fn reserved_against(&self, starting: &UnitSpec) -> Option<Holder<'_>> {
        self.0
            .values()
            .find_map(|reserved| contest(&reserved.site.spec, starting, reserved.until))
    }
}

/// Returns `first` as the holder if both units want the port of a site for different servers.
fn contest<'a>(
    first: &'a UnitSpec,
    second: &UnitSpec,
    until: Option<Duration>,
) -> Option<Holder<'a>> {
    let (one, other) = (&first.requirements, &second.requirements);
    let is_common = |port: &u16| {
        [one, other]
            .iter()
            .all(|unit| unit.ports.iter().any(|own| own.number == *port))
    };
    let port = one.site_ports().chain(other.site_ports()).find(is_common)?;
    let is_same_site = first.names.record.stem() == second.names.record.stem()
        || one
            .domains
            .iter()
            .any(|domain| other.domains.contains(domain));
    let is_rival = one.may_share_address(other) && !is_same_site && !share_server(first, second);
    is_rival.then_some(Holder {
        port,
        unit: &first.names.record,
        until,
    })
}

/// Whether two units give their domains to the same server. For example, `shop` and `blog` may
/// both name `nginx.service` in `Requires=` or `MachineOf=`, and declare its port. They then share
/// the server with each other and with nginx itself. A container engine is not such a server.
fn share_server(one: &UnitSpec, other: &UnitSpec) -> bool {
    fn servers(unit: &UnitSpec) -> BTreeSet<&str> {
        let required = unit
            .starts
            .iter()
            .filter(|name| name.unit_type() == UnitType::Service);
        let names = required.chain([&unit.names.record]).map(UnitName::as_str);
        let followed = unit
            .requirements
            .peers
            .iter()
            .map(|peer| peer.name.as_str());
        names
            .chain(followed)
            .filter(|name| !ENGINES.contains(name))
            .collect()
    }
    let others = servers(other);
    servers(one).iter().any(|a| {
        others
            .iter()
            .any(|b| a == b || glob::matches(a, b) || glob::matches(b, a))
    })
}
