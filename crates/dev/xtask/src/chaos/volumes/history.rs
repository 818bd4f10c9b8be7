//! The log that the writers of a volume keep outside of it, and the rules that it must satisfy.
//!
//! All machines append to one file, so its order needs no clock.
//!
//! | line | meaning |
//! |---|---|
//! | `start WRITER MACHINE MODE WRITER:COUNT...` | a process has started, and has found these writes |
//! | `join WRITER MACHINE` | a command of `fleetctl exec` has started beside the unit |
//! | `wrote WRITER NUMBER` | a write is acknowledged |
//! | `choice` | the operator runs `volume adopt` or `volume restore` |

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context, Result, bail};

/// `VolumeMaxLossSec=` of the units.
pub(super) const MAX_LOSS_SECONDS: usize = 15;

/// `writer.py` makes at most four writes a second.
const MAX_LOST_WRITES: usize = 4 * MAX_LOSS_SECONDS + 1;

/// Writes, each as its writer and its number.
pub(super) type Writes = BTreeSet<(u64, u64)>;

/// Parses words of the form `WRITER:COUNT`.
pub(super) fn parse_writes<'a>(words: impl Iterator<Item = &'a str>) -> Result<Writes> {
    let mut writes = Writes::new();
    for word in words {
        let (writer, count) = word.split_once(':').context("a file has no count")?;
        let writer = writer.parse()?;
        writes.extend((1..=count.parse()?).map(|number| (writer, number)));
    }
    Ok(writes)
}

/// Names the number of writes, the first and the last.
pub(super) fn describe(writes: &Writes) -> String {
    let ends = writes.first().into_iter().chain(writes.last());
    let ends = Vec::from_iter(ends.map(|(writer, number)| format!("{writer}:{number}")));
    format!(
        "{} acknowledged writes ({})",
        writes.len(),
        ends.join(" to ")
    )
}

/// One process of the unit.
struct Writer {
    machine: String,
    is_replicated: bool,
    /// Whether it may write beside a later writer.
    may_overlap: bool,
}

/// The part of a log that has been checked.
#[derive(Default)]
pub(super) struct History {
    lines: usize,
    writers: BTreeMap<u64, Writer>,
    /// The ID of the writer that has started last.
    latest: u64,
    /// The commands on the machine of the latest writer, or on the next one.
    commands: BTreeSet<u64>,
    acknowledged: Writes,
    /// The acknowledged writes that the latest writer has.
    valid: Writes,
}

impl History {
    /// Checks the new lines of the log, and returns the violations. `failovers` is the number of
    /// events that have reported a loss in that time.
    ///
    /// A writer must find all valid writes at its start. Each failover excuses one start that lacks
    /// up to [`MAX_LOST_WRITES`] of each writer. Each `choice` excuses one start that lacks any
    /// number.
    pub(super) fn check(&mut self, log: &str, mut failovers: usize) -> Result<Vec<String>> {
        let (mut violations, mut choices) = (Vec::new(), 0);
        for line in log.lines().skip(self.lines) {
            self.lines += 1;
            match Vec::from_iter(line.split_whitespace()).as_slice() {
                ["choice"] => choices += 1,
                ["join", writer, machine] => {
                    let is_replicated = self
                        .writers
                        .get(&self.latest)
                        .is_some_and(|it| it.is_replicated);
                    let command = Writer {
                        machine: (*machine).to_owned(),
                        is_replicated,
                        may_overlap: false,
                    };
                    self.writers.insert(writer.parse()?, command);
                    self.commands.insert(writer.parse()?);
                }
                ["wrote", writer, number] => {
                    violations.extend(self.write(writer.parse()?, number.parse()?))
                }
                ["start", writer, machine, mode, found @ ..] => {
                    let found = &parse_writes(found.iter().copied())? & &self.acknowledged;
                    let mut lost = &self.valid - &found;
                    let is_present = |id: &u64| *id == self.latest || self.commands.contains(id);
                    for (_, previous) in self.writers.iter_mut().filter(|(id, _)| is_present(id)) {
                        // only `replicate` stops a unit on a machine that is cut off
                        previous.may_overlap = choices > 0 && !previous.is_replicated;
                    }
                    // a command on the same machine may write while the unit reads
                    self.commands
                        .retain(|id| self.writers[id].machine == *machine);
                    lost.retain(|(id, _)| !self.commands.contains(id));
                    let by_writer = Vec::from_iter(lost.iter().map(|(id, _)| id));
                    let most_lost_by_one_writer = by_writer
                        .chunk_by(|a, b| a == b)
                        .map(<[_]>::len)
                        .max()
                        .unwrap_or(0);
                    match most_lost_by_one_writer {
                        0 => {}
                        ..=MAX_LOST_WRITES if failovers > 0 => failovers -= 1,
                        _ if choices > 0 => choices -= 1,
                        _ => violations.push(format!(
                            "writer {writer} has started on {machine} without {}; no command or \
                             reported failover within VolumeMaxLossSec= explains that",
                            describe(&lost)
                        )),
                    }
                    (self.latest, self.valid) = (writer.parse()?, found);
                    let writer = Writer {
                        machine: (*machine).to_owned(),
                        is_replicated: *mode == "replicate",
                        may_overlap: false,
                    };
                    self.writers.insert(self.latest, writer);
                }
                _ => bail!("malformed line in the log: {line}"),
            }
        }
        Ok(violations)
    }

    /// Records a write. Returns a violation for the first one that overlaps with a later writer.
    fn write(&mut self, id: u64, number: u64) -> Option<String> {
        self.acknowledged.insert((id, number));
        if id == self.latest || self.commands.contains(&id) {
            self.valid.insert((id, number));
            return None;
        }
        let writer = self.writers.get_mut(&id).filter(|it| !it.may_overlap)?;
        writer.may_overlap = true;
        Some(format!(
            "two writers: {id} on {} has written after the start of {}",
            writer.machine, self.latest
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn older_data_and_a_second_writer_need_an_explanation() -> Result<()> {
        // the mode and the writes of the first writer, what follows, failovers, violations
        for (mode, writes, rest, failovers, expected) in [
            ("follow", 2, "start 2 m2 follow 1:2", 0, 0),
            ("follow", 2, "start 2 m2 follow 1:1", 0, 1),
            ("follow", 2, "start 2 m2 follow 1:2\nwrote 1 3", 0, 1),
            ("follow", 2, "choice\nstart 2 m2 follow\nwrote 1 3", 0, 0),
            (
                "replicate",
                2,
                "choice\nstart 2 m2 replicate\nwrote 1 3",
                0,
                1,
            ),
            ("replicate", 2, "start 2 m2 replicate 1:1", 1, 0),
            (
                "follow",
                2,
                "join 5 m1\nwrote 5 1\nstart 2 m2 follow 1:2",
                0,
                1,
            ),
            (
                "follow",
                2,
                "join 5 m1\nstart 2 m2 follow 1:2\nwrote 5 1",
                0,
                1,
            ),
            (
                "follow",
                2,
                "join 5 m1\nstart 2 m1 follow 1:2\nwrote 5 1",
                0,
                0,
            ),
            ("replicate", 99, "start 2 m2 replicate 1:1", 1, 1),
        ] {
            let writes = String::from_iter((1..=writes).map(|it| format!("wrote 1 {it}\n")));
            let log = format!("start 1 m1 {mode}\n{writes}{rest}");
            let violations = History::default().check(&log, failovers)?;
            assert_eq!(violations.len(), expected, "{log}\n{violations:?}");
        }
        Ok(())
    }
}
