//! The paths beside a `.kube` that its manifests mount.

use std::collections::BTreeSet;

use model::quadlet::normalize;
use saphyr_parser::{Event, Parser};

use crate::{Quadlet, QuadletKind};

impl Quadlet {
    /// Returns the relative `hostPath` volumes of a `.kube` as paths below its directory. podman looks
    /// for them in its working directory. `read` returns a file beside the Quadlet.
    pub fn host_paths(&self, read: impl Fn(&str) -> Option<Vec<u8>>) -> Vec<String> {
        let manifests = self.words("Yaml").into_iter();
        let manifests = manifests.filter(|it| self.kind() == QuadletKind::Kube && is_relative(it));
        let mut paths = BTreeSet::new();
        for manifest in manifests {
            let directory = match self.value("SetWorkingDirectory") {
                Some("yaml") => manifest
                    .rsplit_once('/')
                    .map_or(".", |(directory, _)| directory),
                Some("unit") => ".",
                _ => continue,
            };
            let text = read(&normalize(&manifest)).unwrap_or_default();
            let found = host_paths_in(&String::from_utf8_lossy(&text));
            let relative = found.iter().filter(|it| is_relative(it));
            paths.extend(relative.map(|path| normalize(&format!("{directory}/{path}"))));
        }
        paths.into_iter().collect()
    }
}

fn is_relative(path: &str) -> bool {
    !path.is_empty() && !path.starts_with('/')
}

/// Returns the `path` of each `hostPath` in a manifest. Stops silently at malformed YAML, which
/// podman reports.
fn host_paths_in(manifest: &str) -> Vec<String> {
    let events = Parser::new_from_str(manifest).map_while(|event| Some(event.ok()?.0));
    let mut events = events.peekable();
    let mut paths = Vec::new();
    while events.any(|event| matches!(event, Event::Scalar(key, ..) if key == "hostPath")) {
        if events
            .next_if(|it| matches!(it, Event::MappingStart(..)))
            .is_none()
        {
            continue;
        }
        while let Some(Event::Scalar(key, ..)) = events.next()
            && let Some(Event::Scalar(value, ..)) = events.next()
        {
            paths.extend((key == "path").then(|| value.into_owned()));
        }
    }
    paths
}
