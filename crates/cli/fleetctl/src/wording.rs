//! Chooses the words of messages. The commands of fleet 1.0 keep its messages, which scripts may match;
//! all others say what has happened.

use std::sync::atomic::{AtomicBool, Ordering};

use client::ClientError;

use crate::format;

static KEEPS_FLEET_MESSAGES: AtomicBool = AtomicBool::new(true);

/// Records whether fleet 1.0 has the command that runs.
pub(crate) fn keep_fleet_messages(keep: bool) {
    KEEPS_FLEET_MESSAGES.store(keep, Ordering::Relaxed);
}

/// Whether fleet 1.0 has the command that runs.
pub(crate) fn keeps_fleet_messages() -> bool {
    KEEPS_FLEET_MESSAGES.load(Ordering::Relaxed)
}

/// A message for stderr, with the names of machines as far as they have been read.
pub(crate) fn message(text: &str) -> String {
    let text = format::message_with_names(text);
    if keeps_fleet_messages() {
        text
    } else {
        ClientError::remove_v1_format(&text)
    }
}
