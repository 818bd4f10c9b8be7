//! Plays the scenarios in `tests/scenarios`. They add these lines to the scheduler's:
//!
//! | line | effect |
//! |---|---|
//! | `settle` | the leader places the units; their machines run them, and list their directories |
//! | `writers: EDIT, EDIT` | prints what the edits say about a log and a database that another service has open |
//! | `CALLER: EDIT, EDIT` | prints the verdict for `plain`, `strict`, a user limited to `staging`, or a plain caller of a `strict-cluster` |

#![allow(clippy::unwrap_used)]

use api_types::warning::WarningPolicy;
use model::volume::{InventoryEntry, OtherWriter, VolumeChange};
use model::{DesiredState, RecordChange};
use scheduler::Simulator;
use test_cluster::{TestCluster, machine_id, option, unit};
use unitfile::UnitFile;

use crate::effects::options;
use crate::{Change, Edit, is_harmless, judge};

#[test]
fn verdicts_match_scenarios() {
    testkit::scenario::play("tests/scenarios", || {
        let mut test = TestCluster::default();
        move |line: &str| match line.split_once(": ") {
            Some(("writers", edits)) => writers(&test, edits),
            Some((caller, edits)) => verdict(&test, caller, edits),
            None if line == "settle" => settle(&mut test),
            None => test.line(line),
        }
    });
}

fn settle(test: &mut TestCluster) -> String {
    test.line("plan");
    for (unit, machine) in test.cluster.targets.clone() {
        test.line(&format!("runs {machine} {unit}"));
        let listed = test.cluster.volumes.inventories.get(&machine);
        let mut inventory = listed.cloned().unwrap_or_default();
        for volume in options(&test.cluster, &unit).unwrap().volume_names() {
            let entry = InventoryEntry {
                unit: Some(unit.clone()),
                used: 1,
                ..InventoryEntry::default()
            };
            inventory.volumes.insert(volume.clone(), entry);
        }
        test.apply(RecordChange::Volume(Box::new(VolumeChange::Inventory(
            machine,
            Some(inventory),
        ))));
    }
    String::new()
}

fn verdict(test: &TestCluster, caller: &str, edits: &str) -> String {
    let change = Change {
        sticky: edits.ends_with(" --sticky"),
        ..Change::of(edits.trim_end_matches(" --sticky").split(", ").map(edit))
    };
    let policy = WarningPolicy {
        strict: caller == "strict",
        ..WarningPolicy::default()
    };
    let reaches = |unit: &str| caller != "staging" || unit.starts_with("staging--");
    let verdict = policy.verdict(
        &judge(
            &mut Simulator::default(),
            &test.cluster,
            &change,
            &test.context,
        )
        .findings,
        &reaches,
    );
    let verdict = verdict.and_then(|warnings| {
        let refusal = policy.refusal_by_strict_cluster(&warnings);
        refusal
            .filter(|_| caller == "strict-cluster")
            .map_or(Ok(warnings), Err)
    });
    if is_harmless(&test.cluster, &change) {
        assert_eq!(verdict, Ok(Vec::new()), "{edits} counts as harmless");
        return "done, without a plan\n".to_owned();
    }
    match verdict {
        Ok(warnings) => {
            String::from_iter(warnings.iter().map(|warning| format!("{warning}\n"))) + "done\n"
        }
        Err(refusal) => format!("refused: {refusal}\n"),
    }
}

fn writers(test: &TestCluster, edits: &str) -> String {
    let writers =
        [("nginx", true), ("sqlite3", false)].map(|(program, only_appends)| OtherWriter {
            pid: 7,
            program: program.to_owned(),
            service: "host.service".to_owned(),
            only_appends,
        });
    let change = Change::of(edits.split(", ").map(edit));
    let closed = judge(
        &mut Simulator::default(),
        &test.cluster,
        &change,
        &test.context,
    )
    .closed_volumes;
    let findings = Vec::from_iter(closed.iter().flat_map(|volume| volume.findings(&writers)));
    let warnings = WarningPolicy::default()
        .verdict(&findings, &|_| true)
        .unwrap();
    String::from_iter(warnings.iter().map(|warning| format!("{warning}\n"))) + "done\n"
}

fn edit(text: &str) -> Edit {
    match Vec::from_iter(text.split(' '))[..] {
        ["store", name, ref pairs @ ..] => {
            let file = UnitFile::from_options(pairs.iter().copied().map(option).collect());
            Edit::Store(unit(name), file.unwrap().into(), DesiredState::Launched)
        }
        ["set", name, state] => Edit::SetState(unit(name), state.parse().unwrap()),
        ["destroy", name] => Edit::Destroy(unit(name)),
        ["restart", name] => Edit::Interrupt(unit(name)),
        ["move", name, machine] => Edit::Move(unit(name), machine_id(machine)),
        ["back-up", name] => Edit::ReadData(unit(name)),
        ["adopt", name] => Edit::ReplaceData(unit(name)),
        ["remove", volume] => Edit::RemoveVolume(volume.parse().unwrap()),
        ["metadata", machine, key, value] => {
            Edit::Metadata(machine_id(machine), key.into(), value.into())
        }
        ["credential", name] => Edit::Credential(name.into()),
        ["drain", machine] => Edit::Drain(machine_id(machine)),
        ["reboot", machine] => Edit::Reboot(machine_id(machine)),
        ["forget", machine] => Edit::Forget(machine_id(machine)),
        _ => panic!("no such edit: {text}"),
    }
}
