//! What podman's generator and systemd say about Quadlets.

use api_types::v2::{CheckedFile, FileProblem, QuadletCheckRequest};
use client::Client;
use quadlet::Quadlet;
use terminal::output;
use unit_directory::SourceFile;
use unitfile::{UnitFile, parse_source};

use super::quadlet_of;

/// How many Quadlets one request has.
const BATCH: usize = 50;

/// What the generator rejects. Says on stderr if no machine can run it.
pub(super) async fn problems(client: &Client, files: &[&SourceFile]) -> Vec<FileProblem> {
    let quadlets = Vec::from_iter(
        files
            .iter()
            .filter_map(|file| Some((*file, quadlet_of(file)?))),
    );
    let mut problems = Vec::new();
    for batch in quadlets.chunks(BATCH) {
        let units = batch.iter().map(|(_, (name, quadlet))| CheckedFile {
            path: name.to_string(),
            text: quadlet.file.to_string(),
        });
        let request = QuadletCheckRequest {
            units: units.collect(),
            ..Default::default()
        };
        let result = match client.check_quadlets(&request).await {
            Ok(result) => result,
            Err(error) => {
                output::eprint(&format!(
                    "Not checked by podman: {}",
                    output::error_chain(&error)
                ));
                break;
            }
        };
        for problem in result.problems {
            let source = batch
                .iter()
                .find(|(_, (name, _))| name.as_str() == problem.path);
            problems.extend(source.map(|(file, _)| FileProblem {
                path: file.path.display().to_string(),
                line: line_of(&problem.message, file).unwrap_or(0),
                ..problem
            }));
        }
    }
    problems
}

/// The line of the first option whose name `message` has in quotes, as the generator writes an
/// unknown option.
fn line_of(message: &str, file: &SourceFile) -> Option<usize> {
    let lines = parse_source(&file.content).ok()?;
    let line = lines
        .iter()
        .find(|line| message.contains(&format!("'{}'", line.option.name)))?;
    Some(line.line)
}

/// A unit file for systemd to check. In that of a Quadlet, podman's sections are hidden, and the lines
/// keep their numbers.
pub(crate) fn for_systemd(text: String) -> String {
    let file = text
        .contains(model::requirements::QUADLET)
        .then(|| UnitFile::parse(text.as_bytes()).ok());
    let Some(quadlet) = file.flatten().as_ref().and_then(Quadlet::of) else {
        return text;
    };
    let own = [quadlet.kind().section(), "Quadlet"].map(|section| format!("[{section}]"));
    let lines = text.lines().map(|line| {
        if own.iter().any(|header| header == line.trim()) {
            "[X-Podman]"
        } else {
            line
        }
    });
    let mut text = Vec::from_iter(lines).join("\n");
    // as in `Requires=db.container`
    for used in quadlet.uses() {
        text = text.replace(&used.name.to_string(), used.service.as_str());
    }
    text + "\n[Service]\nExecStart=podman\n"
}
