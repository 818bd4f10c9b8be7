//! The states of one unit, by machine.

use std::borrow::Borrow;
use std::ops::Index;
use std::{iter, slice, vec};

use crate::{MachineId, UnitState};

type Row = (MachineId, UnitState);

/// What the machines report about one unit, in the order of their IDs.
///
/// Most units have one state. A `BTreeMap` would reserve room for eleven, which is more than all other
/// records of the unit take.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct MachineStates(Vec<Row>);

impl MachineStates {
    /// The state that a machine reports.
    pub fn get<Id: Ord + ?Sized>(&self, machine: &Id) -> Option<&UnitState>
    where
        MachineId: Borrow<Id>,
    {
        let (_, state) = &self.0[self.position(machine).ok()?];
        Some(state)
    }

    /// Like [`get`](Self::get), but mutable.
    pub fn get_mut<Id: Ord + ?Sized>(&mut self, machine: &Id) -> Option<&mut UnitState>
    where
        MachineId: Borrow<Id>,
    {
        let position = self.position(machine).ok()?;
        let (_, state) = &mut self.0[position];
        Some(state)
    }

    /// Whether a machine reports a state.
    pub fn contains_key(&self, machine: &MachineId) -> bool {
        self.position(machine).is_ok()
    }

    /// The machines with their states.
    pub fn iter(&self) -> <&Self as IntoIterator>::IntoIter {
        self.into_iter()
    }

    /// The machines.
    pub fn keys(&self) -> impl Iterator<Item = &MachineId> + Clone {
        self.0.iter().map(|(machine, _)| machine)
    }

    /// The states.
    pub fn values(&self) -> impl Iterator<Item = &UnitState> + Clone {
        self.0.iter().map(|(_, state)| state)
    }

    /// The number of machines.
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Whether no machine reports a state.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Sets or removes the state of a machine.
    pub fn set(&mut self, machine: MachineId, state: Option<UnitState>) {
        match (self.position(&machine), state) {
            (Ok(position), Some(state)) => self.0[position] = (machine, state),
            (Ok(position), None) => drop(self.0.remove(position)),
            (Err(position), Some(state)) => {
                self.0.reserve_exact(1);
                self.0.insert(position, (machine, state));
            }
            (Err(_), None) => {}
        }
    }

    fn position<Id: Ord + ?Sized>(&self, machine: &Id) -> Result<usize, usize>
    where
        MachineId: Borrow<Id>,
    {
        self.0.binary_search_by(|(id, _)| id.borrow().cmp(machine))
    }
}

impl<Id: Ord + ?Sized> Index<&Id> for MachineStates
where
    MachineId: Borrow<Id>,
{
    type Output = UnitState;

    fn index(&self, machine: &Id) -> &UnitState {
        self.get(machine).expect("the machine reports no state")
    }
}

impl<'a> IntoIterator for &'a MachineStates {
    type Item = (&'a MachineId, &'a UnitState);
    type IntoIter = iter::Map<slice::Iter<'a, Row>, fn(&Row) -> (&MachineId, &UnitState)>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.iter().map(|(machine, state)| (machine, state))
    }
}

impl IntoIterator for MachineStates {
    type Item = Row;
    type IntoIter = vec::IntoIter<Row>;

    fn into_iter(self) -> Self::IntoIter {
        self.0.into_iter()
    }
}
