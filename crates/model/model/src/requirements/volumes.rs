//! Reads and validates the [volumes](crate::volume) of a unit.

use std::time::Duration;

use unitfile::{UnitFile, UnitName};

use super::options::{
    QUADLET_USES, STICKY, VOLUME_BACKUP, VOLUME_DUMP, VOLUME_KEEP_REPLACED, VOLUME_MAX_LOSS,
    VOLUME_MODE, VOLUME_PATH, VOLUME_SIZE, VOLUME_VERIFY, typed,
};
use super::section::Section;
use super::values::{BEFORE_DEPLOYMENT, MIN_SIZE, REPLICATE};
use super::{Requirements, RequirementsError, SECTION, VolumeError};
use crate::files::words;
use crate::quadlet::{Mount, MountSource, QuadletName};
use crate::volume::{DATA_DIRECTORY, STATE_DIRECTORY, VolumeMode, VolumeName, Volumes};

pub(super) fn from_section(section: &Section<'_>) -> Option<Box<Volumes>> {
    let written = written_names(section);
    let expanded = written.iter().map(|name| section.expand(name));
    let mut all = Vec::from_iter(expanded.filter_map(|name| name.parse::<VolumeName>().ok()));
    all.sort();
    all.dedup();
    let is_outermost = |name: &&VolumeName| {
        !all.iter()
            .any(|other| other != *name && name.is_within(other))
    };
    let names = Vec::from_iter(all.iter().filter(is_outermost).cloned());
    if names.is_empty() {
        return None;
    }
    let (before_deployment, backup_times): (Vec<_>, _) =
        backups(section).partition(|value| value == BEFORE_DEPLOYMENT);
    let states = state_directories(section.file).map(|name| section.expand(&name));
    Some(Box::new(Volumes {
        names,
        state_directories: states.filter_map(|name| name.parse().ok()).collect(),
        mode: mode(section),
        is_common_to_instances: section.unit.is_some_and(|unit| unit.instance().is_some())
            && !written.iter().all(|name| names_instance(name)),
        is_private: section.file.is_enabled("Service", "DynamicUser"),
        backup_times,
        backup_before_deployment: !before_deployment.is_empty(),
        verify_times: since_reset(section.file, SECTION, VOLUME_VERIFY)
            .map(str::to_owned)
            .collect(),
        keep_replaced: section
            .get(typed::VOLUME_KEEP_REPLACED)
            .map(Duration::from_secs),
        dump: section
            .last_value(VOLUME_DUMP)
            .filter(|command| !command.is_empty()),
    }))
}

/// Whether a unit has `VolumeMode=replicate`.
pub(crate) fn is_replicated(file: &UnitFile) -> bool {
    file.values(SECTION, VOLUME_MODE).last().map(str::trim) == Some(REPLICATE)
}

/// Whether a volume's name differs for each instance of a template, as `/var/lib/db-%i` does.
fn names_instance(name: &str) -> bool {
    ["%i", "%I", "%n", "%N"]
        .iter()
        .any(|specifier| name.contains(specifier))
}

fn backups<'a>(section: &'a Section<'a>) -> impl Iterator<Item = String> + 'a {
    since_reset(section.file, SECTION, VOLUME_BACKUP).map(str::to_owned)
}

/// Returns the effective `VolumeMode=`. If the option is missing or `local`, `VolumeBackup=`
/// implies `follow`, and otherwise `Sticky=no` implies `scratch`.
fn mode(section: &Section<'_>) -> VolumeMode {
    let is_cache = section.last_value(STICKY).is_some() && !section.is_enabled(STICKY);
    match section.last_value(VOLUME_MODE).as_deref() {
        Some(REPLICATE) => VolumeMode::Replicate {
            size: section.get(typed::VOLUME_SIZE).unwrap_or(MIN_SIZE),
            max_loss: Duration::from_secs(section.get(typed::VOLUME_MAX_LOSS).unwrap_or_default()),
        },
        Some("follow") => VolumeMode::Follow,
        Some("scratch") => VolumeMode::Scratch,
        _ if backups(section).next().is_some() => VolumeMode::Follow,
        _ if is_cache => VolumeMode::Scratch,
        _ => VolumeMode::Local,
    }
}

/// The values of a list after its last empty line.
fn since_reset<'a>(
    file: &'a UnitFile,
    section: &'a str,
    option: &'a str,
) -> impl Iterator<Item = &'a str> {
    let lines = Vec::from_iter(file.values(section, option).map(str::trim));
    let reset = lines.iter().rposition(|line| line.is_empty());
    lines.into_iter().skip(reset.map_or(0, |index| index + 1))
}

/// The names of the volumes, with their specifiers.
fn written_names(section: &Section<'_>) -> Vec<String> {
    let file = section.file;
    let states = state_directories(file);
    let paths = since_reset(file, SECTION, VOLUME_PATH).map(str::to_owned);
    states.chain(paths).chain(mounted_names(file)).collect()
}

fn state_directories(file: &UnitFile) -> impl Iterator<Item = String> {
    let states = since_reset(file, "Service", "StateDirectory").flat_map(words);
    // a link to the directory may follow a colon
    states.filter_map(|value| Some(format!("{STATE_DIRECTORY}/{}", value.split(':').next()?)))
}

fn mounted_names(file: &UnitFile) -> Vec<String> {
    let Some(kind) = QuadletName::of(file).map(|name| name.kind.section()) else {
        return Vec::new();
    };
    let volumes = since_reset(file, kind, "Volume");
    let volumes = volumes.filter_map(|value| Mount::of_volume(value.trim_matches('"')));
    let mounts = since_reset(file, kind, "Mount").flat_map(words);
    let name = |mount: Mount| match &mount.source {
        MountSource::Volume(name) => Some(format!("podman:{name}")),
        MountSource::Quadlet(used) if used.kind.suffix() == "volume" => {
            // `QuadletUses=FILE SERVICE NAME` has the volume's name in podman
            let mut uses = file.values(SECTION, QUADLET_USES).map(words);
            let found = uses.find(|fields| fields.first() == Some(&used.to_string()))?;
            Some(format!("podman:{}", found.get(2)?))
        }
        MountSource::Relative(path) if mount.is_writable && !is_shipped_file(file, path) => {
            Some(format!("{DATA_DIRECTORY}/%N"))
        }
        _ => None,
    };
    let mounts = volumes.chain(mounts.filter_map(|value| Mount::of_mount(&value)));
    mounts.filter_map(name).collect()
}

/// Whether a relative mount has only shipped files, and keeps no data. A directory that takes
/// writes does not match, because `Files=` lists it with a final slash.
fn is_shipped_file(file: &UnitFile, path: &str) -> bool {
    let mut files = file.values(SECTION, super::FILES).flat_map(words);
    path == "." || files.any(|shipped| shipped == path)
}

pub(super) fn validate(
    unit: &UnitName,
    section: &Section<'_>,
    requirements: &Requirements,
) -> Result<(), RequirementsError> {
    let has = |option| {
        section
            .last_value(option)
            .is_some_and(|value| !value.is_empty())
    };
    let (mode, written) = (mode(section), written_names(section));
    let is_replicated = mode.is_replicated();
    let of_managed = [
        VOLUME_BACKUP,
        VOLUME_DUMP,
        VOLUME_VERIFY,
        VOLUME_KEEP_REPLACED,
    ];
    if !mode.is_managed()
        && let Some(option) = of_managed.into_iter().find(|&option| has(option))
    {
        return Err(VolumeError::Needs(option, "VolumeMode=follow or replicate").into());
    }
    let of_replicated = [VOLUME_SIZE, VOLUME_MAX_LOSS];
    if !is_replicated && let Some(option) = of_replicated.into_iter().find(|&option| has(option)) {
        return Err(VolumeError::Needs(option, "VolumeMode=replicate").into());
    }
    if !mode.is_managed() {
        return Ok(());
    }
    // the names in a template still have their specifiers
    let count = if unit.is_template() {
        let is_inner = |name: &&String| {
            let mut rests = written
                .iter()
                .filter_map(|outer| name.strip_prefix(outer.as_str()));
            rests.any(|rest| rest.starts_with('/'))
        };
        std::collections::BTreeSet::from_iter(written.iter().filter(|name| !is_inner(name))).len()
    } else {
        requirements.volume_names().len()
    };
    if count == 0 {
        let option = if has(VOLUME_MODE) {
            VOLUME_MODE
        } else {
            VOLUME_BACKUP
        };
        return Err(VolumeError::NoVolume(option).into());
    }
    let is_common_to_instances =
        unit.is_template() && !written.iter().all(|name| names_instance(name));
    if is_common_to_instances && !requirements.shares_volume {
        return Err(VolumeError::CommonToInstances.into());
    }
    if is_replicated && !has(VOLUME_SIZE) {
        let needed = "VolumeSize= with \"replicate\", such as 20G";
        return Err(VolumeError::Needs("VolumeMode", needed).into());
    }
    if is_replicated && count > 1 {
        return Err(VolumeError::SeveralVolumes(count).into());
    }
    if requirements.global {
        return Err(RequirementsError::Combination("Global", VOLUME_MODE));
    }
    if requirements.start_first {
        return Err(RequirementsError::Combination(
            VOLUME_MODE,
            "MoveOrder=start-first",
        ));
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;
    use crate::volume::list;

    fn parse(name: &str, text: &str) -> (UnitName, UnitFile) {
        (
            name.parse().unwrap(),
            UnitFile::parse(text.as_bytes()).unwrap(),
        )
    }

    fn names(name: &str, text: &str) -> String {
        let (name, file) = parse(name, text);
        let volumes = Requirements::from_unit_file(&name, &file).volumes;
        volumes.map(|it| list(&it.names)).unwrap_or_default()
    }

    #[test]
    fn state_directories_and_paths_are_volumes() {
        let text = "[Service]\nStateDirectory=old\nStateDirectory=\nStateDirectory=db/%i db/%i/wal a:b \
                    fleet\n[X-Fleet]\nVolumePath=/srv/%p/";
        assert_eq!(
            names("db@1.service", text),
            "/srv/db, /var/lib/a, /var/lib/db/1"
        );
    }

    #[test]
    fn containers_have_named_volumes_and_relative_directories() {
        let text = "[Container]\nVolume=rows.volume:/a\nVolume=plain:/b:ro\nVolume=./data:/c\n\
                    Volume=/srv/x:/d\n[X-Fleet]\nQuadlet=db.container\n\
                    QuadletUses=rows.volume rows-volume.service systemd-rows";
        let expected = "/var/opt/fleet/db, podman:plain, podman:systemd-rows";
        assert_eq!(names("db.service", text), expected);
        let text = "[Container]\nVolume=./a.conf:/a\n[X-Fleet]\nQuadlet=db.container\nFiles=a.conf";
        assert_eq!(names("db.service", text), "");
    }

    #[test]
    fn options_that_do_not_fit_are_named() {
        let cases = [
            ("a.service", "", "VolumeMode=follow", "needs a volume"),
            ("a@.service", "a", "VolumeBackup=daily", "add %i"),
            ("a.service", "a", "VolumeBackup=nightly", "a calendar time"),
            (
                "a.service",
                "a",
                "VolumeMode=scratch\nVolumeBackup=daily",
                "needs VolumeMode",
            ),
            ("a.service", "a", "VolumeMode=replicate", "VolumeSize="),
            (
                "a.service",
                "a b",
                "VolumeMode=replicate\nVolumeSize=1G",
                "one volume",
            ),
            (
                "a.service",
                "a",
                "VolumePath=/var/log",
                "only the unit's data",
            ),
            (
                "a.service",
                "a",
                "VolumeMode=follow\nGlobal=yes",
                "Global cannot",
            ),
        ];
        for (name, directories, options, expected) in cases {
            let text = format!("[Service]\nStateDirectory={directories}\n[X-Fleet]\n{options}");
            let (name, file) = parse(name, &text);
            let error = crate::requirements::validate(&name, &file).unwrap_err();
            assert!(error.to_string().contains(expected), "{options}: {error}");
        }
    }
}
