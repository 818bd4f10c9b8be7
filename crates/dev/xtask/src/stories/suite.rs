//! Which command runs which story.

use std::collections::BTreeSet;
use std::fmt;

use anyhow::{Result, ensure};

/// The subjects whose short stories `cargo xtask test` runs: the two promises, the data, and one path
/// through each main feature. Their machines run the host's system, so that the command needs no other.
const MAIN_SUBJECTS: [&str; 15] = [
    "alarms",
    "compatibility",
    "conformance",
    "deployments",
    "exec",
    "fencing",
    "front",
    "lost_machines",
    "namespaces",
    "network",
    "power_fencing",
    "unit_lifecycle",
    "volume_backups",
    "volumes",
    "web_page",
];

/// The subjects with faults of the store or of leases, whose stories `--all` also runs on etcd.
const ETCD_SUBJECTS: [&str; 5] = [
    "leader_changes",
    "lost_records",
    "machine_failures",
    "restored_records",
    "store_outages",
];

/// The long stories that repeat what another story checks: on another platform, with another version
/// of a program, or with further seeds.
const NIGHTLY: &[&str] = &[
    // other kernels, distributions and network managers
    "::virtual_machine::",
    "provisioning::long::",
    "setup_over_ssh::long::",
    "::on_debian_12",
    "::with_ifupdown",
    "::with_network_manager",
    "twin::long::services_",
    "twin::long::containers_with_",
    "twin::long::systemd_resolved_",
    "::an_rpm_",
    // other versions of programs
    "::with_restic_0_18",
    "::caddy_2_11_",
    "etcd_rights::long::",
    "::the_released_programs_give_the_recorded_results",
    // further seeds and rounds
    "half_an_hour",
    "_fifty_rounds",
    "::many_units_with_",
    "::many_batches_",
    "_many_sequences",
    "::new_cases_give_",
];

/// The first command that runs a story. A later one of the first three includes the earlier ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Suite {
    /// `cargo xtask test`
    Main,
    /// `cargo xtask stories`
    Short,
    /// `cargo xtask test --all`
    Long,
    /// `cargo xtask test --nightly`
    Nightly,
}

/// A test in `integration/tests/stories`, by its path: `volumes::long::a_volume_changes_its_mode`.
#[derive(Clone)]
pub(crate) struct Story(String);

impl Story {
    pub(super) fn new(path: &str) -> Story {
        Story(path.to_owned())
    }

    pub(crate) fn suite(&self) -> Suite {
        let is_variant = self.is_in("on_etcd") && !ETCD_SUBJECTS.contains(&self.subject());
        if !self.is_in("long") && MAIN_SUBJECTS.contains(&self.subject()) {
            Suite::Main
        } else if !self.is_in("long") {
            Suite::Short
        } else if is_variant || self.matches(NIGHTLY) {
            Suite::Nightly
        } else {
            Suite::Long
        }
    }

    /// Whether a module in its path, or the test itself, has this name.
    pub(crate) fn is_in(&self, module: &str) -> bool {
        self.0.split("::").any(|name| name == module)
    }

    /// Whether its time limits hold only while no other story runs.
    pub(super) fn needs_idle_host(&self) -> bool {
        self.is_in("alone") || self.is_in("virtual_machine")
    }

    pub(super) fn matches(&self, filters: &[impl AsRef<str>]) -> bool {
        filters.iter().any(|it| self.0.contains(it.as_ref()))
    }

    /// The first module of its path.
    fn subject(&self) -> &str {
        self.0.split("::").next().unwrap_or_default()
    }
}

impl fmt::Display for Story {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Checks that the tables name only stories that exist, and that each subject has a short story.
pub(super) fn check(stories: &[Story]) -> Result<()> {
    let subjects = MAIN_SUBJECTS.iter().chain(&ETCD_SUBJECTS);
    let subjects = Vec::from_iter(subjects.map(|subject| format!("{subject}::")));
    ensure_each_matches(stories, &subjects)
        .and_then(|()| ensure_each_matches(stories, NIGHTLY))
        .map_err(|error| error.context(concat!("a table in ", file!(), " is outdated")))?;
    let untested = subjects_without_short_story(stories).join(", ");
    ensure!(
        untested.is_empty(),
        "continuous integration would run no story of {untested}; move one out of the module `long`"
    );
    Ok(())
}

fn subjects_without_short_story(stories: &[Story]) -> Vec<&str> {
    let mut subjects = BTreeSet::from_iter(stories.iter().map(Story::subject));
    for story in stories.iter().filter(|story| story.suite() <= Suite::Short) {
        subjects.remove(story.subject());
    }
    Vec::from_iter(subjects)
}

/// Fails if a filter selects nothing, which would otherwise count as a success.
pub(super) fn ensure_each_matches(stories: &[Story], filters: &[impl AsRef<str>]) -> Result<()> {
    for filter in filters.iter().map(AsRef::as_ref) {
        let is_used = stories.iter().any(|story| story.matches(&[filter]));
        ensure!(is_used, "no story matches {filter:?}");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn stories() -> [Story; 3] {
        [
            "jobs::a_long_job",
            "jobs::long::on_etcd",
            "guides::long::tutorial",
        ]
        .map(Story::new)
    }

    #[test]
    fn a_subject_with_only_long_stories_is_found() {
        assert_eq!(subjects_without_short_story(&stories()), ["guides"]);
    }

    #[test]
    fn each_filter_must_select_a_story() {
        assert!(ensure_each_matches(&stories(), &["jobs", "etcd"]).is_ok());
        assert!(ensure_each_matches(&stories(), &["jobs", "tutorail"]).is_err());
    }

    #[test]
    fn only_long_stories_wait_for_the_night() {
        for (story, suite) in [
            ("fencing::a_unit::on_etcd", Suite::Main),
            ("bare_machines::on_debian_12", Suite::Short),
            ("store_outages::a_restart::long::on_etcd", Suite::Long),
            ("jobs::a_job::long::on_the_embedded_store", Suite::Long),
            ("jobs::a_job::long::on_etcd", Suite::Nightly),
            ("bare_machines::long::on_debian_12", Suite::Nightly),
        ] {
            assert_eq!(Story::new(story).suite(), suite, "{story}");
        }
    }
}
