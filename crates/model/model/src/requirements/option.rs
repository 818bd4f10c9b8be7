//! What the [table](super::options) says about one option.

/// An option of `[X-Fleet]`.
#[derive(Debug)]
pub struct FleetOption {
    /// Its name in a unit file.
    pub name: &'static str,
    /// What it means.
    pub help: &'static str,
    /// Its rules in the manual, as a link from `unit-options.md`.
    pub link: &'static str,
    /// What it accepts.
    pub syntax: Syntax,
    /// The value of a unit that has none. Empty if there is none, or if it depends on the unit.
    pub default: &'static str,
    pub(super) properties: &'static [Property],
}

/// The values of a type.
#[derive(Debug)]
pub struct Syntax {
    /// Describes them after the word "expected".
    pub expected: &'static str,
    /// Valid values, for the help and for generated tests.
    pub examples: &'static [&'static str],
    /// Whether a text is one of them.
    pub accepts: fn(&str) -> bool,
}

/// What sets an option apart from the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Property {
    /// A change restarts the unit. Only the scheduler, a rollout or the agent reads other options.
    Restarts,
    /// A change restarts the unit, or reloads it with `UpdateMode=reload`.
    Reloads,
    /// It says where the unit runs, or how many copies of it.
    Places,
    /// It chooses a machine without regard to the name of the unit or to other units.
    Selects,
    /// Its values are names or patterns of units.
    NamesUnits,
    /// A line in quotes is a list, as in fleet 1.0.
    Quoted,
    /// An empty value restores the default.
    Resets,
    /// Values without specifiers are checked in a template. Other options are checked in its instances.
    CheckedEarly,
    /// Specifiers are not expanded, and all values are checked in a template.
    Literal,
    /// fleetctl writes it.
    Generated,
}

impl FleetOption {
    /// Whether the option has a property.
    pub fn is(&self, property: Property) -> bool {
        self.properties.contains(&property)
    }

    /// What a change does to a running unit, for people; empty if the unit keeps running.
    pub fn effect_of_change(&self) -> &'static str {
        match (self.is(Property::Restarts), self.is(Property::Reloads)) {
            (true, _) => "restarts",
            (_, true) => "restarts or reloads",
            _ => "",
        }
    }
}

/// An option whose values are parsed to `T`.
pub(super) struct Typed<T> {
    pub(super) option: FleetOption,
    pub(super) parse: fn(&str) -> Option<T>,
}
