//! Plays the scenarios about the states of one volume on the machines `a`, `b` and `c`.
//!
//! `2@7` is snapshot 7 of generation 2, `2` the end of that generation, and `2'` another generation with
//! the same number. `2*` is a generation that 1.3.0 has begun, and `?` a state without a label.
#![allow(clippy::unwrap_used)]

use std::time::Duration;

use model::volume::{
    Fidelity, Inventory, InventoryEntry, OldDirectory, OldKind, Replica, State, VolumeChange,
    VolumeMode, VolumeName, VolumeRecord, shortfalls,
};
use model::{Cluster, Machine, MachineId, RecordChange};
use volume_plan::space::Reservation;
use volume_plan::{
    HolderAbsence, LagMeter, Location, LossMeter, Replication, Succession, expired, find_states,
    must_set_aside, size_to_grow_to,
};

const MAX_LOSS: Duration = Duration::from_secs(30);
const DAY: u64 = 24 * 3600;

#[derive(Default)]
struct Player {
    cluster: Cluster,
    meter: LossMeter,
    lags: LagMeter,
    now: Duration,
}

fn name() -> VolumeName {
    "/srv/db".parse().unwrap()
}

fn id(text: &str) -> MachineId {
    text.parse().unwrap()
}

fn number(text: &str) -> u64 {
    text.parse().unwrap()
}

fn state(text: &str) -> Option<State> {
    let (generation, snapshot) = text
        .split_once('@')
        .map_or((text, State::END), |it| (it.0, number(it.1)));
    Some(State {
        origin: 1,
        generation: generation.trim_end_matches(['\'', '*']).parse().ok()?,
        branch: match generation.chars().last() {
            Some('*') => 0,
            Some('\'') => 2,
            _ => 1,
        },
        snapshot,
    })
}

fn fidelity(details: &[&str]) -> Fidelity {
    match details {
        ["damaged"] => Fidelity::Different,
        ["exact"] => Fidelity::Exact,
        _ => Fidelity::Unknown,
    }
}

impl Player {
    fn record(&mut self) -> &mut VolumeRecord {
        let all = &mut self.cluster.volumes.all;
        if !all.contains_key(&name()) {
            all.insert(name(), VolumeRecord::new(id("a"), 1, 1));
        }
        all.get_mut(&name()).unwrap()
    }

    fn inventory(&mut self, machine: &str) -> &mut Inventory {
        self.cluster.volumes.inventories.or_default(id(machine))
    }

    fn entry(&mut self, machine: &str) -> &mut InventoryEntry {
        let absent = InventoryEntry {
            absent: true,
            ..InventoryEntry::default()
        };
        self.inventory(machine)
            .volumes
            .entry(name())
            .or_insert(absent)
    }

    fn begin(&mut self, generation: u64, machine: &str) {
        let previous = self.record().machine.clone();
        self.entry(previous.as_str()).absent = true;
        self.entry(machine).absent = false;
        let record = self.record();
        (record.machine, record.generation) = (id(machine), generation);
    }

    fn change(&mut self, words: &[&str]) {
        match *words {
            ["online", ref machines @ ..] => {
                for it in ["a", "b", "c"] {
                    self.cluster.apply(RecordChange::Machine(
                        id(it),
                        machines.contains(&it).then(|| Machine::new(id(it))),
                    ));
                }
            }
            ["generation", tip, "on", machine, "from", base] => {
                let (tip, record) = (state(tip).unwrap(), self.record());
                (record.lineage, record.lost) = (record.lineage().fork(state(base), tip), false);
                self.begin(tip.generation, machine);
            }
            ["generation", tip, "on", machine, "by", "1.3.0", reason] => {
                self.begin(number(tip), machine);
                self.record().is_copy = reason == "move";
                self.record().drop_outdated_fields();
            }
            ["disk-lost", machine] => {
                (self.record().lost, self.entry(machine).absent) = (true, true)
            }
            ["shutdown-at", it] => self.record().last_snapshot = state(it),
            ["adopt", tip, "on", machine] => {
                let mut all = find_states(&self.cluster, &name()).into_iter();
                let base = all.find(|it| it.machine == id(machine)).unwrap().base();
                let (tip, record) = (state(tip).unwrap(), self.record());
                record.lineage = record.lineage().fork(base, tip);
                self.begin(tip.generation, machine);
            }
            ["clock-back", seconds] => self.now -= Duration::from_secs(number(seconds)),
            ["stray-directory", machine] => self.entry(machine).absent = false,
            ["replica", machine, it, "day", day] => {
                let replica =
                    Replica::of(state(it).unwrap(), Duration::from_secs(number(day) * DAY));
                self.cluster.volumes.apply(VolumeChange::Replica(
                    name(),
                    id(machine),
                    Some(replica),
                ));
            }
            [
                kind @ ("moved" | "replaced" | "damaged"),
                machine,
                it,
                "day",
                day,
            ] => {
                self.entry(machine).old.push(OldDirectory {
                    path: format!("{kind} {it}"),
                    kind: if kind == "moved" {
                        OldKind::Moved
                    } else {
                        OldKind::Replaced
                    },
                    since: number(day) * DAY,
                    state: state(it),
                    written: None,
                    damaged: kind == "damaged",
                });
            }
            ["image", machine, size, "room", room] => {
                self.record().replicas.insert(id(machine));
                let inventory = self.inventory(machine);
                inventory.images.insert(name(), number(size) << 20);
                (inventory.room, inventory.can_replicate) = (Some(number(room) << 20), true);
            }
            ["trim", machine, "to", allocated] => {
                let inventory = self.inventory(machine);
                let reservation = Reservation {
                    size: inventory.images[&name()],
                    allocated: number(allocated) << 20,
                };
                let size = reservation.size_to_publish(inventory.room.unwrap());
                inventory.images.insert(name(), size);
            }
            ["replica", machine, "offline"] => {
                self.cluster
                    .volumes
                    .apply(VolumeChange::Replica(name(), id(machine), None))
            }
            ["replica", machine, it, ref details @ ..] => {
                let mut replica = Replica::of(state(it).unwrap(), Duration::ZERO);
                replica.fidelity = fidelity(details);
                match *details {
                    ["current"] => replica.current = true,
                    ["failing"] => replica.problem = "its image is full".to_owned(),
                    ["loss", seconds] => replica.loss = Some(Duration::from_secs(number(seconds))),
                    _ => {}
                }
                self.record().size = Some(1);
                self.record().replicas.insert(id(machine));
                self.cluster.volumes.apply(VolumeChange::Replica(
                    name(),
                    id(machine),
                    Some(replica),
                ));
            }
            ["keep-replaced", days] => {
                self.record().keep_replaced = Some(Duration::from_secs(number(days) * DAY))
            }
            ["snapshot-arrives", age] => self
                .meter
                .note_news(Duration::from_secs(number(age)), self.now),
            ["holder", "unknown", seconds] => self.now += Duration::from_secs(number(seconds)),
            ["holder", seen, seconds] => {
                for _ in 0..number(seconds) {
                    self.now += Duration::from_secs(1);
                    self.meter.note_holder(seen == "down", self.now);
                }
            }
            _ => panic!("no such line: {words:?}"),
        }
    }

    fn line(&mut self, line: &str) -> String {
        let words = Vec::from_iter(line.split(' '));
        let answer: Vec<String> = match words[..] {
            ["candidates"] => find_states(&self.cluster, &name())
                .into_iter()
                .map(|it| match it.location {
                    Location::Old(old) => format!("{} {}", it.machine, old.path),
                    other => format!("{} {other:?}", it.machine).to_lowercase(),
                })
                .collect(),
            ["overwrite", machine, it, ref details @ ..] => {
                let is_kept = must_set_aside(
                    state(it).unwrap(),
                    fidelity(details),
                    &self.record().lineage(),
                    &self.entry(machine).old,
                );
                vec![if is_kept { "set aside" } else { "deleted" }.to_owned()]
            }
            ["expire", machine, "day", day] => {
                let (old, now) = (
                    self.entry(machine).old.clone(),
                    Duration::from_secs(number(day) * DAY),
                );
                expired(&self.cluster, &name(), &old, now)
                    .iter()
                    .map(|it| it.path.clone())
                    .collect()
            }
            ["grow", size] => {
                let (size, max_loss) = (number(size) << 20, Duration::ZERO);
                let mode = VolumeMode::Replicate { size, max_loss };
                let growth =
                    size_to_grow_to(&self.cluster, &name(), Some(mode)).map(|_| "grows".to_owned());
                shortfalls(&self.cluster, &name(), size)
                    .iter()
                    .map(ToString::to_string)
                    .chain(growth)
                    .collect()
            }
            ["loss", ref vouched @ ..] => {
                let loss = self
                    .meter
                    .loss(Duration::from_secs(6), vouched.first().map(|_| MAX_LOSS));
                Vec::from_iter(loss.map(|it| format!("{it:?}")))
            }
            ["in-sync", "after", seconds] => {
                let elapsed = Duration::from_secs(number(seconds));
                self.now += elapsed;
                let in_sync = self.lags.look(
                    &self.cluster.volumes,
                    &name(),
                    (MAX_LOSS, 0),
                    (elapsed, self.now),
                );
                in_sync
                    .unwrap()
                    .machines
                    .iter()
                    .map(ToString::to_string)
                    .collect()
            }
            ["take-over", it, "after", seconds, ref facts @ ..] => {
                let absence = HolderAbsence {
                    duration: Duration::from_secs(number(seconds)),
                    answers: facts.contains(&"answers"),
                    spans_boot: facts.contains(&"booted"),
                    is_removed: facts.contains(&"removed"),
                };
                let postponement = absence.postponement(self.record(), state(it));
                vec![postponement.map_or("yes".to_owned(), |it| format!("{it:?}"))]
            }
            ["succession", machine] => {
                let (size, max_loss) = (1, MAX_LOSS);
                let mode = Some(VolumeMode::Replicate { size, max_loss });
                let judged =
                    Succession::judge(&self.cluster, &name(), &id(machine), mode, self.now);
                vec![match judged.newer_replica() {
                    Some(newer) => format!("copies from {newer}"),
                    None => format!("{judged:?}"),
                }]
            }
            ["successors"] => {
                let successors = self.cluster.volumes.successors(&name(), MAX_LOSS, self.now);
                successors.iter().map(ToString::to_string).collect()
            }
            ["replication", "of", it, "to", count] => {
                let judged = Replication::judge(
                    &self.cluster.volumes,
                    &name(),
                    state(it).unwrap(),
                    count.parse().unwrap(),
                );
                vec![format!("{judged:?}")]
            }
            ["previous"] => Vec::from_iter(
                self.record()
                    .lineage()
                    .replaced_generation()
                    .map(|it| it.to_string()),
            ),
            _ => {
                self.change(&words);
                return String::new();
            }
        };
        format!("{line}: [{}]\n", answer.join(", "))
    }
}

#[test]
fn scenarios() {
    testkit::scenario::play("tests/states", || {
        let mut player = Player::default();
        player.line("online a b c");
        move |line| player.line(line)
    });
}
