//! What the section `[X-Build]` of a container asks for. Its options are named as those of a Quadlet's
//! `[Build]`. Only fleetctl reads it, so it needs no release of the machines.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, bail, ensure};
use model::content::Digest;
use serde::{Deserialize, Serialize};
use unitfile::UnitFile;

use super::Context;
use crate::local_file::{self, MAX_SOURCE_BYTES};

pub(crate) const SECTION: &str = "X-Build";

const OPTIONS: [&str; 6] = ["Assets", "BuildArg", "File", "On", "Secret", "Target"];

/// The names of a Dockerfile, in the order in which podman looks for them.
const DOCKERFILES: [&str; 2] = ["Containerfile", "Dockerfile"];

/// Where an image is built: `On=`.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Location {
    /// On this computer, if it has the engine.
    Unspecified,
    /// On this computer, if it has the engine and the machines' processor.
    Auto,
    Here,
    Cluster,
}

/// One build. It has no path of this computer, so that a machine can carry it out.
#[derive(Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Request {
    pub(crate) image: String,
    pub(super) dockerfile: String,
    pub(super) target: Option<String>,
    /// Each is `NAME=VALUE`.
    pub(super) arguments: Vec<String>,
    /// The values by ID.
    pub(crate) secrets: BTreeMap<String, Vec<u8>>,
    /// The directories in the image whose files of the previous release are kept.
    pub(super) assets: Vec<String>,
    /// The ID and the manifest of the image that the unit has now.
    pub(crate) earlier: Option<(Digest, Digest)>,
    pub(crate) is_dry_run: bool,
}

/// The values of an option since its last empty one.
fn values<'a>(file: &'a UnitFile, option: &'a str) -> Vec<&'a str> {
    let all = Vec::from_iter(file.values(SECTION, option));
    all.rsplit(|value| value.is_empty())
        .next()
        .unwrap_or_default()
        .to_vec()
}

impl Location {
    pub(crate) fn of(file: &UnitFile) -> Result<Location> {
        Ok(match values(file, "On").pop() {
            None => Location::Unspecified,
            Some("auto") => Location::Auto,
            Some("here") => Location::Here,
            Some("cluster") => Location::Cluster,
            Some(other) => bail!("[{SECTION}] has On={other}; expected auto, here or cluster"),
        })
    }
}

impl Request {
    /// Reads the request of a unit, and checks that the engine gets no secret as a file of the project.
    pub(crate) fn read(
        file: &UnitFile,
        (engine, image): (&str, &str),
        project: &Path,
        credentials: &Path,
    ) -> Result<(Request, Context)> {
        if let Some(option) = file
            .section(SECTION)
            .find(|it| !OPTIONS.contains(&&*it.name))
        {
            bail!(
                "[{SECTION}] has no option {}=; it has {}",
                option.name,
                OPTIONS.join(", ")
            );
        }
        let usual = || {
            DOCKERFILES
                .into_iter()
                .find(|name| project.join(name).is_file())
        };
        let name = values(file, "File").pop().or_else(usual).with_context(|| {
            format!(
                "{} has no Dockerfile; correct or remove Project=",
                project.display()
            )
        })?;
        let dockerfile = local_file::read(&project.join(name), MAX_SOURCE_BYTES)
            .with_context(|| format!("cannot read {}", project.join(name).display()))?;
        let context = Context::new(project, name, engine)?;
        context.ensure_ignored(credentials)?;
        context.ensure_ignored(&project.join(".env"))?;
        let secrets = values(file, "Secret")
            .into_iter()
            .map(|it| secret(it, &context));
        let request = Request {
            image: image.to_owned(),
            dockerfile: unitfile::decode_lossy(&dockerfile).to_string(),
            target: values(file, "Target").pop().map(str::to_owned),
            arguments: values(file, "BuildArg")
                .into_iter()
                .map(argument)
                .collect::<Result<_>>()?,
            secrets: secrets.collect::<Result<_>>()?,
            assets: values(file, "Assets")
                .into_iter()
                .map(str::to_owned)
                .collect(),
            ..Request::default()
        };
        let is_plain = |char: char| char.is_alphanumeric() || "/._-".contains(char);
        ensure!(
            request
                .assets
                .iter()
                .all(|it| it.starts_with('/') && it.chars().all(is_plain)),
            "expected a whole path without special characters in Assets=, such as /app/public/assets"
        );
        Ok((request, context))
    }
}

fn variable(name: &str) -> Result<String> {
    std::env::var(name)
        .ok()
        .with_context(|| format!("the build needs the variable {name}; export it before you apply"))
}

fn argument(text: &str) -> Result<String> {
    Ok(if text.contains('=') {
        text.to_owned()
    } else {
        format!("{text}={}", variable(text)?)
    })
}

/// Reads `id=ID,src=FILE`, `id=ID,env=VARIABLE`, or the name of a variable.
fn secret(text: &str, context: &Context) -> Result<(String, Vec<u8>)> {
    let id = procfile::secret_id(text);
    let field = |name: &str| text.split(',').find_map(|field| field.strip_prefix(name));
    let value = match field("src=").or(field("source=")) {
        Some(source) => {
            let in_home = source.strip_prefix("~/").zip(std::env::home_dir());
            let path: PathBuf =
                in_home.map_or(context.project.join(source), |(rest, home)| home.join(rest));
            context.ensure_ignored(&path)?;
            local_file::read(&path, MAX_SOURCE_BYTES)
                .with_context(|| format!("cannot read {}", path.display()))?
        }
        None => variable(field("env=").unwrap_or(id))?.into_bytes(),
    };
    Ok((id.to_owned(), value))
}
