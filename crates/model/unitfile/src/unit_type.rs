//! The types of units.

use std::fmt;

/// The type of a unit.
///
/// fleet 1.0 also accepts `busname`, `scope` and `snapshot`. systemd does not load these from unit
/// files, so that such a unit would never start.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum UnitType {
    /// A mount point that is mounted on first access.
    Automount,
    /// A device.
    Device,
    /// A mount point.
    Mount,
    /// A path that starts a unit when it changes.
    Path,
    /// A service.
    Service,
    /// A group of processes that share resource limits.
    Slice,
    /// A socket or FIFO that starts a service.
    Socket,
    /// A swap device or file.
    Swap,
    /// A group of units.
    Target,
    /// A timer that starts a unit.
    Timer,
}

impl UnitType {
    /// All types, ordered by name.
    pub const ALL: [UnitType; 10] = [
        UnitType::Automount,
        UnitType::Device,
        UnitType::Mount,
        UnitType::Path,
        UnitType::Service,
        UnitType::Slice,
        UnitType::Socket,
        UnitType::Swap,
        UnitType::Target,
        UnitType::Timer,
    ];

    /// The type that a suffix names; case-sensitive.
    pub fn from_suffix(suffix: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|unit_type| unit_type.as_str() == suffix)
    }

    /// The suffix, without the dot.
    pub fn as_str(self) -> &'static str {
        match self {
            UnitType::Automount => "automount",
            UnitType::Device => "device",
            UnitType::Mount => "mount",
            UnitType::Path => "path",
            UnitType::Service => "service",
            UnitType::Slice => "slice",
            UnitType::Socket => "socket",
            UnitType::Swap => "swap",
            UnitType::Target => "target",
            UnitType::Timer => "timer",
        }
    }

    /// Whether units of this type can be templates.
    pub fn has_templates(self) -> bool {
        matches!(
            self,
            UnitType::Path
                | UnitType::Service
                | UnitType::Socket
                | UnitType::Target
                | UnitType::Timer
        )
    }
}

impl fmt::Display for UnitType {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(self.as_str())
    }
}
