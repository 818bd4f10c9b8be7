//! Processes that write to a volume although they belong to none of its units.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::VolumeName;
use crate::text::names;

/// A process that has a file of a volume open for writing, outside of the volume's units.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct OtherWriter {
    /// Its process ID.
    pub pid: i32,
    /// The name of its program, without control characters.
    pub program: String,
    /// The service or scope in which it runs, without control characters.
    pub service: String,
    /// Whether it can only append to its files, as to a log.
    pub only_appends: bool,
}

/// How a volume is stored when a planned operation closes it. This decides which writers must end.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Closing {
    /// It is a plain directory, which stays on the machine under another name.
    Directory,
    /// It is in an image, or is copied into one. Later writes would be lost.
    Image,
}

impl OtherWriter {
    /// Whether the process may keep running. Appending cannot damage the copy of a file, and what the
    /// process appends afterwards is kept in the directory that is set aside.
    pub fn may_keep_running(&self, closing: Closing) -> bool {
        self.only_appends && closing == Closing::Directory
    }
}

impl Closing {
    /// Names the writers that must end, and why; none if there are none.
    pub fn describe_ended(self, volume: &VolumeName, writers: &[OtherWriter]) -> Option<String> {
        let ended = list(
            writers
                .iter()
                .filter(|writer| !writer.may_keep_running(self)),
        )?;
        Some(format!("closing {volume} ends its other writers: {ended}"))
    }

    /// Names the writers that keep running, and what becomes of their writes; none if there are none.
    pub fn describe_surviving(
        self,
        volume: &VolumeName,
        writers: &[OtherWriter],
    ) -> Option<String> {
        let surviving = list(
            writers
                .iter()
                .filter(|writer| writer.may_keep_running(self)),
        )?;
        Some(format!(
            "{volume} has other writers, whose further output goes to the directory that is set aside: {surviving}"
        ))
    }
}

/// Names each program of a service once, with its first process: `nginx (process 412 of web.service)`.
fn list<'a>(writers: impl Iterator<Item = &'a OtherWriter>) -> Option<String> {
    let mut first = BTreeMap::new();
    for writer in writers {
        let pid = first
            .entry((&writer.program, &writer.service))
            .or_insert(writer.pid);
        *pid = writer.pid.min(*pid);
    }
    let texts = Vec::from_iter(
        first
            .iter()
            .map(|((program, service), pid)| format!("{program} (process {pid} of {service})")),
    );
    (!texts.is_empty()).then(|| names(&Vec::from_iter(texts.iter().map(String::as_str))))
}
