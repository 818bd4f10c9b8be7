//! What a machine has of the volume, and the true descent of that data.

use std::time::Duration;

use model::volume::{Fidelity, Lineage, OldDirectory, OldKind, State};
use volume_plan::{must_set_aside, superseded};

/// The content of a directory: the time of its last write; 0 if it is empty.
pub(crate) type Data = u64;

/// The parent of each content, indexed by the time of its write. If the unit finds the content 5
/// and writes at time 8, the directory has the content 8, and entry 8 is 5.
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
    /// The data that the unit uses: a plain directory, or the subvolume `live` of the image.
    pub(crate) directory: Option<Data>,
    /// The size in bytes of the btrfs image of a replicated volume.
    pub(crate) image: Option<u64>,
    pub(crate) snapshot: Option<Snapshot>,
    /// The copy that a move without replication has pulled so far.
    pub(crate) incoming: Option<Data>,
    /// Data that waits to replace `directory`, such as a restored backup.
    pub(crate) restored: Option<Data>,
    /// The directories that were set aside, with their contents.
    pub(crate) old: Vec<(OldDirectory, Data)>,
}

impl Disk {
    /// The states that an operator can continue with.
    pub(crate) fn states(&self) -> impl Iterator<Item = Data> {
        let old = self.old.iter().map(|(_, data)| *data);
        old.chain(self.directory)
            .chain(self.snapshot.map(|snapshot| snapshot.data))
    }

    pub(crate) fn old_directories(&self) -> Vec<OldDirectory> {
        self.old.iter().map(|(old, _)| old.clone()).collect()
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
                damaged: false,
            },
            data,
        ));
    }

    pub(crate) fn remove_old(&mut self, removed: &[&OldDirectory]) {
        self.old.retain(|(old, _)| !removed.contains(&old));
    }

    /// Turns `directory` into an old directory. After a move, deletes the old directories that it
    /// supersedes.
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

    /// Saves the snapshot as an old directory if it may have writes that `successor` lacks.
    pub(crate) fn keep_diverged(&mut self, successor: &Lineage, now: Duration) {
        if let Some(snapshot) = self.snapshot
            && must_set_aside(
                snapshot.state,
                Fidelity::Exact,
                successor,
                &self.old_directories(),
            )
        {
            self.add_old(snapshot.data, OldKind::Replaced, Some(snapshot.state), now);
        }
    }

    pub(crate) fn discard(&mut self, successor: &Lineage, now: Duration) {
        self.keep_diverged(successor, now);
        (self.incoming, self.snapshot, self.image) = (None, None, None);
    }
}
