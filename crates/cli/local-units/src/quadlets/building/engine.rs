//! Runs `podman build` or `docker build`.

use std::io::{self, BufRead as _, BufReader};
use std::path::Path;
use std::time::Duration;

use anyhow::{Result, ensure};
use os::command;
use os::program::{Guard, Run};
use tokio::process::Command;

use super::assets::{BUILT_TAG, other_tag};
use super::{Context, Request};

/// The limit of a command that reads or names an image.
pub(super) const LIMIT: Duration = Duration::from_secs(60);

/// Shorter parts of a secret are not hidden in the output: they would match ordinary words.
const MIN_HIDDEN: usize = 6;

/// podman or Docker.
pub(crate) struct Engine<'a> {
    pub(crate) program: &'a str,
    /// Further options of each build.
    pub(crate) options: Vec<String>,
    /// Gets each line of the output. Without it, a build without secrets writes to the terminal itself.
    pub(crate) log: Option<fn(&str)>,
}

impl Engine<'_> {
    /// Whether the program is installed, and reaches its daemon or virtual machine.
    pub(crate) async fn is_usable(program: &str) -> bool {
        command!(program, "version").run(LIMIT).await.is_ok()
    }

    /// Removes an image. podman removes its cached steps with it, and Docker needs a command for that.
    pub(crate) async fn forget(program: &str, image: &str) {
        for name in [image, &other_tag(image, BUILT_TAG)] {
            // the second name exists only with `Assets=`
            _ = command!(program, "rmi", name).run(LIMIT).await;
        }
        if program == "docker" {
            terminal::output::eprint(
                "Docker's cache still has the image; run \"docker builder prune\"",
            );
        }
    }

    /// Builds a project of this computer.
    pub(crate) async fn build(&self, request: &Request, context: &Context) -> Result<()> {
        self.build_in(request, &context.project, Path::new(&context.dockerfile))
            .await
    }

    /// The engine's cache makes a build quick if nothing has changed, and gives the same image.
    pub(super) async fn build_in(
        &self,
        request: &Request,
        directory: &Path,
        dockerfile: &Path,
    ) -> Result<()> {
        let previous = self.name_previous(request).await;
        let mut build = self.command(&request.image, dockerfile);
        build.args(request.target.iter().map(|it| format!("--target={it}")));
        build.args(
            request
                .arguments
                .iter()
                .map(|it| format!("--build-arg={it}")),
        );
        // every user of this computer can see arguments, and a podman in a virtual machine takes only files
        let secrets = tempfile::tempdir_in(
            std::env::var_os("RUNTIME_DIRECTORY").map_or_else(std::env::temp_dir, Into::into),
        )?;
        for (index, (id, value)) in request.secrets.iter().enumerate() {
            let path = secrets.path().join(index.to_string());
            io::Write::write_all(&mut os::file::create(&path, 0o600)?, value)?;
            build.arg(format!("--secret=id={id},src={}", path.display()));
        }
        self.run(build, directory, request).await?;
        self.keep_assets(request, previous).await
    }

    pub(super) fn command(&self, image: &str, dockerfile: &Path) -> Command {
        let mut build = command!(
            self.program,
            "build",
            format!("--tag={image}"),
            "--file",
            dockerfile
        );
        // podman's own format ignores SHELL, and Docker's attestations make each image a new one
        build
            .env("BUILDAH_FORMAT", "docker")
            .env("BUILDX_NO_DEFAULT_ATTESTATIONS", "1");
        build.args(&self.options);
        build
    }

    /// Runs a build of `directory`, and hides the secrets in its output.
    pub(super) async fn run(
        &self,
        mut build: Command,
        directory: &Path,
        request: &Request,
    ) -> Result<()> {
        build.arg(".").current_dir(directory).stdout(io::stderr());
        let mut printing = None;
        if self.log.is_some() || !request.secrets.is_empty() {
            let (output, input) = io::pipe()?;
            build.stdout(input.try_clone()?).stderr(input);
            let (log, hidden) = (
                self.log.unwrap_or(terminal::output::eprint),
                hidden_texts(request),
            );
            printing = Some(os::task::spawn_blocking(move || {
                for line in BufReader::new(output).split(b'\n').map_while(Result::ok) {
                    let line = String::from_utf8_lossy(&line).replace(['\0', '\r'], "");
                    log(&hidden
                        .iter()
                        .fold(line, |line, secret| line.replace(secret, "***")));
                }
            }));
        }
        let mut child = build.kill_on_drop(true).start_interactive()?;
        // the output ends only when the command's copies of the pipe are closed
        drop(build);
        let _child_ends_with_this_process = Guard::of(&child)?;
        let status = child.wait().await?;
        if let Some(printing) = printing {
            printing.await?;
        }
        ensure!(
            status.success(),
            "{} build has failed ({status})",
            self.program
        );
        Ok(())
    }
}

/// The lines of the secrets, and the values in lines such as `_authToken=VALUE`.
fn hidden_texts(request: &Request) -> Vec<String> {
    let texts = Vec::from_iter(
        request
            .secrets
            .values()
            .map(|it| String::from_utf8_lossy(it)),
    );
    let lines = texts.iter().flat_map(|text| text.lines());
    let values = lines
        .clone()
        .filter_map(|line| Some(line.split_once('=')?.1));
    let parts = lines
        .chain(values)
        .map(|part| part.trim_matches([' ', '"', '\'']));
    parts
        .filter(|part| part.len() >= MIN_HIDDEN)
        .map(str::to_owned)
        .collect()
}
