//! Guesses which resources a unit refers to, from the words in its options and credentials.
//!
//! For example, `Environment=URL=http://localhost:8080` mentions port 8080. A mention is never a
//! claim: it counts as `Usage::Names`, or as `Usage::MayWrite` for a path that may hold data.

use unitfile::{UnitFile, UnitName, UnitOption};

use super::footprint::{Footprint, Usage};
use super::resource::{Resource, is_below};

/// The prefixes of the options that are not searched. They only describe, order, test or hide.
const INERT: &str = "After Annotation Assert AvoidUnits Before Condition Description Documentation \
    Inaccessible Quadlet RequiresMountsFor SyslogIdentifier X-";

/// The beginnings of the options whose values a program gets.
const FOR_PROGRAM: &str = "AddHost Entrypoint Environment Exec Health PodmanArgs WorkingDirectory";

/// The sections whose paths and ports are those of the machine, and not of a container.
const ON_MACHINE: [&str; 7] = [
    "Install", "Path", "Service", "Socket", "Timer", "Unit", "X-Fleet",
];

/// Where programs keep data.
const DATA: &str = "/data /dev /home /media /mnt /opt /root /run /srv /tmp /var";

/// The variables that list where programs and libraries are found. Those places are only read.
const SEARCH_PATHS: &str =
    "CLASSPATH GEM_PATH LD_LIBRARY_PATH MANPATH NODE_PATH PATH PERL5LIB PYTHONPATH RUBYLIB";

/// The program whose arguments are being read.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Program {
    Systemctl,
    /// podman or Docker.
    Engine,
    Other,
}

impl Program {
    /// The program that gets the words after `word`.
    fn after(self, word: &str) -> Program {
        if word.ends_with("systemctl") {
            Program::Systemctl
        } else if is_engine(word) {
            Program::Engine
        } else if self == Program::Engine && (word == "run" || word.contains("--")) {
            // The words after `run`, or after a name with a namespace, are for the container. In
            // `podman exec staging--db psql shop`, `shop` is not one of podman's names.
            Program::Other
        } else {
            self
        }
    }
}

impl Footprint {
    pub(super) fn add_mentions(&mut self, file: &UnitFile) {
        for UnitOption {
            section,
            name,
            value,
        } in file.read_options()
        {
            let is_among =
                |options: &str| options.split(' ').any(|option| name.starts_with(option));
            if is_among(INERT) || (section == "X-Fleet" && name == "Conflicts") {
                continue;
            }
            let is_for_program = is_among(FOR_PROGRAM) && name != "EnvironmentFile";
            if is_for_program {
                self.add_peers(value);
            }
            if ON_MACHINE.contains(&section.as_str()) {
                self.add_units(value);
                // the program itself is only read
                let (program, rest) = if name.starts_with("Exec") {
                    value.split_once(' ').unwrap_or((value, ""))
                } else {
                    ("", value.as_str())
                };
                let may_write = false;
                self.add_places(program, may_write);
                // a container has paths of its own, and its mounts are known
                if !words(value).any(is_engine) {
                    self.add_places(rest, is_for_program);
                }
            }
        }
    }

    /// Adds the addresses in a text, and each word as a name in the unit's networks.
    pub(super) fn add_peers(&mut self, text: &str) {
        for word in words(text) {
            // `words` splits at colons, so `postgres://app@db/shop` arrives as `//app@db/shop`
            let host = word
                .trim_start_matches("//")
                .rsplit('@')
                .next()
                .unwrap_or(word);
            let host = host
                .split('/')
                .next()
                .unwrap_or(host)
                .trim_end_matches(".dns.podman");
            self.add(Usage::Names, host.parse().map(Resource::Address));
            let hosts = self
                .networks
                .clone()
                .into_iter()
                .map(|network| Resource::Host {
                    network,
                    name: host.to_owned(),
                });
            self.add(Usage::Names, hosts);
        }
    }

    /// Adds the paths in a text, and the ports on loopback.
    pub(super) fn add_places(&mut self, text: &str, may_write: bool) {
        let mut previous = "";
        let parts = text.split_whitespace();
        let with_access = parts.flat_map(|part| {
            let may_write = may_write && !is_search_path(part);
            words(part).map(move |word| (word, may_write))
        });
        for (word, may_write) in with_access {
            if previous.ends_with("localhost") || previous.ends_with("127.0.0.1") {
                let is_udp = false;
                self.add(
                    Usage::Names,
                    word.split('/')
                        .next()
                        .and_then(|port| Resource::port(port, is_udp)),
                );
            }
            previous = word;
            let path = Resource::path(word);
            let is_data = matches!(&path, Some(Resource::Path(path)) if is_below(path, DATA));
            self.add(
                if may_write && is_data {
                    Usage::MayWrite
                } else {
                    Usage::Names
                },
                path,
            );
        }
    }

    /// Adds the units in a text, and what it asks `systemctl` or `podman` to act on.
    fn add_units(&mut self, text: &str) {
        for command in text.split([';', '&', '|']) {
            let mut program = Program::Other;
            for word in
                words(command).filter(|word| !word.starts_with('*') && !word.starts_with("--"))
            {
                self.add_unit_name(word);
                match program {
                    // `systemctl restart db` means `db.service`
                    Program::Systemctl => self.add_unit_name(&format!("{word}.service")),
                    Program::Engine => {
                        let kinds = [Resource::Container, Resource::Pod, Resource::Volume];
                        self.add(Usage::Names, kinds.map(|kind| kind(word.to_owned())));
                    }
                    Program::Other => {}
                }
                program = program.after(word);
            }
        }
    }

    /// Adds a word with a dot as the name of a unit, and the template if it is an instance.
    fn add_unit_name(&mut self, name: &str) {
        if !name.contains('.') {
            return;
        }
        self.add(Usage::Names, [Resource::Unit(name.to_owned())]);
        if let Some(template) = UnitName::parse(name).ok().and_then(|unit| unit.template()) {
            self.add(Usage::Names, [Resource::Unit(template.to_string())]);
        }
    }
}

fn is_engine(word: &str) -> bool {
    word.ends_with("podman") || word.ends_with("docker")
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && !"%*-./@_".contains(c))
        .filter(|word| !word.is_empty())
}

/// Whether a text is an assignment such as `PATH=/usr/bin:/opt/bin`.
fn is_search_path(text: &str) -> bool {
    let assignment = text.trim_start_matches(['"', '\'']).split_once('=');
    assignment.is_some_and(|(name, _)| SEARCH_PATHS.split(' ').any(|known| known == name))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn a_search_path_is_only_read() {
        let mut footprint = Footprint::default();
        let may_write = true;
        footprint.add_places("\"PATH=/usr/bin:/opt/bin\" DB_PATH=/opt/db", may_write);
        let usage = |path| footprint.resources[&Resource::path(path).unwrap()];
        assert!(usage("/opt/bin") == Usage::Names);
        assert!(usage("/opt/db") == Usage::MayWrite);
    }
}
