//! What a machine has of the volume, and the true descent of that data.

use std::time::Duration;

use model::volume::{Lineage, OldDirectory, OldKind, State};
use volume_plan::{must_set_aside, superseded};

/// The content of a directory: the time of its last write; 0 if it is empty.
pub(crate) type Data = u64;

/// The content that each write has found, by its time.
#[derive(Clone, Default)]
pub(crate) struct Writes(Vec<Data>);

impl Writes {
    pub(crate) fn add(&mut self, time: Data, found: Data) {
        self.0.resize(time as usize, 0);
        self.0.push(found);
    }

    /// Whether `data` has all writes of `other`.
    pub(crate) fn includes(&self, mut data: Data, other: Data) -> bool {
        while data > other {
            data = self.0[data as usize];
        }
        data == other
    }
}

#[derive(Clone, Copy)]
pub(crate) struct Snapshot {
    /// Its number is the true time at which it was taken.
    pub(crate) state: State,
    pub(crate) data: Data,
    /// That time on the machine's clock.
    pub(crate) complete_until: Duration,
}

#[derive(Clone, Default)]
pub(crate) struct Disk {
    /// The plain directory, or `live`.
    pub(crate) directory: Option<Data>,
    pub(crate) image: Option<u64>,
    pub(crate) snapshot: Option<Snapshot>,
    pub(crate) incoming: Option<Data>,
    pub(crate) restored: Option<Data>,
    pub(crate) old: Vec<(OldDirectory, Data)>,
}

impl Disk {
    /// The states that an operator can continue with.
    pub(crate) fn states(&self) -> impl Iterator<Item = Data> {
        let old = self.old.iter().map(|it| it.1);
        old.chain(self.directory)
            .chain(self.snapshot.map(|it| it.data))
    }

    pub(crate) fn old_directories(&self) -> Vec<OldDirectory> {
        self.old.iter().map(|it| it.0.clone()).collect()
    }

    fn add_old(&mut self, data: Data, kind: OldKind, state: Option<State>, now: Duration) {
        let (path, since) = (format!("{data}-{}", self.old.len()), now.as_secs());
        self.old.push((
            OldDirectory {
                path,
                kind,
                since,
                state,
                written: None,
            },
            data,
        ));
    }

    pub(crate) fn remove_old(&mut self, removed: &[&OldDirectory]) {
        self.old.retain(|it| !removed.contains(&&it.0));
    }

    pub(crate) fn set_aside(
        &mut self,
        kind: OldKind,
        state: Option<State>,
        lineage: &Lineage,
        now: Duration,
    ) {
        let Some(data) = self.directory.take() else {
            return;
        };
        self.add_old(data, kind, state, now);
        if let Some(state) = state.filter(|_| kind == OldKind::Moved) {
            self.remove_old(&superseded(&self.old_directories(), &lineage.of(state)));
        }
    }

    pub(crate) fn keep_diverged(&mut self, successor: &Lineage, now: Duration) {
        if let Some(it) = self.snapshot
            && must_set_aside(it.state, successor, &self.old_directories())
        {
            self.add_old(it.data, OldKind::Replaced, Some(it.state), now);
        }
    }

    pub(crate) fn discard(&mut self, successor: &Lineage, now: Duration) {
        self.keep_diverged(successor, now);
        (self.incoming, self.snapshot, self.image) = (None, None, None);
    }
}
