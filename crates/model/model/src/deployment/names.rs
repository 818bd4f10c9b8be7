//! The names of phases and actions in records and in the API.

use super::{Action, CredentialAction, Phase};
use crate::enum_names::names;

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
