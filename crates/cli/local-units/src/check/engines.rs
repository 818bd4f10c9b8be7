//! Fenced services that run containers outside of their control group, where systemd cannot kill them.

use api_types::v2::FileProblem;
use model::Requirements;
use unit_directory::{FileKind, SourceFile};

use super::Units;
use super::requirements::find_line;

/// The commands that leave the processes of a container to a daemon or to a scope of their own.
const COMMANDS: [&str; 5] = ["run", "start", "compose", "play", "up"];

const ENGINES: [&str; 5] = [
    "docker",
    "docker-compose",
    "nerdctl",
    "podman",
    "podman-compose",
];

pub(super) fn problems(files: &[SourceFile], units: &Units) -> Vec<FileProblem> {
    let problem = |source: &SourceFile| {
        let FileKind::Unit(name) = &source.kind else {
            return None;
        };
        let file = &units.get(name)?.file;
        let engine = file.values("Service", "ExecStart").find_map(engine_of)?;
        Requirements::from_unit_file(name, file).fence.then(|| {
            let message = format!(
                "Fence=yes does not hold: {engine} runs the container outside of the unit, where it may \
                 outlive the unit's stop; use a .container file"
            );
            let (path, line) = find_line(name, "Fence", files);
            FileProblem { path, line, error: false, message }
        })
    };
    files.iter().filter_map(problem).collect()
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
