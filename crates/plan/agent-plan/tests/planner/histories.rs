//! What holds for every plan and for the end of a random history: units of all kinds, changing intents,
//! failures, slow stops, and restarts of the agent in the middle of any action.

use std::time::Duration;

use agent_plan::{Action, Answer, Basis, Failure, FileState, Intent, Observation, Phase, Question};
use model::{Ending, MachineId, Order, Verb};
use proptest::prelude::*;
use unitfile::UnitName;

use crate::world::{World, unit, verb};

const FILES: &str = "[X-Fleet]\nMachineOf=web.service\n\
    FilesVersion=0000000000000000000000000000000000000000000000000000000000000000";

const ADDRESS: &str = "fleet-address@192.0.2.50.service";

const UNITS: [(&str, &str); 9] = [
    ("web.service", ""),
    ("helper.service", "[Unit]\nRequires=web.service"),
    ("echo.socket", ""),
    ("echo.service", ""),
    ("job.timer", ""),
    ("job.service", "[Service]\nType=oneshot"),
    ("db.service", "[X-Fleet]\nFence=yes\nConflicts=web.service"),
    (
        "front.service",
        "[X-Fleet]\nMoveOrder=start-first\nAddress=192.0.2.50/24",
    ),
    ("app.service", FILES),
];

#[derive(Debug, Clone)]
enum Event {
    Run(usize, u8),
    Load(usize, u8),
    Remove(usize),
    Keep(usize),
    Order(usize, Verb),
    Basis(Basis),
    /// A trigger or an administrator starts the unit.
    Activate(usize),
    RunsElsewhere(usize, Answer),
    Fail(usize, &'static str),
    Slow(usize),
    /// All units are down, and their credentials are gone.
    PowerLoss,
    LeaseExpired,
    Rejoin,
    RestartAgent,
    Sleep(u64),
    Finish,
}

fn event() -> impl Strategy<Value = Event> {
    use prop::sample::select;
    let unit = || 0..UNITS.len();
    let answers = vec![
        Answer::OtherCopy(None),
        Answer::OtherCopy(MachineId::parse("m2").ok()),
        Answer::Unknown("no leader".to_owned()),
    ];
    let actions = vec![
        "prepare", "fetch", "stop", "write", "remove", "claim", "acquire", "start",
    ];
    let bases = vec![
        Basis::Confirmed,
        Basis::Confirmed,
        Basis::Unconfirmed,
        Basis::Outdated,
    ];
    let verbs = vec![Verb::Restart, Verb::Reload, Verb::Stop];
    prop_oneof![
        6 => (unit(), 0..2_u8).prop_map(|(unit, version)| Event::Run(unit, version)),
        2 => (unit(), 0..2_u8).prop_map(|(unit, version)| Event::Load(unit, version)),
        2 => unit().prop_map(Event::Remove),
        1 => unit().prop_map(Event::Keep),
        3 => (unit(), select(verbs)).prop_map(|(unit, verb)| Event::Order(unit, verb)),
        1 => select(bases).prop_map(Event::Basis),
        2 => unit().prop_map(Event::Activate),
        1 => (unit(), select(answers)).prop_map(|(unit, answer)| Event::RunsElsewhere(unit, answer)),
        1 => (unit(), select(actions)).prop_map(|(unit, action)| Event::Fail(unit, action)),
        1 => unit().prop_map(Event::Slow),
        1 => select(vec![Event::PowerLoss, Event::LeaseExpired, Event::Rejoin, Event::RestartAgent, Event::RestartAgent]),
        2 => (1..3000_u64).prop_map(Event::Sleep),
        20 => Just(Event::Finish),
    ]
}

fn apply(world: &mut World, event: &Event) {
    let name = |index: &usize| unit(UNITS[*index].0);
    let mut version = |index: &usize, version: &u8| {
        let text = format!("[Unit]\nX-Version={version}\n{}\n", UNITS[*index].1);
        world.store(&name(index), &text).hash
    };
    let (index, intent) = match event {
        Event::Run(index, number) => {
            let (hash, start_request) = (version(index, number), 0);
            (
                index,
                Intent::Run {
                    hash,
                    start_request,
                },
            )
        }
        Event::Load(index, number) => (index, Intent::Load(version(index, number))),
        Event::Remove(index) => (index, Intent::Remove),
        Event::Keep(index) => (index, Intent::Keep),
        other => return disturb(world, other),
    };
    world.intents.units.insert(name(index), intent);
}

fn disturb(world: &mut World, event: &Event) {
    let name = |index: &usize| unit(UNITS[*index].0);
    match event {
        Event::Order(index, verb) => {
            let earlier = world.intents.orders.get(&name(index));
            let (verb, serial) = (*verb, earlier.map_or(1, |it| it.serial + 1));
            world
                .intents
                .orders
                .insert(name(index), Order { verb, serial });
        }
        Event::Basis(basis) => world.intents.basis = *basis,
        // only between two operations: systemd would join or cancel the one in progress
        Event::Activate(index)
            if world.pending.is_empty() && world.disk.contains_key(&name(index)) =>
        {
            world.set_state(&name(index), "active");
            world.read(&name(index), None);
        }
        // another machine starts no unit that is assigned to this one
        Event::RunsElsewhere(index, answer) if !is_assigned(world, &name(index)) => {
            world
                .answers
                .insert((name(index), Question::OtherCopy), answer.clone());
        }
        Event::Fail(index, action) => {
            let failure = Failure::transient("it failed");
            world
                .failures
                .insert((name(index), (*action).to_owned()), failure);
        }
        Event::Slow(index) => drop(world.slow.insert(name(index))),
        Event::PowerLoss => {
            (world.active, world.running) = Default::default();
            for found in world.disk.values_mut() {
                found.file = FileState::Uncertain(found.file.version().unwrap().clone());
                (found.phase, found.ending) = (Phase::Loaded, None);
            }
            world.restart_agent();
        }
        Event::LeaseExpired => {
            world.set_state(&unit("db.service"), "inactive");
            world.read(&unit("db.service"), None);
            world.observe(Observation::LeaseExpired(unit("db.service")));
        }
        Event::Rejoin => world.doubt_claims(),
        Event::RestartAgent => world.restart_agent(),
        Event::Sleep(millis) => world.now += Duration::from_millis(*millis),
        Event::Finish => drop(world.finish()),
        _ => {}
    }
}

fn is_assigned(world: &World, name: &UnitName) -> bool {
    let intent = world.intents.units.get(name);
    intent.is_some_and(|intent| intent.hash().is_some())
}

/// Makes a plan, and checks each of its actions.
fn plan(world: &mut World) {
    let (disk, in_progress) = (world.disk.clone(), world.pending.clone());
    for (name, action) in &world.plan().actions {
        if matches!(verb(action), "note" | "ask" | "explain") {
            continue;
        }
        let context = format!("{} {name}", verb(action));
        let is_claim = |it: &Action| matches!(verb(it), "claim" | "acquire" | "release");
        let has_claim_action = in_progress
            .iter()
            .any(|(unit, it)| unit == name && is_claim(it));
        assert!(
            !is_claim(action) || !has_claim_action,
            "{context}: two changes of a claim"
        );
        if verb(action) == "acquire" || name.as_str() == ADDRESS {
            continue;
        }
        let is_busy = in_progress.iter().any(|(unit, it)| {
            unit == name
                && !matches!(
                    verb(it),
                    "ask" | "explain" | "prepare" | "fetch" | "reload-unit" | "acquire" | "release"
                )
        });
        assert!(!is_busy, "{context}: two operations");
        assert_ne!(world.intents.basis, Basis::Outdated, "{context}");
        let is_confirmed = world.intents.basis == Basis::Confirmed;
        let intent = world.intents.units.get(name).copied().unwrap_or_default();
        match action {
            Action::Stop { .. } => assert!(is_confirmed && disk.contains_key(name), "{context}"),
            Action::RemoveFile { .. } => {
                assert!(is_confirmed && intent == Intent::Remove, "{context}");
                assert!(!world.running.contains_key(name), "{context}");
            }
            Action::WriteFile(version) => {
                let replaces = disk.get(name).and_then(|it| it.file.present_hash());
                assert!(is_confirmed || replaces.is_none(), "{context}");
                assert_eq!(intent.hash(), Some(version.hash), "{context}");
            }
            Action::Start => {
                assert!(matches!(intent, Intent::Run { .. }), "{context}");
                assert_eq!(intent.hash(), disk[name].file.present_hash(), "{context}");
                let copy = world.answers.get(&(name.clone(), Question::OtherCopy));
                match name.as_str() {
                    "db.service" => assert!(world.claims.contains_key(name), "{context}"),
                    "front.service" => {}
                    _ => assert!(
                        copy.is_none_or(|it| *it == Answer::OtherCopy(None)),
                        "{context}"
                    ),
                }
            }
            Action::Release => assert!(!world.running.contains_key(name), "{context}"),
            _ => {}
        }
    }
    let second = world.plan().actions;
    assert!(second.is_empty(), "a second plan has {second:?}");
}

/// Ends all faults and running jobs, and lets the machine come to rest.
fn heal(world: &mut World) {
    (world.failures, world.slow, world.answers) = Default::default();
    world.intents.basis = Basis::Confirmed;
    for _ in 0..30 {
        world.finish();
        let job = unit("job.service");
        if world.active.get(&job).is_some_and(|it| it == "activating") {
            world.set_state(&job, "inactive");
            world.read(&job, Some(Ending::Finished));
        }
        world.now += Duration::from_secs(60);
        plan(world);
    }
}

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn every_history_is_safe_and_ends_as_intended(events in prop::collection::vec(event(), 0..150)) {
        let mut world = World::new();
        for event in &events {
            apply(&mut world, event);
            plan(&mut world);
        }
        heal(&mut world);
        for (name, intent) in world.intents.units.clone() {
            let found = world.disk.get(&name);
            if intent == Intent::Remove {
                prop_assert!(found.is_none() && !world.machine.has(&name), "{name} is left");
                prop_assert!(!world.claims.contains_key(&name) && !world.running.contains_key(&name));
            } else if let Some(hash) = intent.hash() {
                let found = found.unwrap();
                prop_assert_eq!(found.file.present_hash(), Some(hash), "{}", name);
                prop_assert_eq!(found.phase.is_launched(), intent != Intent::Load(hash), "{}", name);
                let ordered = world.intents.orders.get(&name).map_or(0, |it| it.serial);
                prop_assert_eq!(world.machine.report(&name).map_or(ordered, |it| it.order.serial), ordered, "{}", name);
                let runs = world.running.get(&name);
                prop_assert!(runs.is_none_or(|it| *it == hash), "{name} runs another version");
                let must_run = intent != Intent::Load(hash) && name.as_str() != "job.service";
                prop_assert!(runs.is_some() || !must_run, "{name} is down");
            }
        }
        let address = world.claims.get(&unit(ADDRESS)).map(|it| it.confirmed.is_some());
        prop_assert_eq!(address, world.running.get(&unit("front.service")).map(|_| true));
        world.restart_agent();
        let actions = world.plan().actions;
        prop_assert!(actions.iter().all(|(_, it)| verb(it) == "acquire"), "a new agent changes something");
    }
}
