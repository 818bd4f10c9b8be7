//! Adds the prefix of a namespace to the units, containers and volumes in a command line. In
//! `staging`, `systemctl reload web` becomes `systemctl reload staging--web` if it has that unit.

use super::{Scope, map_words};

/// What the next words of a command line are.
#[derive(Clone, Copy)]
enum Expected {
    Other,
    /// The verb of `systemctl`.
    UnitVerb,
    Units,
    /// The verb of `podman`.
    PodmanVerb,
    /// Only the first name counts: the rest is a command for the container.
    Container,
}

impl Scope {
    /// Translates `systemctl reload web` and `podman exec db pg_dump`, also within `sh -c`.
    pub(super) fn command(&self, line: &str) -> String {
        let mut expected = Expected::Other;
        map_words(line, |word| {
            let name = word.trim_end_matches([';', ')']);
            let program = name.rsplit(['/', '(']).next().unwrap_or_default();
            let is_podman_name =
                || self.podman.containers.contains(name) || self.podman.volumes.contains(name);
            let mut translated = name.to_owned();
            expected = match (program.trim_start_matches(['-', '+', '!', ':']), expected) {
                ("systemctl", _) => Expected::UnitVerb,
                ("podman", _) => Expected::PodmanVerb,
                ("&&" | "||" | "|", _) => Expected::Other,
                _ if name.starts_with('-') => expected,
                (_, Expected::UnitVerb) => Expected::Units,
                (_, Expected::PodmanVerb) => Expected::Container,
                (_, Expected::Units) => {
                    let is_own = self.is_unit_of_namespace(name)
                        || self.is_unit_of_namespace(&format!("{name}.service"));
                    translated = self.prefixed_if(is_own, name);
                    expected
                }
                (_, Expected::Container) if is_podman_name() => {
                    translated = self.prefixed_podman_name(name);
                    Expected::Other
                }
                _ => expected,
            };
            let ends_command = name.len() < word.len();
            if ends_command {
                expected = Expected::Other;
            }
            translated + &word[name.len()..]
        })
    }
}
