//! Fenced services that run containers outside of their control group, where systemd cannot kill them.

use model::Requirements;
use unit_directory::DesiredUnit;

/// The commands that leave the processes of a container to a daemon or to a scope of their own.
const COMMANDS: [&str; 5] = ["run", "start", "compose", "play", "up"];

const ENGINES: [&str; 5] = [
    "docker",
    "docker-compose",
    "nerdctl",
    "podman",
    "podman-compose",
];

/// The option that is mistaken, and why.
pub(super) fn problem(unit: &DesiredUnit) -> Option<(&'static str, String)> {
    let engine = unit
        .file
        .values("Service", "ExecStart")
        .find_map(engine_of)?;
    let message = format!(
        "Fence=yes does not hold: {engine} runs the container outside of the unit, where it may \
         outlive the unit's stop; use a .container file"
    );
    let is_fenced = Requirements::from_unit_file(&unit.name, &unit.file).fence;
    is_fenced.then_some(("Fence", message))
}

fn engine_of(command: &str) -> Option<&'static str> {
    let words = Vec::from_iter(command.split(|c: char| c.is_whitespace() || "\"';".contains(c)));
    let (start, engine) = words.iter().enumerate().find_map(|(index, word)| {
        let program = word
            .rsplit('/')
            .next()?
            .trim_start_matches(['-', '+', '!', '@']);
        Some((
            index,
            ENGINES.into_iter().find(|engine| *engine == program)?,
        ))
    })?;
    let stays_in_unit = engine == "podman"
        && command
            .replace("--cgroups ", "--cgroups=")
            .contains("--cgroups=split");
    (!stays_in_unit && words[start..].iter().any(|word| COMMANDS.contains(word))).then_some(engine)
}
