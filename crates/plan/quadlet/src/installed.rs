//! The unit file that a machine writes for a Quadlet: the generator's service, and the stored text in
//! comments. After a restart, fleetd knows from that one file which version the unit has.

/// Begins the comments. The version of podman follows.
const HEADER: &str = "\n# fleetd has generated this service from the lines below, with podman ";

const PREFIX: &str = "#|";

/// What the unit file of a Quadlet was made from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Installed {
    /// The stored text of the unit.
    pub source: String,
    /// The whole version of podman.
    pub podman: String,
}

impl Installed {
    /// Reads a unit file. `None` if it is not that of a Quadlet.
    pub fn parse(text: &str) -> Option<Installed> {
        let (_, comments) = text.rsplit_once(HEADER)?;
        let (podman, source) = comments.split_once('\n')?;
        let lines = source.split_inclusive('\n');
        Some(Installed {
            source: lines.filter_map(|it| it.strip_prefix(PREFIX)).collect(),
            podman: podman.to_owned(),
        })
    }

    /// The unit file with a generated service.
    pub fn to_text(&self, service: &str) -> String {
        let mut text = format!("{service}{HEADER}{}\n", self.podman);
        let lines = self.source.split_inclusive('\n');
        text.extend(lines.flat_map(|line| [PREFIX, line]));
        text
    }
}
