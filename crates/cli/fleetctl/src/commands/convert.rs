//! `fleetctl convert SOURCE [DIRECTORY]`: writes units for an application that was made for another tool.

mod compose_file;
mod copied_secrets;
mod dotenv;
mod project;
pub(crate) mod written;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::ensure;
use clap::Args;
use clap::error::ErrorKind;

/// Write units for a project with a Procfile or a Dockerfile, or for a Compose file
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Directory of a project, or a Compose or Swarm stack file
    file: PathBuf,
    /// Directory for the units, whose names begin with its name [default for a project: deploy/NAME in it]
    directory: Option<PathBuf>,
    /// Turn the labels of Traefik and Caddy in a Compose file into Domain=
    #[arg(long)]
    front: bool,
    #[command(flatten)]
    project: project::Options,
}

const HELP: &str = "\
Of a project, it reads Procfile, Dockerfile, app.json and .env. Without a Dockerfile, nothing builds
the project; --dockerfile writes one. A second run keeps your edits, and all credentials.

A Compose file becomes Quadlets in a new directory. Its variables come from the environment and from
.env beside it. Secrets, env_file and variables that look like passwords become files in
DIRECTORY/credentials.

What cannot be converted is named with its line. The rest is written, and the exit code is 1. Notes
point out where the result behaves differently. The cluster is not contacted.

Examples:
  fleetctl convert shop --dockerfile --domain shop.example.com --postgres --uploads media
  fleetctl apply shop/deploy/shop
  fleetctl convert compose.yaml paperless";

pub(crate) fn run(options: &Options) -> anyhow::Result<ExitCode> {
    let (source, directory) = (&options.file, options.directory.as_deref());
    if source.is_dir() {
        return project::run(source, directory, &options.project);
    }
    if ["Procfile", "Dockerfile", "Containerfile"]
        .iter()
        .any(|name| source.ends_with(name))
    {
        return project::run(&source.with_file_name(""), directory, &options.project);
    }
    let source_name = source.display();
    ensure!(
        options.project == project::Options::default(),
        "{source_name} is no directory; options such as --domain and --postgres are for the directory of a project"
    );
    let Some(directory) = directory else {
        let message = format!(
            "{source_name} is no directory of a project; a Compose file needs <DIRECTORY>\n"
        );
        clap::Error::raw(ErrorKind::MissingRequiredArgument, message).exit();
    };
    compose_file::run(source, directory, options.front)
}

/// Names the files of a project that exist and are left out: broken links, and the named pipes that
/// secret managers create. Reading a pipe could block forever.
fn note_unreadable(project: &Path, names: &[&str]) {
    for name in names {
        let path = project.join(name);
        let kind = match path.metadata() {
            Err(_) if path.is_symlink() => "a link without a target",
            // `.env` may be a virtual environment of Python
            Ok(found) if !found.is_file() && !found.is_dir() => "a named pipe or a device",
            _ => continue,
        };
        let remedy = if *name == ".env" {
            "after the first apply, add its variables with \"fleetctl credential set --set SET\""
        } else {
            "replace it with a file, and convert again"
        };
        terminal::output::eprint(&format!(
            "{name}: note: it is {kind}, and is not read; {remedy}"
        ));
    }
}
