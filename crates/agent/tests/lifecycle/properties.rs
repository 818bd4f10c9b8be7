//! What holds for the steps of every unit, whatever its state and its assignment.

use agent::lifecycle::{LocalUnit, Phase, Readiness, Scheduled, Step, Transition, steps};
use fleet::{Assignment, DesiredState};
use proptest::prelude::*;
use unitfile::Hash;

fn file() -> impl Strategy<Value = Hash> {
    prop_oneof![Just(Hash::of("v1")), Just(Hash::of("v2"))]
}

fn assignment() -> impl Strategy<Value = Assignment> {
    let desired = prop_oneof![Just(DesiredState::Loaded), Just(DesiredState::Launched)];
    (file(), desired).prop_map(|(hash, desired)| Assignment::new(hash, desired))
}

fn phase() -> impl Strategy<Value = Phase> {
    prop_oneof![
        Just(Phase::Loaded),
        Just(Phase::Starting),
        Just(Phase::Launched)
    ]
}

fn readiness() -> impl Strategy<Value = Readiness> {
    prop_oneof![
        3 => Just(Readiness::Ready),
        1 => Just(Readiness::Busy),
        1 => assignment().prop_map(Readiness::Failed),
    ]
}

fn local_unit() -> impl Strategy<Value = LocalUnit> {
    let fields = (
        prop::option::of(file()),
        phase(),
        any::<bool>(),
        readiness(),
    );
    fields.prop_map(|(file, phase, active, readiness)| LocalUnit {
        file,
        // without a file, nothing was started
        phase: file.map_or(Phase::Loaded, |_| phase),
        active,
        triggered: false,
        readiness,
    })
}

fn scheduled(assignment: Option<&Assignment>) -> Scheduled<'_> {
    assignment.map_or(Scheduled::Unknown, Scheduled::Assigned)
}

/// Changes a unit as a successful step does.
fn carry_out(unit: &mut LocalUnit, step: Step) {
    match step {
        Step::Stop => {
            unit.active = false;
            unit.phase = unit.phase.after(Transition::Stopped);
        }
        Step::RemoveFile => *unit = LocalUnit::default(),
        Step::WriteFile(hash) => {
            unit.file = Some(hash);
            unit.phase = unit.phase.after(Transition::FileWritten);
        }
        Step::Start => {
            unit.active = true;
            unit.phase = unit.phase.after(Transition::StartQueued);
        }
    }
}

proptest! {
    #[test]
    fn no_step_is_repeated_after_success(
        assignment in prop::option::of(assignment()),
        mut unit in local_unit(),
    ) {
        let scheduled = scheduled(assignment.as_ref());
        for step in steps(scheduled, &unit, true) {
            carry_out(&mut unit, step);
        }
        prop_assert_eq!(steps(scheduled, &unit, true), []);
    }

    #[test]
    fn steps_lead_to_the_assignment(assignment in assignment(), mut unit in local_unit()) {
        unit.readiness = Readiness::Ready;
        for step in steps(Scheduled::Assigned(&assignment), &unit, true) {
            carry_out(&mut unit, step);
        }
        prop_assert_eq!(unit.file, Some(assignment.hash));
        let is_launched = assignment.desired == DesiredState::Launched;
        prop_assert_eq!(unit.phase.is_launched(), is_launched);
    }

    #[test]
    fn steps_of_a_removal_lead_to_no_file(mut unit in local_unit()) {
        unit.readiness = Readiness::Ready;
        for step in steps(Scheduled::Removed, &unit, true) {
            carry_out(&mut unit, step);
        }
        prop_assert_eq!(unit.file, None);
    }

    #[test]
    fn unit_that_is_missing_in_the_schedule_is_left_alone(unit in local_unit()) {
        prop_assert_eq!(steps(Scheduled::Unknown, &unit, true), []);
    }

    #[test]
    fn unconfirmed_schedule_stops_and_replaces_nothing(
        assignment in prop::option::of(assignment()),
        unit in local_unit(),
    ) {
        for step in steps(scheduled(assignment.as_ref()), &unit, false) {
            let stops = matches!(step, Step::Stop | Step::RemoveFile);
            let replaces = matches!(step, Step::WriteFile(_)) && unit.file.is_some();
            prop_assert!(!stops && !replaces);
        }
    }

    #[test]
    fn busy_unit_gets_no_steps(assignment in prop::option::of(assignment()), mut unit in local_unit()) {
        unit.readiness = Readiness::Busy;
        prop_assert_eq!(steps(scheduled(assignment.as_ref()), &unit, true), []);
    }
}
