//! Plays the files in `routes`. The plans are those of the front on the machine `a`.
#![allow(clippy::unwrap_used)]

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use front_plan::connections::Peers;
use front_plan::routes::{Answer, Evidence, Routes};
use front_plan::{Front, Records, Sites};
use model::domain::Domain;
use test_cluster::{TestCluster, machine_id};

#[derive(Default)]
struct World {
    cluster: TestCluster,
    sites: Sites,
    routes: Routes,
    peers: Peers,
    now: Duration,
    others_have_records: bool,
    /// The machines whose fleetd is down.
    held_ports: BTreeMap<String, BTreeSet<u16>>,
}

impl World {
    fn new() -> World {
        let mut world = World::default();
        for (id, number) in ["a", "b", "c"].into_iter().zip(1..) {
            world.cluster.machine(id, &[]);
            world.cluster.line(&format!("address {id} 10.0.0.{number}"));
        }
        world
    }

    fn play(&mut self, line: &str) -> String {
        let front = Front::new(Records::default(), &self.cluster.cluster);
        let copy = Front::from_table(Records::default(), &front.table());
        assert_eq!(
            (copy.version(), copy.table()),
            (front.version(), front.table())
        );
        match Vec::from_iter(line.split_whitespace())[..] {
            ["site", unit, domain, "on", ref machines @ ..] => {
                self.cluster.unit(
                    unit,
                    "launched",
                    &["Port=http:8080", &format!("Domain={domain}")],
                );
                for machine in machines {
                    self.cluster.line(&format!("runs {machine} {unit}"));
                }
            }
            ["withdraw", machine, unit] => {
                let states = self.cluster.cluster.unit_states.get_mut(unit).unwrap();
                states.get_mut(machine).unwrap().withdrawn = true;
            }
            ["sleep", seconds] => self.now += Duration::from_secs(seconds.parse().unwrap()),
            ["begin-epoch"] => self
                .cluster
                .cluster
                .scheduled_epochs
                .insert(machine_id("a"), 1),
            ["no-address", machine] => {
                let machines = &mut self.cluster.cluster.machines;
                machines.get_mut(machine).unwrap().address.clear();
            }
            ["others-have-records"] => self.others_have_records = true,
            ["fleetd-dies", machine, "and", "holds", ref ports @ ..] => {
                let ports = ports.iter().map(|port| port.parse().unwrap());
                self.held_ports.insert(machine.to_owned(), ports.collect());
            }
            ["healthz"] => {
                let zone = self.routes.zone("health._domain", self.now);
                let resolves = zone.addresses("health._domain").next().is_some();
                return if resolves { "200\n" } else { "503\n" }.to_owned();
            }
            ["boot"] => (self.routes, self.now) = Default::default(),
            ["read-records"] => {
                self.sites = front.sites();
                self.plan(Evidence::Records(&front.instances));
            }
            ["answers-from", ref machines @ ..] => {
                let answers = machines.iter().map(|id| {
                    let own = front
                        .instances
                        .iter()
                        .filter(|it| it.machine.as_str() == *id);
                    let answer = match self.held_ports.get(*id).cloned() {
                        Some(held_ports) => Answer::Ports { held_ports },
                        None => Answer::Instances {
                            instances: own.cloned().collect(),
                            current_sites: self.others_have_records.then(|| front.version()),
                        },
                    };
                    // it arrives as JSON, in which no tag tells the two kinds apart
                    let answer = serde_json::to_value(answer).unwrap();
                    (machine_id(id), serde_json::from_value(answer).unwrap())
                });
                self.plan(Evidence::Answers(&BTreeMap::from_iter(answers)));
            }
            ["route", domain] => {
                let state = if self.routes.is_open(self.now) {
                    "open"
                } else {
                    "closed"
                };
                let [first, then] = ["local.", "last."].map(|label| self.resolve(label, domain));
                return format!("{state}; {domain}: first [{first}], then [{then}]\n");
            }
            ["strict-route", domain] => return format!("[{}]\n", self.resolve("strict.", domain)),
            ["retry", label, domain, "after", address] => {
                let name = Domain::parse(domain).unwrap().dns_name();
                let zone = self.routes.zone(&name, self.now);
                let mut targets = zone.records(&name).unwrap().targets.into_iter();
                let failed =
                    targets.find(|it| zone.addresses(&it.host).any(|ip| ip.to_string() == address));
                let labels = format!("{label}.{}.fleet.internal.", failed.unwrap().host);
                return format!("[{}]\n", self.resolve(&labels, domain));
            }
            ["connection", peer, ref details @ ..] => {
                let line = format!("0 0 10.0.0.1:40000 {peer} {}", details.join(" "));
                let former = self.peers.former(&self.routes, self.now);
                let [_, first, second] = ["", &line, &line]
                    .map(|open| self.peers.select_endless(open, "61000", &former));
                assert!(first.is_empty(), "one look is no proof");
                return second
                    .first()
                    .map_or("stays\n", |_| "is closed\n")
                    .to_owned();
            }
            _ => return self.cluster.line(line),
        }
        String::new()
    }

    fn plan(&mut self, evidence: Evidence<'_>) {
        self.routes = self.routes.plan(
            &self.cluster.cluster.machines["a"],
            &self.sites,
            evidence,
            self.now,
        );
        if let Some(conditions) = self.cluster.cluster.conditions.get("a") {
            self.routes.note_checks(conditions);
        }
        self.peers.former(&self.routes, self.now);
    }

    /// Asks as Caddy does: for the targets, and then for the address of each.
    fn resolve(&self, label: &str, domain: &str) -> String {
        let name = format!("{label}{}", Domain::parse(domain).unwrap().dns_name());
        let zone = self.routes.zone(&name, self.now);
        let mut found = Vec::new();
        for target in zone.records(&name).unwrap_or_default().targets {
            let zone = self.routes.zone(&target.host, self.now);
            found.extend(zone.addresses(&target.host).map(|ip| ip.to_string()));
        }
        found.sort();
        found.join(" ")
    }
}

#[test]
fn scenarios() {
    testkit::scenario::play(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/routes"), || {
        let mut world = World::new();
        move |line: &str| world.play(line)
    });
}

#[test]
fn further_sites_add_no_proxy_to_caddy() {
    use front_plan::caddy::{Edition, configuration};
    use front_plan::table::{Entry, Table};

    let proxies = |count: usize| {
        let hosts = (0..count).map(|number| format!("site{number}.test"));
        let table = Table::from_iter(
            hosts.map(|host| (host.clone(), Entry::Domain(host, Default::default()))),
        );
        let sites = Front::from_table(Records::default(), &table).sites();
        configuration(&sites, &[], Edition::Early)
            .to_string()
            .matches(r#""source":"srv""#)
            .count()
    };
    assert_eq!((proxies(1), proxies(100)), (8, 8));
}
