//! The tables of the front and of the names are the same whether they follow each change, or are derived
//! from nothing.
#![allow(clippy::unwrap_used)]

use api_types::v2::FrontSettings;
use front_plan::{Front, Records};
use model::condition::{Cause, Condition};
use model::names::{self, Zone};
use model::{ChangeSet, RecordChange, UnitState};
use proptest::prelude::*;
use proptest::sample::{select, subsequence};
use test_cluster::{TestCluster, machine_id, unit};

const MACHINES: &[&str] = &["a", "b", "c"];

/// Units that share a service, a label or only the beginning of their names.
const UNITS: &[&str] = &[
    "web@.service",
    "web@1.service",
    "web@any.service",
    "web@stand-in-1.service",
    "web.socket",
    "web.v2.service",
    "Web.service",
    "db.service",
    "gate.socket",
];

const OPTIONS: &[&str] = &[
    "Port=http:80",
    "Domain=one.example.com",
    "Domain=http://two.example.com/api",
    "DomainBalance=spread",
    "DomainFrom=db.service",
    "UpdateOrder=blue-green",
    "HealthCheck=/bin/true NameCheck=web~/bin/true",
    "Socket.Service=db.service",
];

fn line() -> impl Strategy<Value = String> {
    let states = ["launched", "launched", "loaded", "inactive"];
    let reports = [
        "runs",
        "runs",
        "runs",
        "withdraws",
        "sickens",
        "leads",
        "stopped",
    ];
    let of_unit = ["destroy", "lose-record", "lose-file", "restore-files"];
    let of_machine = [
        "machine {}",
        "lose {}",
        "leaving {}",
        "address {} 10.0.0.9",
        "metadata {} front=yes",
        "ignores {}",
        "answers {}",
        "epoch {}",
        "settings",
    ];
    prop_oneof![
        4 => (select(UNITS), select(states.to_vec()), subsequence(OPTIONS, 0..6))
            .prop_map(|(unit, state, options)| format!("unit {unit} {state} {}", options.join(" "))),
        8 => (select(reports.to_vec()), select(MACHINES), select(UNITS))
            .prop_map(|(verb, machine, unit)| format!("{verb} {machine} {unit}")),
        2 => (select(of_unit.to_vec()), select(UNITS)).prop_map(|(verb, unit)| format!("{verb} {unit}")),
        1 => (select(of_machine.to_vec()), select(MACHINES)).prop_map(|(line, id)| line.replace("{}", id)),
    ]
}

#[derive(Default)]
struct World {
    test: TestCluster,
    settings: Option<FrontSettings>,
    /// Each unit file that has existed.
    files: Vec<RecordChange>,
}

impl World {
    /// Plays a line, unless it needs a unit or a machine that is missing.
    fn play(&mut self, line: &str) {
        let cluster = &self.test.cluster;
        let files = cluster.files.iter();
        self.files
            .extend(files.map(|(hash, file)| RecordChange::File(*hash, Some(file.clone()))));
        match Vec::from_iter(line.split_whitespace())[..] {
            ["runs" | "withdraws" | "sickens" | "leads", _, name] | ["lose-file", name]
                if !cluster.units.contains_key(name) => {}
            ["leaving" | "address" | "ignores" | "answers", id, ..]
                if !cluster.machines.contains_key(id) => {}
            [verb @ ("withdraws" | "sickens" | "leads"), id, name] => self.report(verb, id, name),
            ["unit", name, state, ref options @ ..] => {
                // a tilde stands for a space in a value
                let options = Vec::from_iter(options.iter().map(|option| option.replace('~', " ")));
                self.test.unit(
                    name,
                    state,
                    &Vec::from_iter(options.iter().map(String::as_str)),
                );
            }
            ["restore-files", _] => {
                for file in std::mem::take(&mut self.files) {
                    self.test.apply(file);
                }
            }
            [verb @ ("ignores" | "answers"), id] => self.check_site(id, verb == "answers"),
            ["epoch", id] => {
                let header = model::ScheduleHeader {
                    generation: 1,
                    epoch: 1,
                };
                let header = Some(header).filter(|_| !cluster.scheduled_epochs.contains_key(id));
                self.test
                    .apply(RecordChange::ScheduleHeader(machine_id(id), header));
            }
            ["settings"] => {
                let settings = FrontSettings {
                    enabled: true,
                    machines: "front=yes".to_owned(),
                    ..FrontSettings::default()
                };
                self.settings = self.settings.is_none().then_some(settings);
            }
            _ => drop(self.test.line(line)),
        }
    }

    fn report(&mut self, verb: &str, id: &str, name: &str) {
        self.test.line(&format!("runs {id} {name}"));
        let running = self.test.cluster.unit_states[name].get(id).unwrap().clone();
        let status = if verb == "sickens" {
            "unhealthy"
        } else {
            "ready"
        };
        let state = UnitState {
            withdrawn: verb == "withdraws",
            health: Some(model::Health {
                status: status.parse().unwrap(),
                names: ["web".to_owned()].into(),
                ..model::Health::default()
            }),
            ..running
        };
        self.test.apply(RecordChange::UnitState(
            unit(name),
            machine_id(id),
            Some(state),
        ));
    }

    fn check_site(&mut self, id: &str, answers: bool) {
        let address = &self.test.cluster.machines[id].address;
        let Ok(subject) = format!("site:version,{address}:80").parse();
        let condition = if answers {
            Condition::passed()
        } else {
            Condition::caused_by(Cause::Unanswered)
        };
        self.test.apply(RecordChange::Condition(
            machine_id(id),
            subject,
            Some(condition),
        ));
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn tables_that_follow_the_changes_equal_tables_from_nothing(
        rounds in prop::collection::vec(prop::collection::vec(line(), 1..4), 1..40),
    ) {
        let mut world = World::default();
        for (id, number) in MACHINES.iter().zip(1..) {
            world.play(&format!("machine {id}"));
            world.play(&format!("address {id} 10.0.0.{number}"));
        }
        let mut of_front = front_plan::table::DerivedTable::default();
        let mut of_names = names::table::DerivedTable::default();
        for round in rounds {
            round.iter().for_each(|line| world.play(line));
            let changes: ChangeSet = std::mem::take(&mut world.test.changes);
            let (cluster, settings) = (&world.test.cluster, world.settings.clone());
            of_front.update(settings.as_ref(), cluster, &changes);
            of_names.update(cluster, &changes);
            let records = Records { settings, ..Records::default() };
            prop_assert_eq!(of_front.entries(), &Front::new(records, cluster).table());
            prop_assert_eq!(Zone::from_table(of_names.entries()), Zone::of(cluster));
        }
    }
}
