//! Finds the unit for the name of a process, as in `fleetctl exec web`.

use std::collections::BTreeSet;

use anyhow::{Result, bail};
use client::Client;
use terminal::format::names;
use unitfile::UnitName;

/// Returns the unit that stands for a service which does not exist. For `web.service`, that is an
/// instance of `web@.service`, or else the service `APPLICATION-web` that has `Project=`.
///
/// # Errors
/// Several applications or different instances match, or the cluster does not answer.
pub(super) async fn find(client: &Client, missing: &str) -> Result<Option<String>> {
    let Some(process) = missing.strip_suffix(".service") else {
        return Ok(None);
    };
    let (mut instances, mut of_projects) = (Vec::new(), Vec::new());
    for unit in client.units().await? {
        let (Ok(name), Ok(file)) = (UnitName::parse(&unit.name), client::unit_file(&unit)) else {
            continue;
        };
        let is_usable = !unit.machine_id.is_empty()
            && name.suffix() == "service"
            && !model::stand_in::has_name(&name);
        if !is_usable || model::Namespace::of(&file).as_ref() != client.namespace().get() {
            continue;
        }
        // `my-shop-web` has the endings `shop-web` and `web`
        let mut endings = name
            .prefix()
            .match_indices('-')
            .map(|(dash, _)| &name.prefix()[dash + 1..]);
        let is_process = endings
            .any(|ending| client.namespace().qualify(&format!("{ending}.service")) == missing);
        let is_stopped = unit.current_state != "launched";
        if name.prefix() == process {
            instances.push((is_stopped, name));
        } else if is_process && model::files::project(&file).is_some() {
            of_projects.push((is_stopped, name));
        }
    }
    let candidates = if instances.is_empty() {
        of_projects
    } else {
        instances
    };
    // `web@1` and `web@2` are interchangeable and count as one choice; `web@eu` and `web@us` are
    // two
    let choices = BTreeSet::from_iter(candidates.iter().map(|(_, name)| {
        let is_numbered = name
            .instance()
            .is_some_and(|instance| instance.parse::<u32>().is_ok());
        if is_numbered {
            name.prefix()
        } else {
            name.stem()
        }
    }));
    if choices.len() > 1 {
        bail!(
            "{process} is ambiguous; name one of {}",
            names(&Vec::from_iter(choices))
        );
    }
    // a running instance sorts first
    Ok(candidates
        .into_iter()
        .min()
        .map(|(_, name)| name.to_string()))
}
