//! Plays the scenarios in `tests/scenarios`, which add `settle`, `lists` and `problems` to the scheduler's lines.

use model::RecordChange;
use scheduler::Explainer;
use test_cluster::TestCluster;

#[test]
fn problems_match_scenarios() {
    testkit::scenario::play("tests/scenarios", || {
        let mut test = TestCluster::default();
        move |line: &str| match line {
            "settle" => settle(&mut test),
            "lists" => lists(&test),
            "problems" => problems(&test, 1),
            "problems after two failures" => problems(&test, 2),
            _ => test.line(line),
        }
    });
}

/// A leader places the units, and their machines run them.
fn settle(test: &mut TestCluster) -> String {
    let first = test.cluster.machines.keys().next().cloned();
    test.cluster.apply(RecordChange::Leader(first));
    test.line("checks-needs");
    test.line("plan");
    let targets = test.cluster.targets.clone().into_iter();
    targets
        .map(|(unit, machine)| test.line(&format!("runs {machine} {unit}")))
        .collect()
}

fn lists(test: &TestCluster) -> String {
    let mut text = String::new();
    for (machine, checks) in crate::machine_checks(&test.cluster, &|_| true) {
        let subjects = Vec::from_iter(checks.subjects.iter().map(ToString::to_string));
        text += &format!("{machine} checks {}\n", subjects.join(" "));
    }
    text
}

fn problems(test: &TestCluster, failures: usize) -> String {
    let (cluster, now) = (&test.cluster, test.context.now);
    let mut explainer = Explainer::new(cluster, &test.context);
    let found = crate::problems(cluster, &mut explainer, &|_| true, failures, now);
    assert_eq!(
        found,
        crate::problems(cluster, &mut explainer, &|_| true, failures, now),
        "a rehearsal leaves traces"
    );
    for unit in cluster.units.keys() {
        let mut expected = found.clone();
        expected.retain(|problem| {
            problem.units.is_empty() || problem.units.contains(&unit.to_string())
        });
        let selected = crate::problems(
            cluster,
            &mut explainer,
            &|other| other == unit,
            failures,
            now,
        );
        assert_eq!(selected, expected, "the problems of {unit} alone");
    }
    let lines = found
        .iter()
        .map(|problem| format!("{:?}: {}\n", problem.severity, problem.message));
    lines
        .reduce(|text, line| text + &line)
        .unwrap_or_else(|| "no problems\n".to_owned())
}
