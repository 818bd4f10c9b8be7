//! The names of actions in records and in the API.

use super::{Action, CredentialAction};
use crate::enum_names::names;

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
