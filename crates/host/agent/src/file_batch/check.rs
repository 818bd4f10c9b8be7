//! Makes sure before a start that the files of a unit are still there. An administrator may have
//! deleted or changed them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use agent_plan::{FileChange, Version};
use model::content::Digest;

use super::results::Results;
use crate::blocking::run_blocking;
use crate::unit_files::UnitFiles;

pub(super) async fn check_files(
    files: &UnitFiles,
    versions: &[Arc<Version>],
    results: &mut Results,
) {
    let manifests = versions
        .iter()
        .filter_map(|version| version.spec.requirements.files);
    let mut is_intact = BTreeMap::new();
    for manifest in manifests.collect::<BTreeSet<Digest>>() {
        let tree = files.trees.tree(manifest);
        let verified = run_blocking(move || tree.verify()).await;
        is_intact.insert(manifest, verified.unwrap_or(false));
    }
    for spec in versions.iter().map(|version| &version.spec) {
        let is_complete = files.path(&spec.names.record).exists()
            && !files.trees.is_lacking(spec)
            && spec
                .requirements
                .files
                .is_none_or(|manifest| is_intact[&manifest]);
        let change = if is_complete {
            FileChange::Unchanged
        } else {
            FileChange::Uncertain
        };
        results.set_change(&spec.names.record, change);
    }
}
