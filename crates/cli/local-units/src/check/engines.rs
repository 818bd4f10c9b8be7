//! Finds services whose containers escape a protection. An engine such as Docker runs a container outside
//! of its unit, and the machine must be able to tell that it belongs to the unit.

use model::{Kind, Requirements};
use quadlet::{EngineCommand, Quadlet, engine_commands};
use unit_directory::DesiredUnit;
use unitfile::UnitFile;

const REMEDY: &str =
    "use a .container file, or call \"docker run\" or \"podman run\" in ExecStart=";

/// The options that are mistaken, and why.
pub(super) fn problems(unit: &DesiredUnit) -> Vec<(&'static str, String)> {
    let (commands, file) = (engine_commands(&unit.name, &unit.file), &unit.file);
    let options = Requirements::from_unit_file(&unit.name, file);
    let is_job = Kind::of(&unit.name, file) == Kind::Job { remains: false };
    let may_move = !(is_job || options.global || options.sticky || options.machine_id.is_some());
    let mut problems = Vec::new();
    if let Some(cause) = unknown_container(&commands, file) {
        let volumes = options.managed_volumes();
        let has_backups = options.volumes.as_ref().is_some_and(|it| {
            it.dump.is_none() && (!it.backup_times.is_empty() || it.backup_before_deployment)
        });
        let has_own_stop = file.values("Service", "ExecStop").next().is_some();
        let is_replicated = volumes.is_some_and(|it| it.mode.is_replicated());
        let protections = [
            ("Fence", options.fence, "Fence=yes does not hold"),
            (
                "VolumeMode",
                is_replicated,
                "the container is not paused when its machine is cut off",
            ),
            (
                "VolumeBackup",
                has_backups,
                "the container is not paused for a backup",
            ),
            (
                "",
                may_move && !has_own_stop && !commands.is_empty(),
                "the container may keep running after a move",
            ),
        ];
        let affected = protections.into_iter().filter(|(_, is_used, _)| *is_used);
        problems.extend(
            affected.map(|(option, _, effect)| (option, format!("{effect}: {cause}; {REMEDY}"))),
        );
    }
    if let Some(EngineCommand { program, .. }) = commands.iter().find(|it| it.is_restarted) {
        let cause = format!(
            "with --restart, {program} starts the container again after a kill or a boot; use Restart="
        );
        if options.fence {
            problems.push(("Fence", format!("Fence=yes does not hold: {cause}")));
        } else if may_move {
            problems.push((
                "",
                format!("the container may run on two machines after a failover: {cause}"),
            ));
        }
    }
    if quadlet::truncates_output(file) && commands.iter().any(EngineCommand::is_known) {
        let message = "the container may outlive the unit's stop: with truncate:, a further command would erase the unit's output; redirect it in a shell, or use append:";
        problems.push(("", message.to_owned()));
    }
    let ends_at_once = !is_job
        && !file.is_enabled("Service", "RemainAfterExit")
        && !commands.is_empty()
        && commands
            .iter()
            .all(|it| it.is_detached && it.program == "docker")
        && file
            .values("Service", "ExecStart")
            .last()
            .is_some_and(|line| line.contains(" run "));
    if ends_at_once {
        let message = "the unit ends as soon as docker has detached, and no longer stops its container; leave out --detach, or add RemainAfterExit=yes";
        problems.push(("", message.to_owned()));
    }
    problems
}

/// Says why the machine cannot tell a container of the unit.
fn unknown_container(commands: &[EngineCommand], file: &UnitFile) -> Option<String> {
    if let Some(command) = commands.iter().find(|command| !command.is_known()) {
        return Some(format!(
            "the cluster cannot tell which container {} runs",
            command.program
        ));
    }
    let dependencies = ["Requires", "BindsTo"]
        .into_iter()
        .flat_map(|it| file.values("Unit", it));
    let needs_docker = dependencies
        .flat_map(str::split_whitespace)
        .any(|it| it == "docker.service");
    let is_hidden = needs_docker && commands.is_empty() && Quadlet::of(file).is_none();
    is_hidden
        .then(|| "the cluster cannot tell which container a script runs with Docker".to_owned())
}
