//! Decides whether changed unit files need a daemon-reload, which is expensive.
//!
//! Tried with systemd 252: systemd finds a new file at the first start of its unit, and a changed
//! file at the next start if the unit is no longer in memory. For a unit in memory,
//! `NeedDaemonReload` misses the first file of a slice, the first drop-in, a new link in its `.wants`
//! directory, and any change after the clock was set back.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;

use model::UnitSpec;
use systemd::{Status, Systemd, SystemdError};
use unitfile::UnitName;

use super::results::Results;
use crate::Agent;
use crate::failure::systemd_failure;
use crate::templates::resolve_templates;
use crate::unit_files::UnitFiles;

/// The one reload of a batch. The earlier steps collect its reasons here.
#[derive(Default)]
pub(super) struct Reload {
    /// A step has made a change that systemd cannot notice.
    pub(super) is_required: bool,
    pub(super) new_links: Vec<PathBuf>,
    /// Units that an earlier batch may have changed without a reload.
    pub(super) maybe_changed: Vec<UnitName>,
    /// Unchanged units that need the reload. If it fails, they fail like the changed units.
    pub(super) waiting: Vec<UnitName>,
}

impl Reload {
    pub(super) async fn run_if_needed(self, agent: &Agent, results: &mut Results) {
        let changed = [results.changed(), self.maybe_changed].concat();
        let reload = async {
            let systemd = agent.systemd();
            if self.is_required || needs_reload(systemd, &changed, &self.new_links, results).await?
            {
                tracing::info!("reloading systemd");
                agent.counters.reloads.fetch_add(1, Relaxed);
                systemd.reload().await?;
                agent.fence.reloaded();
            }
            Ok::<_, SystemdError>(())
        };
        if let Err(error) = reload.await {
            for name in changed.iter().chain(&self.waiting) {
                results.revoke(name, systemd_failure("reload", &error));
            }
        }
    }
}

/// Whether systemd needs a reload to see the changed drop-ins of `units`. A unit that is not in
/// memory reads its drop-ins when it starts.
pub(super) async fn may_miss_drop_ins(
    systemd: &dyn Systemd,
    files: &UnitFiles,
    units: &[&UnitSpec],
) -> bool {
    if !units.is_empty() && files.announce_drop_ins().is_err() {
        return true;
    }
    for UnitSpec {
        names,
        requirements,
        ..
    } in units
    {
        let concerns_other_units =
            names.record.is_template() || requirements.fence || !requirements.addresses.is_empty();
        if concerns_other_units || systemd.knows_name(&names.systemd).await.unwrap_or(true) {
            return true;
        }
    }
    false
}

/// Whether systemd has an outdated version of a `changed` unit in memory, or would miss a new link.
async fn needs_reload(
    systemd: &dyn Systemd,
    changed: &[UnitName],
    new_links: &[PathBuf],
    results: &Results,
) -> Result<bool, SystemdError> {
    let changed = resolve_templates(systemd, changed.to_vec()).await?;
    if changed.is_empty() {
        return Ok(false);
    }
    // usually no changed unit is in memory, and no further call is needed
    let in_memory = systemd.in_memory(&changed).await?;
    let is_outdated = |(name, status): (&UnitName, &Status)| {
        // only a unit that is up counts: for the others, systemd looks for the file at the next
        // start
        let runs_without_file = status.load != "loaded" && status.is_up();
        let has_read_earlier_file = status.load != "not-found" && results.is_written(name);
        runs_without_file || has_read_earlier_file
    };
    let names = Vec::from_iter(in_memory.keys().cloned());
    Ok(in_memory.iter().any(is_outdated)
        || !systemd.need_reload(&names).await?.is_empty()
        || has_unnoticed_links(systemd, new_links).await?)
}

/// Whether a new link belongs to a unit in memory, which systemd does not notice.
async fn has_unnoticed_links(
    systemd: &dyn Systemd,
    new_links: &[PathBuf],
) -> Result<bool, SystemdError> {
    let linked: BTreeSet<UnitName> = new_links
        .iter()
        .filter_map(|link| unit_of_link(link))
        .collect();
    let mut in_memory = Vec::new();
    for name in linked {
        if systemd.knows_name(&name).await? {
            in_memory.push(name);
        }
    }
    if in_memory.is_empty() {
        return Ok(false);
    }
    let status = systemd.status(&in_memory).await?;
    // an active target has started its units already, and fleetd starts the new one
    let is_active_target = |name: &UnitName| {
        name.suffix() == "target" && status.get(name).is_some_and(|status| status.is_up())
    };
    Ok(!in_memory.iter().all(is_active_target))
}

/// Returns the unit that an `[Install]` link belongs to: `x` for `x.wants/y`, or the alias itself.
fn unit_of_link(link: &Path) -> Option<UnitName> {
    let directory = link.parent()?.file_name()?.to_str()?;
    let dependent = [".wants", ".requires", ".upholds"]
        .iter()
        .find_map(|suffix| directory.strip_suffix(suffix));
    let name = dependent.or(link.file_name()?.to_str())?;
    UnitName::parse(name).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn link_belongs_to_the_dependent_unit_or_to_its_alias() {
        let unit = |link: &str| unit_of_link(Path::new(link)).map(|name| name.to_string());
        let wants = unit("/run/systemd/system/multi-user.target.wants/web.service");
        assert_eq!(wants.as_deref(), Some("multi-user.target"));
        let alias = unit("/run/systemd/system/www.service");
        assert_eq!(alias.as_deref(), Some("www.service"));
    }
}
