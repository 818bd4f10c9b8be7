//! The names of phases, actions and progress in records and in the API.

use std::fmt;
use std::str::FromStr;

use super::{Action, CredentialAction, Phase, Progress};

/// A text that is none of the expected names.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown name {0:?}")]
pub struct UnknownName(pub(crate) String);

macro_rules! names {
    ($type:ident: $($variant:ident $name:literal),+ $(,)?) => {
        impl $type {
            /// All values.
            pub const ALL: &[$type] = &[$(Self::$variant),+];

            /// The name in records and in the API.
            pub fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $name),+
                }
            }
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }

        impl FromStr for $type {
            type Err = UnknownName;

            fn from_str(text: &str) -> Result<Self, UnknownName> {
                match text {
                    $($name => Ok(Self::$variant),)+
                    _ => Err(UnknownName(text.to_owned())),
                }
            }
        }

        unitfile::serde_as_text!($type);
    };
}

pub(crate) use names;

names! { Phase:
    Preparing "preparing",
    Running "running",
    Paused "paused",
    Pruning "pruning",
    Succeeded "succeeded",
    Failed "failed",
    Replaced "replaced",
    Cancelled "cancelled",
}

names! { Action:
    Unchanged "unchanged",
    Add "add",
    Change "change",
    Reload "reload",
    Restart "restart",
    Run "run",
    Retry "retry",
    Start "start",
    Load "load",
    Adopt "adopt",
    Remove "remove",
    RemoveSurplus "remove-surplus",
    Keep "keep",
}

names! { CredentialAction:
    Unchanged "unchanged",
    Set "set",
    Delete "delete",
}

names! { Progress:
    Unchanged "unchanged",
    Waiting "waiting",
    InProgress "in-progress",
    Done "done",
    Failed "failed",
    Withdrawing "withdrawing",
    Withdrawn "withdrawn",
    Skipped "skipped",
    Removing "removing",
    Removed "removed",
}
