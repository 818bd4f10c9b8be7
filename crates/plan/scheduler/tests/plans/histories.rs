//! A planner that remembers the previous plan makes the same plans as one that starts from nothing.
//!
//! `PROPTEST_CASES=100000 PROPTEST_RNG_SEED=N cargo test -p scheduler --test plans histories` plays other
//! histories.

use model::ChangeSet;
use proptest::prelude::*;
use scheduler::{Explainer, Planner, Simulator, plan};

use crate::support::random::{cluster, config, incident, settled};
use test_cluster::TestCluster;

/// Histories in which the two once disagreed. Each line is one round of changes.
const HISTORIES: [&str; 10] = [
    "machine md; unit w@2.service launched
     unit b.service launched; skips-if-exists md b.service
     skips-if-exists md w@2.service",
    "machine md; unit t@.service inactive OnFailure=w@5.service
     unit b.service loaded OnFailure=t@%n.service
     unit b.service loaded; lose-file b.service
     metadata ma zone=1
     unit w@.service inactive OnFailure=t@5.service",
    "machine md
     runs md c.service
     unit w@1.service loaded Conflicts=[a-c].service; unit c.service loaded MachineOf=w@*.service
     unit a.service loaded",
    "machine md; unit w@2.service loaded MoveDelaySec=10; unit w@3.service loaded Global=true
     lose md
     unit w@2.service loaded MachineOf=a.service Sticky=yes
     unit a.service inactive",
    "machine ma; unit a.service loaded MoveDelaySec=10 MachineOf=w@2.service; \
     unit b.service loaded Global=true; unit w@2.service loaded
     lose ma
     stopped ma b.service",
    "machine mb; machine mc; unit b.service loaded Sticky=yes
     fails mc b.service 3
     runs mb b.service
     cordon mb",
    "machine ma; unit c.service loaded; unit w@1.service loaded Global=true Replaces=[a-c].service
     lose-file c.service; runs ma c.service
     metadata ma zone=1",
    "machine ma; unit c.service loaded; unit w@3.service loaded Global=true Replaces=[a-c].service
     skips-if-exists ma c.service
     lose-file c.service
     destroy a.service",
    "machine ma; machine md; unit b.service loaded; assigned ma a.service loaded
     unit t@.service inactive
     unit b.service loaded OnFailure=t@%n.service
     machine mb zone=1
     unit b.service inactive; removed ma b.service",
    "machine ma; unit a.service launched UpdateSettleSec=1
     skips ma a.service AssertPathExists=/missing
     stopped ma a.service
     unit a.service launched UpdateSettleSec=2",
];

#[test]
fn cached_plans_equal_plans_from_nothing_in_known_histories() {
    for history in HISTORIES {
        check_plans(TestCluster::default(), rounds(history).collect()).unwrap();
    }
}

#[test]
fn cached_explanations_equal_explanations_from_nothing_in_known_histories() {
    for history in HISTORIES {
        let rounds = rounds(history).map(|round| (round, false));
        check_explanations(TestCluster::default(), rounds.collect()).unwrap();
    }
}

fn rounds(history: &str) -> impl Iterator<Item = Vec<String>> {
    let rounds = history.lines();
    rounds.map(|round| round.split(';').map(str::to_owned).collect())
}

proptest! {
    #![proptest_config(config())]

    #[test]
    fn cached_plans_equal_plans_from_nothing(
        test in settled(true),
        rounds in prop::collection::vec(prop::collection::vec(incident(), 1..4), 1..12),
    ) {
        check_plans(test, rounds)?;
    }

    #[test]
    fn cached_explanations_equal_explanations_from_nothing(
        test in cluster(true),
        rounds in prop::collection::vec((prop::collection::vec(incident(), 1..4), any::<bool>()), 1..12),
    ) {
        check_explanations(test, rounds)?;
    }

    #[test]
    fn cached_simulations_equal_simulations_from_nothing(
        test in cluster(true),
        rounds in prop::collection::vec((incident(), any::<bool>(), prop::collection::vec(incident(), 0..3)), 1..12),
    ) {
        check_simulations(test, rounds)?;
    }

    #[test]
    fn planning_ends_after_any_history(
        mut test in settled(true),
        incidents in prop::collection::vec(incident(), 1..12),
    ) {
        for incident in incidents {
            test.line(&incident);
            let planned = plan(&test.cluster, &test.context);
            test.commit(&planned);
        }
        // machines do not react here, so what they last reported counts for each plan: a unit may go
        // from one to the next
        let machines = test.cluster.machines.len();
        for _ in 0..machines {
            let planned = plan(&test.cluster, &test.context);
            test.commit(&planned);
        }
        prop_assert_eq!(plan(&test.cluster, &test.context).changes, vec![]);
    }
}

/// Plays the lines of each round, plans, and carries out the plan.
fn check_plans(mut test: TestCluster, rounds: Vec<Vec<String>>) -> Result<(), TestCaseError> {
    let mut planner = Planner::default();
    // it keeps only the times of the waits for the disruption budget
    let mut fresh = Planner::default();
    fresh.plan(&test.cluster, &ChangeSet::All, &test.context);
    planner.plan(&test.cluster, &ChangeSet::All, &test.context);
    test.changes = ChangeSet::default();
    for round in rounds {
        round.iter().for_each(|line| drop(test.line(line)));
        let changes = std::mem::take(&mut test.changes);
        let planned = planner.plan(&test.cluster, &changes, &test.context);
        prop_assert_eq!(
            &planned,
            &fresh.plan(&test.cluster, &ChangeSet::All, &test.context)
        );
        test.commit(&planned);
    }
    Ok(())
}

/// Plays the lines of each round. In some of them the leader plans, too.
fn check_explanations(
    mut test: TestCluster,
    rounds: Vec<(Vec<String>, bool)>,
) -> Result<(), TestCaseError> {
    let mut explainer = Explainer::default();
    test.changes = ChangeSet::All;
    for (round, planned) in rounds {
        round.iter().for_each(|line| drop(test.line(line)));
        if planned {
            test.commit(&plan(&test.cluster, &test.context));
        }
        let changes = std::mem::take(&mut test.changes);
        explainer.update(&test.cluster, &changes, &test.context);
        let fresh = test.explainer();
        for unit in test.cluster.units.keys() {
            prop_assert_eq!(explainer.refusals(unit), fresh.refusals(unit), "{}", unit);
            prop_assert_eq!(
                explainer.all_refusals(unit),
                fresh.all_refusals(unit),
                "{}",
                unit
            );
        }
        for machine in test.cluster.machines.keys() {
            prop_assert_eq!(
                explainer.drain_blocked(machine),
                fresh.drain_blocked(machine),
                "{}",
                machine
            );
        }
    }
    Ok(())
}

/// In each round something happens, the leader may plan, and a proposal is simulated and dropped.
fn check_simulations(
    mut test: TestCluster,
    rounds: Vec<(String, bool, Vec<String>)>,
) -> Result<(), TestCaseError> {
    let mut simulator = Simulator::default();
    for (incident, planned, proposal) in rounds {
        test.line(&incident);
        if planned {
            test.commit(&plan(&test.cluster, &test.context));
        }
        simulator.note(std::mem::take(&mut test.changes));
        let real = test.cluster.clone();
        proposal.iter().for_each(|line| drop(test.line(line)));
        let proposed = std::mem::take(&mut test.changes);
        let settled = |simulator: &mut Simulator| {
            let cluster = simulator.settled(test.cluster.clone(), &proposed, &test.context);
            (cluster.targets, cluster.schedule)
        };
        prop_assert_eq!(settled(&mut simulator), settled(&mut Simulator::default()));
        test.cluster = real;
    }
    Ok(())
}
