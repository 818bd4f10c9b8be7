//! The names by which people know machines.

use std::collections::HashMap;

use api_types::v2::MachineSummary;
use model::escape;

/// Length of an ID in the messages of the cluster.
const SHORT_ID_LENGTH: usize = 8;

/// The host names of machines by their IDs. A name that several machines have is left out.
#[derive(Debug, Default)]
pub struct MachineNames(HashMap<String, String>);

impl MachineNames {
    /// The names of `machines`.
    pub fn new(machines: &[MachineSummary]) -> Self {
        let mut counts: HashMap<&str, usize> = HashMap::new();
        for machine in machines {
            *counts.entry(&machine.hostname).or_default() += 1;
        }
        let is_named = |machine: &&MachineSummary| {
            !machine.hostname.is_empty() && counts.get(machine.hostname.as_str()) == Some(&1)
        };
        let names = machines.iter().filter(is_named).map(|machine| {
            let name = escape::cell(&machine.hostname).into_owned();
            (machine.machine_id.clone(), name)
        });
        MachineNames(names.collect())
    }

    /// The name of the machine with this ID.
    pub fn get(&self, id: &str) -> Option<&str> {
        self.0.get(id).map(String::as_str)
    }

    /// Replaces the ID in each `machine 1f8dd964` of a text with the name.
    ///
    /// The cluster writes IDs into its reasons, because programs read them, and they outlast a name.
    /// Stored events and states may have a reason only as such a text.
    pub fn in_text(&self, text: &str) -> String {
        let mut named = String::with_capacity(text.len());
        for (index, part) in text.split_inclusive("machine ").enumerate() {
            let end = part.find(|it: char| !it.is_ascii_alphanumeric());
            let (word, rest) = part.split_at(end.unwrap_or(part.len()));
            // `1f8dd964...` is what the caller has chosen to show
            let is_id = index > 0 && !rest.starts_with("...");
            let name = is_id.then(|| self.find(word)).flatten();
            named.extend([name.unwrap_or(word), rest]);
        }
        named
    }

    /// The name of the only machine with this complete or short ID.
    fn find(&self, id: &str) -> Option<&str> {
        if id.len() != SHORT_ID_LENGTH {
            return self.get(id);
        }
        let mut matching = self.0.iter().filter(|(known, _)| known.starts_with(id));
        match (matching.next(), matching.next()) {
            (Some((_, name)), None) => Some(name),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_after_the_word_machine_become_names() {
        let machines = [
            ("aaaaaaaa0001", "n1"),
            ("bbbbbbbb0001", "twin"),
            ("cccccccc0001", "twin"),
            ("dddddddd0001", "n4"),
            ("dddddddd0002", "n5"),
        ];
        let names = MachineNames::new(&machines.map(|(id, name)| MachineSummary {
            machine_id: id.to_owned(),
            hostname: name.to_owned(),
            ..MachineSummary::default()
        }));
        assert_eq!(
            names.in_text("on machine aaaaaaaa: machine dddddddd0002 has é; machine "),
            "on machine n1: machine n5 has é; machine "
        );
        for unchanged in [
            "aaaaaaaa has MachineID=aaaaaaaa",
            "machine bbbbbbbb, machine dddddddd, machine aaaa, machine aaaaaaaa.../10.0.0.1",
        ] {
            assert_eq!(names.in_text(unchanged), unchanged);
        }
    }
}
