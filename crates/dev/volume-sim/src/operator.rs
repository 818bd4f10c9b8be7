//! `fleetctl volume adopt` and `restore`.

use model::volume::State;
use volume_plan::{Location, Source, choose_machine, find_states};

use crate::disk::Data;
use crate::world::World;

impl World {
    /// Carries out `volume adopt`, and checks that it does not pass over newer data. Returns false
    /// if no machine has data, or if the chosen machine cannot take the request.
    pub(crate) fn adopt(&mut self) -> bool {
        (0..3).for_each(|it| self.publish(it));
        self.tick();
        let Some(id) = choose_machine(&self.cluster, std::slice::from_ref(&self.name)) else {
            return false;
        };
        let (index, all) = (self.index_of(&id), find_states(&self.cluster, &self.name));
        let found = all.iter().find(|it| it.machine == id).unwrap();
        let data = self.data_at(index, &found.location);
        self.require(
            data.is_some() || !self.is_holder_down(),
            "adopt has chosen a holder that has lost its data",
        );
        let Some(data) = data.filter(|_| self.takes_requests(index)) else {
            return false;
        };
        let lineage = self.record().unwrap().lineage();
        let valid = all
            .iter()
            .filter(|it| it.state.is_some_and(|state| lineage.includes(state)));
        let mut others =
            valid.filter_map(|it| self.data_at(self.index_of(&it.machine), &it.location));
        let has_newer = others.any(|other| other != data && self.writes.includes(other, data))
            && found.state.is_none_or(|state| lineage.includes(state));
        self.log(index, format_args!("adopts {found:?}"));
        self.require(!has_newer, "adopt has passed over newer data");
        let machine = &self.machines[index];
        match found.location {
            Location::Directory => self.claim(index, Source::InPlace, machine.custody.state()),
            Location::Replica => self.claim(
                index,
                Source::Replica {
                    size: machine.disk.image.unwrap(),
                },
                found.state,
            ),
            Location::Old(_) => self.offer(index, data, found.state),
        }
        true
    }

    pub(crate) fn restore(&mut self, index: usize) {
        if self.takes_requests(index) {
            self.log(index, "restores the backup");
            self.offer(index, self.backup, None);
        }
    }

    fn takes_requests(&self, index: usize) -> bool {
        let machine = &self.machines[index];
        machine.is_online() && !machine.is_disk_full && machine.custody.claim.is_none()
    }

    fn data_at(&self, index: usize, location: &Location) -> Option<Data> {
        let disk = &self.machines[index].disk;
        match location {
            Location::Directory => disk.directory,
            Location::Replica => disk.snapshot.map(|it| it.data),
            Location::Old(old) => disk
                .old
                .iter()
                .find(|(directory, _)| directory == old)
                .map(|(_, data)| *data),
        }
    }

    /// Puts `data` on a machine as restored data, and lets the machine claim the volume with it.
    fn offer(&mut self, index: usize, data: Data, base: Option<State>) {
        let machine = &mut self.machines[index];
        machine.disk.restored = Some(data);
        let size = machine
            .custody
            .size
            .and(machine.disk.directory)
            .and(machine.disk.image);
        self.claim(
            index,
            size.map_or(Source::Restored, |size| Source::Subvolume { size }),
            base,
        );
    }

    fn claim(&mut self, index: usize, source: Source, base: Option<State>) {
        let machine = &mut self.machines[index];
        machine.custody =
            machine
                .custody
                .claiming(source, base, machine.seen.as_ref(), machine.time(self.now));
        machine.has_request = true;
    }

    /// Gives up all other data, when the record takes an operator's claim.
    pub(crate) fn continue_with(&mut self, index: usize, source: Source) {
        self.machines
            .iter_mut()
            .for_each(|it| it.is_given_up = true);
        let disk = &self.machines[index].disk;
        let data = match source {
            Source::InPlace => disk.directory,
            Source::Replica { .. } => disk.snapshot.map(|it| it.data),
            _ => disk.restored,
        };
        self.acknowledged = data.unwrap_or(self.acknowledged);
    }
}
