//! The harm of an event, its comparison between the sides, and the table of a run.
//!
//! The two sides are a cluster and a plain server without Flotilla, which run the same application.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::application::{CONTAINER, POSTGRES, REDIS};
use super::clients::REQUESTS_PER_SECOND;
use super::event::Kind;

/// Which failed requests to a site fail a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Visits {
    /// Any beyond those of the plain server.
    Counted,
    /// Only those in an event that costs the plain server none. The length of an outage depends on the
    /// load of the host.
    Untimed,
}

/// How many more requests a site may miss in a shutdown of all machines: those of 30 seconds. A plain
/// server starts its units when it boots, and a cluster only when it has a quorum and their data.
const COST_OF_A_COLD_START: usize = 30 * REQUESTS_PER_SECOND;

/// How many more instances a request may crash. The front repeats a `GET` whose instance ends, as
/// earlier releases do, and cannot tell whether that request was the cause.
const COST_OF_A_REPEATED_REQUEST: usize = 1;

/// A service of the application. The three instances of the site count together.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Service {
    Site,
    Container,
    Postgres,
    Redis,
}

impl Service {
    pub(super) const ALL: [Service; 4] = [
        Service::Site,
        Service::Container,
        Service::Postgres,
        Service::Redis,
    ];
    pub(super) const SITES: [Service; 2] = [Service::Site, Service::Container];

    pub(super) fn of_unit(unit: &str) -> Service {
        match unit {
            CONTAINER => Service::Container,
            POSTGRES => Service::Postgres,
            REDIS => Service::Redis,
            _ => Service::Site,
        }
    }
}

impl fmt::Display for Service {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(["site", "container", "postgres", "redis"][*self as usize])
    }
}

#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Figures {
    /// Confirmed writes that the database lacks.
    pub(super) lost: usize,
    /// Requests and writes that have failed.
    pub(super) failed: usize,
    /// The longest time between two successes.
    pub(super) pause: Duration,
    pub(super) restarts: usize,
    /// Copies that were started and removed again while the original kept running.
    pub(super) extra_copies: usize,
    /// How often a machine has ended its connections to a copy, whether it had any or not.
    pub(super) resets: usize,
}

impl Figures {
    fn add(&mut self, other: &Figures) {
        self.lost += other.lost;
        self.failed += other.failed;
        self.pause = self.pause.max(other.pause);
        self.restarts += other.restarts;
        self.extra_copies += other.extra_copies;
        self.resets += other.resets;
    }
}

/// What one event has done to each service of one side.
#[derive(Debug, Default)]
pub(super) struct Harm([Figures; Service::ALL.len()]);

impl Harm {
    pub(super) fn of(&mut self, service: Service) -> &mut Figures {
        &mut self.0[service as usize]
    }

    /// Describes each figure in which this harm exceeds that of the plain server.
    pub(super) fn beyond(&self, plain: &Harm, kind: Kind, visits: Visits) -> Vec<String> {
        let allowance = match kind {
            Kind::Shutdown | Kind::ShutdownHolderLast => COST_OF_A_COLD_START,
            _ => 0,
        };
        let mut excesses = Vec::new();
        for service in Service::ALL {
            let [own, plain] = [self, plain].map(|harm| harm.0[service as usize]);
            let mut figures = vec![("lost writes", own.lost, plain.lost)];
            let further_restarts = match (kind, service) {
                (Kind::CrashRequest, Service::Site) => COST_OF_A_REPEATED_REQUEST,
                _ => 0,
            };
            if own.restarts > plain.restarts + further_restarts {
                figures.push(("restarts", own.restarts, plain.restarts));
            }
            let is_counted = visits == Visits::Counted || plain.failed == 0;
            if Service::SITES.contains(&service)
                && is_counted
                && own.failed > plain.failed + allowance
            {
                figures.push(("failed requests", own.failed, plain.failed));
            }
            // a restart ends the connections on the plain server too
            if plain.restarts == 0 {
                figures.push(("resets of connections", own.resets, plain.resets));
            }
            for (name, own, plain) in figures {
                if own > plain {
                    excesses.push(format!(
                        "{name} of {service}: {own}, on the plain server {plain}"
                    ));
                }
            }
        }
        excesses
    }
}

impl fmt::Display for Harm {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let services = Service::ALL.map(|service| {
            let it = &self.0[service as usize];
            let counts = [
                (it.lost, "lost"),
                (it.failed, "failed"),
                (it.restarts, "restarted"),
                (it.extra_copies, "extra"),
                (it.resets, "reset"),
            ];
            let counts = counts.iter().filter(|(count, _)| *count > 0);
            let counts = String::from_iter(counts.map(|(count, name)| format!(", {count} {name}")));
            format!("{service} {:.1} s{counts}", it.pause.as_secs_f32())
        });
        f.write_str(&services.join("; "))
    }
}

/// For each kind, the number of events and the sums of the cluster and of the plain server.
#[derive(Default)]
pub(super) struct Table(BTreeMap<Kind, (usize, [Figures; 2])>);

impl Table {
    pub(super) fn add(&mut self, kind: Kind, harms: [&Harm; 2]) {
        let (count, sums) = self.0.entry(kind).or_default();
        *count += 1;
        for (sum, harm) in sums.iter_mut().zip(harms) {
            harm.0.iter().for_each(|figures| sum.add(figures));
        }
    }

    pub(super) fn has(&self, kind: Kind) -> bool {
        self.0.contains_key(&kind)
    }
}

impl fmt::Display for Table {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(
            f,
            "  event                count  writes lost  requests failed  longest pause, s   restarts  extra copies   resets"
        )?;
        for (kind, (count, sums)) in &self.0 {
            let pair = |cell: fn(&Figures) -> String| sums.each_ref().map(cell).join(" / ");
            writeln!(
                f,
                "  {:21}{count:5}{:>13}{:>17}{:>18}{:>11}{:>14}{:>9}",
                kind.name(),
                pair(|it| it.lost.to_string()),
                pair(|it| it.failed.to_string()),
                pair(|it| format!("{:.1}", it.pause.as_secs_f32())),
                pair(|it| it.restarts.to_string()),
                pair(|it| it.extra_copies.to_string()),
                pair(|it| it.resets.to_string()),
            )?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{COST_OF_A_COLD_START, Harm, Kind, Service, Visits};

    #[test]
    fn only_a_shutdown_of_all_machines_may_cost_more_requests_and_not_any_number() {
        let excesses = |kind, more| {
            let (mut cluster, mut plain) = (Harm::default(), Harm::default());
            plain.of(Service::Site).failed = 100;
            cluster.of(Service::Site).failed = 100 + more;
            cluster.beyond(&plain, kind, Visits::Counted).len()
        };
        assert_eq!(excesses(Kind::Shutdown, COST_OF_A_COLD_START), 0);
        assert_eq!(excesses(Kind::Shutdown, COST_OF_A_COLD_START + 1), 1);
        assert_eq!(excesses(Kind::Reboot, 1), 1);
    }

    #[test]
    fn a_request_may_crash_one_further_instance_of_its_site() {
        let excesses = |kind, service, restarts| {
            let (mut cluster, mut plain) = (Harm::default(), Harm::default());
            plain.of(service).restarts = 1;
            cluster.of(service).restarts = restarts;
            cluster.beyond(&plain, kind, Visits::Counted).len()
        };
        assert_eq!(excesses(Kind::CrashRequest, Service::Site, 2), 0);
        assert_eq!(excesses(Kind::CrashRequest, Service::Site, 3), 1);
        assert_eq!(excesses(Kind::CrashRequest, Service::Redis, 2), 1);
        assert_eq!(excesses(Kind::Release, Service::Site, 2), 1);
    }

    #[test]
    fn a_restart_of_one_service_does_not_excuse_that_of_another() {
        let (mut cluster, mut plain) = (Harm::default(), Harm::default());
        plain.of(Service::Site).restarts = 3;
        cluster.of(Service::Site).restarts = 1;
        cluster.of(Service::Site).extra_copies = 1;
        assert!(
            cluster
                .beyond(&plain, Kind::Release, Visits::Counted)
                .is_empty()
        );
        cluster.of(Service::Redis).restarts = 1;
        assert_eq!(
            cluster.beyond(&plain, Kind::Release, Visits::Counted),
            ["restarts of redis: 1, on the plain server 0"]
        );
    }

    #[test]
    fn connections_may_end_only_if_the_plain_server_restarts_their_service() {
        let (mut cluster, mut plain) = (Harm::default(), Harm::default());
        cluster.of(Service::Redis).resets = 2;
        assert_eq!(
            cluster.beyond(&plain, Kind::Release, Visits::Counted).len(),
            1
        );
        plain.of(Service::Redis).restarts = 1;
        assert!(
            cluster
                .beyond(&plain, Kind::Release, Visits::Counted)
                .is_empty()
        );
    }
}
