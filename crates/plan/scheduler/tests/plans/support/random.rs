//! Random clusters, and what may happen to them.

use proptest::prelude::*;
use proptest::string::{RegexGeneratorStrategy, string_regex};
use scheduler::plan;

use test_cluster::TestCluster;

/// Text that matches a regular expression, which is read once. As a strategy, a `&str` is read again
/// for each value, and that takes most of a test's time.
pub(crate) fn text(pattern: &str) -> RegexGeneratorStrategy<String> {
    string_regex(pattern).unwrap()
}

/// Lines for a [`TestCluster`]; no two change one record.
pub(crate) type Lines = Vec<String>;

pub(crate) fn machines() -> impl Strategy<Value = Lines> {
    let zones = prop::collection::vec(prop::option::of(1..4u8), 4);
    zones.prop_map(|zones| {
        let ids = ["ma", "mb", "mc", "md"];
        let present = zones
            .into_iter()
            .zip(ids)
            .filter_map(|(zone, id)| zone.zip(Some(id)));
        present
            .map(|(zone, id)| format!("machine {id} zone={zone} memory={}G", zone + 2))
            .collect()
    })
}

pub(crate) fn option(replaces: bool) -> impl Strategy<Value = String> {
    let pattern = || text(r"(a|b|w@1|w@\*|\[a-c\]|\*)\.service");
    let common = prop_oneof![
        3 => text("MachineMetadata=zone=[123]"),
        2 => text(NAME).prop_map(|unit| format!("MachineOf={unit}")),
        3 => pattern().prop_map(|pattern| format!("Conflicts={pattern}")),
        1 => text("MachineID=m[a-d]"),
        2 => Just("Global=true".to_owned()),
        1 => text(r"MachineOf=(all:)?(w@\*|\[ab\])\.service"),
        1 => text("Constraint=(zone!=2|zone>1|!zone)"),
        1 => text("(Prefer|Avoid)=zone=[123]"),
        1 => text("Spread=zone"),
        1 => text(r"AvoidUnits=(w@\*|b)\.service"),
        1 => text("MaxPerMachine=[12]"),
        1 => text("MemoryReservation=[123]G"),
        1 => text("MoveDelaySec=[1-9]0"),
        1 => text("RescheduleAfter=[1-3]"),
        2 => Just("ConditionPathExists=/data".to_owned()),
        1 => Just("Sticky=yes".to_owned()),
        1 => Just("MoveOrder=start-first".to_owned()),
        1 => text("OnFailure=(t@%n|w@[1-4])\\.service"),
    ];
    let replacing = pattern().prop_map(|pattern| format!("Replaces={pattern}"));
    (common, replacing, 0..4).prop_map(move |(common, replacing, chance)| {
        if replaces && chance == 0 {
            replacing
        } else {
            common
        }
    })
}

pub(crate) fn units(replaces: bool) -> impl Strategy<Value = Lines> {
    let options = prop::collection::vec(option(replaces), 0..3);
    let unit = prop::option::of((text(STATE), options));
    prop::collection::vec(unit, 6).prop_map(|units| {
        let present = units.into_iter().zip(["a", "b", "c", "w@1", "w@2", "w@3"]);
        let lines = present.filter_map(|(unit, name)| {
            let (state, options) = unit?;
            Some(format!("unit {name}.service {state} {}", options.join(" ")))
        });
        lines.collect()
    })
}

/// A unit: half of them are instances of one template.
pub(crate) const NAME: &str = r"(a|b|c|w@[123])\.service";

/// A desired state.
const STATE: &str = "(inactive|loaded|launched)";

/// Assignments and targets that no leader would write.
pub(crate) fn records() -> impl Strategy<Value = Lines> {
    let row = text(r"assigned m[a-e] (a|b|c|g|w@[123])\.service (loaded|launched)");
    let target = text(r"target (a|b|c|g|w@[123])\.service m[a-e]");
    prop::collection::vec(prop_oneof![row, target], 0..12)
}

pub(crate) fn cluster(replaces: bool) -> impl Strategy<Value = TestCluster> {
    (machines(), units(replaces), records()).prop_map(|parts| {
        let mut test = TestCluster::default();
        for line in parts.0.iter().chain(&parts.1).chain(&parts.2) {
            test.line(line);
        }
        test
    })
}

/// Anything that may happen to a cluster between two plans.
pub(crate) fn incident() -> impl Strategy<Value = String> {
    let options = prop::collection::vec(option(true), 0..3);
    let unit = (text(NAME), text(STATE), options);
    let unit = unit
        .prop_map(|(name, state, options)| format!("unit {name} {state} {}", options.join(" ")));
    prop_oneof![
        6 => unit,
        2 => text("destroy (a|b|c|w@[123])\\.service"),
        2 => text("set-if-exists (a|b|c|w@[123])\\.service (inactive|loaded|launched)"),
        1 => text(r"unit [tw]@\.service inactive( OnFailure=(w|t)@5\.service)?"),
        1 => text(r"destroy [tw]@\.service"),
        1 => text(r"own-unit m[a-d] (a|t@|w@[123])\.service"),
        2 => text("machine m[a-d] zone=[123]"),
        2 => text("lose m[a-d]"),
        1 => text("metadata m[a-d] zone=[123]"),
        1 => text("leaving m[a-d]"),
        1 => text("cordon m[a-d]"),
        1 => text("drain m[a-d] [1-9]"),
        1 => text("grace m[a-d] [1-9]0"),
        1 => text("uncordon m[a-d]"),
        2 => text("runs m[a-d] (a|b|c|w@[123])\\.service"),
        1 => text("lose-record (a|b|c|w@[123])\\.service"),
        1 => text("removed m[a-d] (a|b|c|w@[123])\\.service"),
        1 => text("fails-if-exists m[a-d] (a|b|c|w@[123])\\.service"),
        1 => text("skips-if-exists m[a-d] (a|b|c|w@[123])\\.service"),
        1 => text("unwritable-if-exists m[a-d] (a|b|c|w@[123])\\.service"),
        1 => text("stopped m[a-d] (a|b|c|w@[123])\\.service"),
        1 => text("lose-file (a|b|c|w@[123])\\.service"),
        1 => text(r"assigned m[a-e] (a|b|c|g|w@[123])\.service (loaded|launched)"),
        1 => text(r"target (a|b|c|g|w@[123])\.service m[a-e]"),
        1 => text("capacity m[a-d] [1-6]G"),
        2 => text("advance [1-9]{1,2}"),
        1 => text("forget m[a-d]"),
        1 => text("move (a|b|c|w@[123])\\.service m[a-d]"),
        1 => text("unresponsive( m[a-d]){0,2}"),
    ]
}

/// A cluster whose plan has been committed.
pub(crate) fn settled(replaces: bool) -> impl Strategy<Value = TestCluster> {
    cluster(replaces).prop_map(|mut test| {
        let planned = plan(&test.cluster, &test.context);
        test.commit(&planned);
        test
    })
}

pub(crate) fn config() -> ProptestConfig {
    // a failure's lines become a scenario
    ProptestConfig {
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}
