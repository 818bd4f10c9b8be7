//! Which Quadlets must share a machine, and which of them must stay there.
//!
//! A pod, a volume and a network exist on one machine. All Quadlets that reach one another through
//! them form a group. One of them, the anchor, chooses the machine; the others get `MachineOf=`.
//!
//! A [`Member`] is a Quadlet of the directory, or a *plain* service that is placed with them. Its
//! `implied` options are added to those that its author has written.

use std::collections::BTreeMap;

use model::Requirements;
use model::requirements::{
    OPTIONS, PODMAN_VERSION, Property, SECTION, VOLUME_BACKUP, VOLUME_MODE, stop_dependencies,
};
use quadlet::{MountSource, PodmanVersion, Quadlet, QuadletKind, Used};
use unitfile::{UnitFile, UnitName};

use super::{Member, Surroundings};

/// What Quadlets can have in common.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Shared {
    Service(String),
    Network(String),
    Volume(String),
    BuiltImage(String),
    Path(String),
}

/// Adds the options of placement. Returns a note about each group, and about data.
pub(super) fn imply(members: &mut [Member], around: &Surroundings<'_>) -> Vec<String> {
    spread_global(members);
    let mut notes = Vec::from_iter(
        members
            .iter_mut()
            .filter_map(|member| make_sticky(member, around)),
    );
    for member in members.iter_mut() {
        require_version(member, member.quadlet.required_version());
    }
    for group in groups(members) {
        let is_tied = tie(members, &group, around);
        if is_tied {
            let names = Vec::from_iter(group.iter().map(|&index| file_name(&members[index])));
            notes.push(format!("Together on one machine: {}", names.join(", ")));
        }
    }
    notes.extend(members.iter_mut().flat_map(follow_networks));
    notes
}

/// Places a Quadlet beside the networks that it joins in other sets. Returns a note about each.
fn follow_networks(member: &mut Member) -> Vec<String> {
    let is_pinned =
        member.implied.has_fleet("MachineID") || requirements(member).machine_id.is_some();
    let mut notes = Vec::new();
    for network in std::mem::take(&mut member.joined) {
        if is_global(member) {
            let message = format!(
                "the unit is global, but {network} is on one machine; give that network Global=yes"
            );
            member.refuse("Network=", message);
        } else if !is_pinned {
            member.implied.add_fleet("MachineOf", &network);
            notes.push(format!(
                "{} runs beside {network} of another set",
                file_name(member)
            ));
        }
    }
    notes
}

fn file_name(member: &Member) -> String {
    if member.is_plain {
        member.service.to_string()
    } else {
        member.quadlet.name.to_string()
    }
}

fn requirements(member: &Member) -> Requirements {
    Requirements::from_unit_file(&member.service, &member.quadlet.file)
}

fn is_global(member: &Member) -> bool {
    member.implied.has_fleet("Global") || member.quadlet.file.is_enabled(SECTION, "Global")
}

fn is_sticky(member: &Member) -> bool {
    member.implied.has_fleet("Sticky") || member.quadlet.file.is_enabled(SECTION, "Sticky")
}

/// What a global Quadlet needs is global too, and so are the members of a global pod.
fn spread_global(members: &mut [Member]) {
    let mut open = Vec::from_iter((0..members.len()).filter(|&index| is_global(&members[index])));
    while let Some(global) = open.pop() {
        let global = members[global].quadlet.clone();
        let needed = global.references();
        for (index, other) in members.iter_mut().enumerate() {
            let follows = needed.contains(&other.quadlet.name)
                || other.quadlet.pod().as_ref() == Some(&global.name);
            if follows && !is_global(other) {
                other.implied.add_fleet("Global", "yes");
                open.push(index);
            }
        }
    }
}

/// Adds `Sticky=yes` to a Quadlet that keeps data on its machine, unless it is global or its
/// options say what becomes of the data. Returns a note if the stored unit is not sticky yet.
fn make_sticky(member: &mut Member, around: &Surroundings<'_>) -> Option<String> {
    if member.data.is_empty() || is_global(member) || member.quadlet.has_fleet_option("Sticky") {
        return None;
    }
    if member.quadlet.has_fleet_option(VOLUME_MODE)
        || member.quadlet.has_fleet_option(VOLUME_BACKUP)
    {
        return None;
    }
    member.implied.add_fleet("Sticky", "yes");
    let present = around.present.get(&member.service);
    if present.is_some_and(|unit| unit.file.is_enabled(SECTION, "Sticky")) {
        return None;
    }
    Some(format!(
        "{} keeps data in {}: it stays on its machine, and waits if that machine fails. For shared storage \
         or a cache, set Sticky=no in [X-Fleet]",
        member.quadlet.name,
        member.data.join(" and ")
    ))
}

fn require_version(member: &mut Member, version: PodmanVersion) {
    if version > PodmanVersion::EARLIEST {
        member.implied.add_fleet(PODMAN_VERSION, version);
    }
}

/// What a Quadlet is or creates.
fn provided(member: &Member) -> Vec<Shared> {
    let name = Used::new(&member.quadlet, &member.service).podman_name;
    let object = match member.quadlet.kind() {
        QuadletKind::Network => Some(Shared::Network(name)),
        QuadletKind::Container => Some(Shared::Network(format!("container:{name}"))),
        QuadletKind::Volume => Some(Shared::Volume(name)),
        QuadletKind::Build => Some(Shared::BuiltImage(name)),
        _ => None,
    };
    let names = [member.service.to_string(), member.quadlet.name.to_string()];
    names
        .into_iter()
        .map(Shared::Service)
        .chain(object)
        .collect()
}

/// What a Quadlet needs on its machine. `written` are the paths that some Quadlet keeps data in.
fn needed(member: &Member, written: &[String]) -> Vec<Shared> {
    let quadlet = &member.quadlet;
    let references = quadlet
        .references()
        .into_iter()
        .map(|reference| reference.to_string());
    let services = references.chain(stop_dependencies(&member.service, &quadlet.file));
    let networks = quadlet
        .named_networks()
        .into_iter()
        .map(|network| Shared::Network(network.to_owned()));
    // with `Sticky=no`, the storage is a cache or on all machines
    let has_local_storage = is_sticky(member) || !quadlet.has_fleet_option("Sticky");
    let storage = quadlet
        .mounts()
        .into_iter()
        .filter_map(|mount| match mount.source {
            MountSource::Volume(name) if !name.contains('%') => Some(Shared::Volume(name)),
            MountSource::Path(path) if written.contains(&path) && !path.contains("%i") => {
                Some(Shared::Path(path))
            }
            _ => None,
        });
    // the scheduler keeps the units of a shared volume together, including their stand-ins
    let is_shared = requirements(member).shares_volume;
    let storage = storage.filter(|_| has_local_storage && !is_shared);
    let image = quadlet
        .value("Image")
        .map(|image| Shared::BuiltImage(image.to_owned()));
    services
        .map(Shared::Service)
        .chain(networks)
        .chain(storage)
        .chain(image)
        .collect()
}

/// Returns the groups with at least two members, as indices into `members`. Global Quadlets run
/// everywhere, so they belong to no group.
///
/// Each member starts in its own group, which is merged with that of the first user of each thing
/// that the member provides or needs.
fn groups(members: &[Member]) -> Vec<Vec<usize>> {
    let written = members
        .iter()
        .filter(|member| is_sticky(member))
        .flat_map(|member| member.data.clone());
    let written = Vec::from_iter(written);
    let global = members.iter().filter(|member| is_global(member));
    let everywhere = Vec::from_iter(global.flat_map(provided));
    let all_provided = Vec::from_iter(members.iter().flat_map(provided));
    let mut first_users = BTreeMap::new();
    let mut group_of = Vec::from_iter(0..members.len());
    for (index, member) in members
        .iter()
        .enumerate()
        .filter(|(_, member)| !is_global(member))
    {
        let mut shared = [provided(member), needed(member, &written)].concat();
        // services and images from outside of the directory may be on every machine
        let is_foreign = |shared: &Shared| {
            matches!(shared, Shared::Service(_) | Shared::BuiltImage(_))
                && !all_provided.contains(shared)
        };
        shared.retain(|item| !everywhere.contains(item) && !is_foreign(item));
        for thing in shared {
            let first_user = *first_users.entry(thing).or_insert(index);
            let (kept, merged) = (group_of[first_user], group_of[index]);
            if kept != merged {
                group_of
                    .iter_mut()
                    .filter(|group| **group == merged)
                    .for_each(|group| *group = kept);
            }
        }
    }
    let mut groups: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
    for (index, group) in group_of.into_iter().enumerate() {
        groups.entry(group).or_default().push(index);
    }
    groups
        .into_values()
        .filter(|group| group.len() > 1)
        .collect()
}

/// Ties the members of a group together. Returns false if it has only templates and their instances.
fn tie(members: &mut [Member], group: &[usize], around: &Surroundings<'_>) -> bool {
    let machine_id = group
        .iter()
        .find_map(|&index| requirements(&members[index]).machine_id);
    if let Some(id) = machine_id {
        // `MachineID=` excludes `MachineOf=`
        for &index in group {
            if requirements(&members[index]).machine_id.is_none() {
                members[index].implied.add_fleet("MachineID", &id);
            }
        }
        return true;
    }
    let services = Vec::from_iter(group.iter().map(|&index| members[index].service.clone()));
    let candidates = group
        .iter()
        .filter(|&&index| members[index].service.instance().is_none());
    let Some(&anchor) = candidates.min_by_key(|&&index| rank(&members[index], &services, around))
    else {
        return false;
    };
    let anchor_service = members[anchor].service.clone();
    let anchor_machine = machine_of(&members[anchor], around);
    for &index in group.iter().filter(|&&index| index != anchor) {
        let follower = &mut members[index];
        follower.implied.add_fleet("MachineOf", &anchor_service);
        let machine = machine_of(follower, around).filter(|_| is_sticky(follower));
        let has_data_elsewhere = machine
            .zip(anchor_machine)
            .is_some_and(|(own, other)| own != other);
        if has_data_elsewhere {
            let message = format!(
                "the unit must run beside {anchor_service}, but has its data on another machine; \
                 copy the data, and use \"fleetctl move --sticky\" first"
            );
            follower.refuse("", message);
        }
        let (quadlet, is_sticky) = (follower.quadlet.clone(), is_sticky(follower));
        // the anchor must go where the follower's networks of other sets are
        let joined = std::mem::take(&mut follower.joined);
        members[anchor].joined.extend(joined);
        choose_for(&mut members[anchor], &quadlet, is_sticky, &services);
    }
    true
}

/// Copies a follower's demands on its machine to the anchor, which chooses the machine for all.
/// Values with a specifier are left out, because it would expand differently in the anchor.
fn choose_for(anchor: &mut Member, follower: &Quadlet, is_sticky: bool, group: &[UnitName]) {
    let choices = OPTIONS.iter().filter(|option| option.is(Property::Selects));
    let choices = choices
        .map(|option| option.name)
        .filter(|option| *option != "Sticky");
    for option in choices.chain([PODMAN_VERSION]) {
        let values = follower
            .file
            .values(SECTION, option)
            .filter(|value| !value.contains('%'));
        values.for_each(|value| anchor.implied.add_fleet(option, value));
    }
    let peers = follower.file.values(SECTION, "MachineOf");
    for peer in
        peers.filter(|peer| !peer.contains('%') && !group.iter().any(|own| own.as_str() == *peer))
    {
        anchor.implied.add_fleet("MachineOf", peer);
    }
    if is_sticky {
        anchor.implied.add_fleet("Sticky", "yes");
    }
    if anchor.is_plain {
        anchor
            .implied
            .add_fleet(PODMAN_VERSION, follower.required_version());
    }
    require_version(anchor, follower.required_version());
}

fn machine_of<'a>(member: &Member, around: &Surroundings<'a>) -> Option<&'a String> {
    around.present.get(&member.service)?.machine.as_ref()
}

/// Ranks a member as a candidate for the anchor of its group. The lowest rank wins.
///
/// A running group keeps its anchor, so that it does not move. In a new group the anchor must be
/// the member that is deployed first, because the others have no machine without it.
///
/// For example, if `app` has `After=db.service` and both are new, `db` is the anchor. If `app` is
/// placed already and `db` is added, `app` is the anchor.
fn rank(member: &Member, group: &[UnitName], around: &Surroundings<'_>) -> impl Ord + use<> {
    let names_member = |file: &UnitFile, section, option| {
        let mut names = file.values(section, option).flat_map(str::split_whitespace);
        names.any(|name| group.iter().any(|service| service.as_str() == name))
    };
    let placed = around
        .present
        .get(&member.service)
        .filter(|unit| unit.machine.is_some());
    let quadlet = &member.quadlet;
    let joins_container = quadlet
        .networks()
        .iter()
        .any(|network| network.starts_with("container:"));
    let asks_to_follow = names_member(&quadlet.file, SECTION, "MachineOf");
    let is_placed_sticky = placed.is_some_and(|unit| unit.file.is_enabled(SECTION, "Sticky"));
    let is_present_anchor =
        placed.is_some_and(|unit| !names_member(&unit.file, SECTION, "MachineOf"));
    let starts_later = !quadlet.references().is_empty()
        || joins_container
        || names_member(&quadlet.file, "Unit", "After");
    (
        asks_to_follow,
        !is_placed_sticky,
        !is_present_anchor,
        placed.is_none(),
        starts_later,
        quadlet.name.clone(),
    )
}
