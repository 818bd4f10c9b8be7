//! The options that fleetctl adds to the source of a Quadlet.
//!
//! They say in the cluster's terms what podman's generator will make of the source, so that no other
//! part of the cluster needs to know Quadlets. In each section they follow the author's options and a
//! mark.
//!
//! The mark is a line such as `X-Quadlet=web.container`, or `Quadlet=web.container` in `[X-Fleet]`.
//! It lets [`as_source`] tell the added options from the author's.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use model::requirements::{QUADLET, SECTION};
use unitfile::{UnitFile, UnitOption};

use crate::QuadletName;

/// The mark in sections other than `[X-Fleet]`. systemd ignores options that begin with `X-`.
pub(crate) const MARK: &str = "X-Quadlet";

/// Options to add to a source.
#[derive(Debug, Clone, Default)]
pub struct Implied(BTreeMap<&'static str, Vec<(&'static str, String)>>);

impl Implied {
    /// Adds an option, unless it was added with this value before.
    pub fn add(
        &mut self,
        section: &'static str,
        name: &'static str,
        value: impl std::fmt::Display,
    ) {
        let (options, option) = (
            self.0.entry(section).or_default(),
            (name, value.to_string()),
        );
        if !options.contains(&option) {
            options.push(option);
        }
    }

    /// Adds an option of `[X-Fleet]`.
    pub fn add_fleet(&mut self, name: &'static str, value: impl std::fmt::Display) {
        self.add(SECTION, name, value);
    }

    /// Whether an option of `[X-Fleet]` was added.
    pub fn has_fleet(&self, name: &str) -> bool {
        let mut options = self.0.get(SECTION).into_iter().flatten();
        options.any(|(known, _)| *known == name)
    }

    /// The options of `[X-Fleet]` as a drop-in for a plain service; none if there are none.
    pub fn to_drop_in(&self) -> Option<String> {
        let lines = self
            .0
            .get(SECTION)?
            .iter()
            .map(|(name, value)| format!("{name}={value}\n"));
        Some(format!("[{SECTION}]\n{}", String::from_iter(lines)))
    }

    /// The lines to append to the source with this name.
    pub fn to_text(&self, source: &QuadletName) -> String {
        let mut sections = self.0.clone();
        sections.entry(SECTION).or_default();
        // an empty line ends a continuation at the end of the source
        let mut text = "\n\n".to_owned();
        for (section, options) in sections {
            let mark = if section == SECTION { QUADLET } else { MARK };
            // writing to a string cannot fail
            let _ = writeln!(text, "[{section}]\n{mark}={source}");
            for (name, value) in options {
                let _ = writeln!(text, "{name}={value}");
            }
        }
        text
    }
}

/// Whether the author of a stored Quadlet has written an `[Install]` section.
pub fn has_own_install(file: &UnitFile) -> bool {
    file.section("Install")
        .next()
        .is_some_and(|it| it.name != MARK)
}

/// The text of a stored Quadlet as its author wrote it, with the implied options as comments. `None`
/// if the unit is no Quadlet.
pub fn as_source(file: &UnitFile) -> Option<String> {
    let name = QuadletName::of(file)?;
    let (mut written, mut implied) = (Vec::new(), Vec::new());
    let mut marked = BTreeSet::new();
    for option in file.options() {
        if option.name == MARK || (option.section == SECTION && option.name == QUADLET) {
            marked.insert(&option.section);
        } else if marked.contains(&option.section) {
            implied.push(option);
        } else {
            written.push(option.clone());
        }
    }
    let source = UnitFile::from_options(written).ok()?;
    let section = name.kind.section();
    let mut text = format!("# {name}\n");
    if !source.has_section(section) {
        let _ = writeln!(text, "[{section}]");
    }
    text += &source.to_string();
    if !implied.is_empty() {
        text += "\n# Added by fleetctl:\n";
    }
    for UnitOption {
        section,
        name,
        value,
    } in implied
    {
        let _ = writeln!(text, "#   [{section}] {name}={value}");
    }
    Some(text)
}
