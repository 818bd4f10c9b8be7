//! Merges the journals of several machines by time.

use std::collections::BTreeMap;

use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, FuturesUnordered};
use futures_util::{FutureExt, StreamExt};
use model::MachineId;

use super::item::{Entry, Item, error_line, idle_line, with_machine};

/// The journal of one machine.
pub(crate) struct Source {
    /// The machine to name in each line; `None` if the client knows it.
    pub(crate) machine: Option<MachineId>,
    /// What the journal has.
    pub(crate) items: BoxStream<'static, Item>,
}

/// The entries of all sources as lines, the oldest one first.
///
/// An entry is returned when every other source has either a newer one or currently none. Each
/// source is read no further than its next entry.
pub(crate) struct Merge {
    /// The sources whose next item has not arrived yet.
    waiting: FuturesUnordered<BoxFuture<'static, Arrival>>,
    /// How many of them may have an older entry than all others.
    busy: usize,
    /// The next entry of all other sources, by time and machine. A machine has one source.
    next_entries: BTreeMap<(u64, Option<MachineId>), (Entry, Source)>,
    /// Whether the client knows that there are currently no entries.
    is_idle: bool,
}

/// The next item of a source.
struct Arrival {
    item: Option<Item>,
    source: Source,
    /// Whether the source counted as busy.
    was_busy: bool,
}

impl Merge {
    pub(crate) fn new(sources: Vec<Source>) -> Self {
        let mut merge = Merge {
            waiting: FuturesUnordered::new(),
            busy: 0,
            next_entries: BTreeMap::new(),
            is_idle: false,
        };
        for source in sources {
            merge.read(source, true);
        }
        merge
    }

    /// Waits for the next line, with its line break. Returns `None` at the end. Cancel safe.
    pub(crate) async fn next_line(&mut self) -> Option<Vec<u8>> {
        loop {
            if self.busy == 0 {
                if let Some((_, (entry, source))) = self.next_entries.pop_first() {
                    self.is_idle = false;
                    return Some(self.take_entry(&entry, source));
                }
                if !std::mem::replace(&mut self.is_idle, true) {
                    return Some(idle_line());
                }
            }
            let arrival = self.waiting.next().await?;
            if let Some(line) = self.process(arrival) {
                return Some(line);
            }
        }
    }

    /// Begins to read the next item of a source. With `is_busy`, all entries wait for that item,
    /// which may be older. They do not wait for an idle source, which may stay silent for a long
    /// time.
    fn read(&mut self, mut source: Source, is_busy: bool) {
        self.busy += usize::from(is_busy);
        let arrival = async move {
            let item = source.items.next().await;
            Arrival {
                item,
                source,
                was_busy: is_busy,
            }
        };
        self.waiting.push(arrival.boxed());
    }

    /// Formats an entry, and reads on in its journal.
    fn take_entry(&mut self, entry: &Entry, source: Source) -> Vec<u8> {
        let line = match &source.machine {
            Some(machine) => with_machine(machine, &entry.json),
            None => entry.json.to_vec(),
        };
        self.read(source, true);
        line
    }

    /// Returns a line only for an error. Entries have to wait for older ones.
    fn process(&mut self, arrival: Arrival) -> Option<Vec<u8>> {
        let Arrival {
            item,
            source,
            was_busy,
        } = arrival;
        self.busy -= usize::from(was_busy);
        match item? {
            Item::Entry(entry) => {
                let key = (entry.time, source.machine.clone());
                self.next_entries.insert(key, (entry, source));
                None
            }
            Item::Idle => {
                self.read(source, false);
                None
            }
            Item::Error(error) => {
                let line = error_line(source.machine.as_ref(), error);
                self.read(source, false);
                Some(line)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use futures_util::stream;
    use tokio::sync::mpsc;

    use super::*;

    fn entry(time: u64) -> Item {
        let json = format!("{{\"__REALTIME_TIMESTAMP\":\"{time}\"}}\n");
        Item::parse(json.into_bytes().into())
    }

    fn source(machine: &str, items: BoxStream<'static, Item>) -> Source {
        let machine = Some(MachineId::parse(machine).unwrap());
        Source { machine, items }
    }

    /// The next line as `MACHINE TIME`, `MACHINE ERROR` or `idle`.
    async fn next(merge: &mut Merge) -> String {
        let Some(line) = merge.next_line().await else {
            return "end".to_owned();
        };
        let line: api_types::v2::JournalLine = serde_json::from_slice(&line).unwrap();
        if line.idle {
            return "idle".to_owned();
        }
        format!("{} {}{}", line.machine_id, line.time, line.error)
    }

    #[tokio::test]
    async fn past_entries_are_ordered_by_time() {
        let fixed = |items: Vec<Item>| stream::iter(items).boxed();
        let off = Item::Error("not online".to_owned());
        let mut merge = Merge::new(vec![
            source("m1", fixed(vec![entry(1), entry(4), entry(4)])),
            source("m2", fixed(vec![entry(2), entry(3), entry(5)])),
            source("m3", fixed(vec![off])),
        ]);
        let mut lines = Vec::new();
        while lines.last().is_none_or(|line| line != "end") {
            lines.push(next(&mut merge).await);
        }
        let expected = [
            "m3 not online",
            "m1 1",
            "m2 2",
            "m2 3",
            "m1 4",
            "m1 4",
            "m2 5",
            "idle",
            "end",
        ];
        assert_eq!(lines, expected);
    }

    #[tokio::test]
    async fn an_idle_journal_does_not_delay_the_others() {
        let channel = || {
            let (sender, mut receiver) = mpsc::unbounded_channel();
            (
                sender,
                stream::poll_fn(move |cx| receiver.poll_recv(cx)).boxed(),
            )
        };
        let ((first, first_items), (second, second_items)) = (channel(), channel());
        let mut merge = Merge::new(vec![source("m1", first_items), source("m2", second_items)]);
        first.send(entry(5)).unwrap();
        // the second journal may have an older entry
        assert!(merge.next_line().now_or_never().is_none());
        second.send(entry(3)).unwrap();
        assert_eq!(next(&mut merge).await, "m2 3");
        assert!(merge.next_line().now_or_never().is_none());
        second.send(Item::Idle).unwrap();
        assert_eq!(next(&mut merge).await, "m1 5");
        first.send(Item::Idle).unwrap();
        assert_eq!(next(&mut merge).await, "idle");
        first.send(entry(7)).unwrap();
        assert_eq!(next(&mut merge).await, "m1 7");
    }
}
