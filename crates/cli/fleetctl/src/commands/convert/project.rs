//! Writes the units for a project with a Procfile or a Dockerfile.

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use clap::Args;
use local_units::local_file::{self, MAX_SOURCE_BYTES};
use model::domain::Domain;
use model::requirements::{DOMAIN, standard_spelling};
use os::program::Run as _;
use procfile::{Conversion, Dockerfile, Postgres, Project};
use terminal::output;
use uuid::Uuid;

use super::written::Written;

/// The files of a project that a conversion reads.
const SOURCES: [&str; 5] = [
    ".env",
    "app.json",
    "Containerfile",
    "Dockerfile",
    "Procfile",
];

/// What an application needs beside its processes.
#[derive(Debug, Default, PartialEq, Args)]
#[group(skip)]
pub(super) struct Options {
    /// Serve the process web at this host name; can be repeated
    #[arg(long, value_name = "HOST", value_parser = domain)]
    domain: Vec<Domain>,
    /// Write a Dockerfile that builds the project: Python, Node.js, Ruby or Go
    #[arg(long)]
    dockerfile: bool,
    /// Ship the project's files, although it has a Dockerfile
    #[arg(long, conflicts_with_all = ["dockerfile", "build_arg", "build_secret"])]
    no_dockerfile: bool,
    /// Give the build an argument; without a value, apply takes it from its environment
    #[arg(long, value_name = "NAME[=VALUE]", value_parser = build_argument)]
    build_arg: Vec<String>,
    /// Give the build a secret: id=ID,src=FILE, or the name of a variable of apply's environment
    #[arg(long, value_name = "SECRET", value_parser = build_secret)]
    build_secret: Vec<String>,
    /// Keep the previous release's files in this directory available; can be repeated
    #[arg(long, value_name = "DIR")]
    assets: Vec<String>,
    /// Keep the files that the application writes to this directory; can be repeated
    #[arg(long, value_name = "DIR")]
    uploads: Vec<String>,
    /// Add PostgreSQL, at $DATABASE_URL
    #[arg(long)]
    postgres: bool,
    /// Add a PostgreSQL that loses no commit, with point-in-time recovery
    #[arg(long, conflicts_with = "postgres")]
    postgres_ha: bool,
    /// Add Redis, at $REDIS_URL
    #[arg(long)]
    redis: bool,
}

fn domain(text: &str) -> Result<Domain, &'static str> {
    Domain::parse(&standard_spelling(DOMAIN, text))
        .ok_or("expected a host name such as shop.example.com")
}

fn build_argument(text: &str) -> Result<String, &'static str> {
    let is_one_line = !text.contains(char::is_control) && !text.ends_with('\\');
    (is_one_line && procfile::is_name(text.split('=').next().unwrap_or(text)))
        .then(|| text.to_owned())
        .ok_or("expected NAME=VALUE on one line, or NAME")
}

fn build_secret(text: &str) -> Result<String, &'static str> {
    let is_id = procfile::is_name(&procfile::secret_id(text).replace(['-', '.'], "_"));
    (is_id && !text.contains(char::is_control))
        .then(|| text.to_owned())
        .ok_or("expected id=ID,src=FILE or id=ID,env=VARIABLE, or the name of a variable; never the value")
}

/// Converts the project in `source`, and writes its units to `directory`. The default for the
/// project `shop` is `shop/deploy/shop`.
pub(super) fn run(source: &Path, directory: Option<&Path>, options: &Options) -> Result<ExitCode> {
    let project = resolve(source)?;
    let default = || {
        source
            .strip_prefix(".")
            .unwrap_or(source)
            .join("deploy")
            .join(name_of(&project))
    };
    let directory = directory.map_or_else(default, Path::to_owned);
    let units = resolve(&directory)?;
    let name = name_of(&units);
    ensure!(
        !name.is_empty(),
        "{} gives the units no name; name a directory such as deploy/shop",
        directory.display()
    );
    let mut written = Written::open(&directory)?;
    let has = |program| os::program::find(program).is_ok();
    let project_path = relative(&units, &project);
    let settings = procfile::Options {
        name,
        project_path: project_path.display().to_string(),
        units_path: units
            .strip_prefix(&project)
            .ok()
            .map(|path| path.display().to_string()),
        engine: if has("docker") && !has("podman") {
            "docker"
        } else {
            "podman"
        }
        .to_owned(),
        domains: options.domain.clone(),
        uploads: options.uploads.clone(),
        assets: options.assets.clone(),
        dockerfile: match (options.dockerfile, options.no_dockerfile) {
            (true, _) => Dockerfile::Write,
            (_, true) => Dockerfile::Ignore,
            _ => Dockerfile::IfPresent,
        },
        build_arguments: options.build_arg.clone(),
        build_secrets: options.build_secret.clone(),
        earlier: written.earlier(),
        postgres: options
            .postgres
            .then_some(Postgres::Volume)
            .or(options.postgres_ha.then_some(Postgres::Patroni)),
        has_redis: options.redis,
    };
    super::note_unreadable(&project, &SOURCES);
    let conversion =
        procfile::convert(&Directory(project), settings).map_err(|problem| anyhow!("{problem}"))?;
    written.record_options(options.arguments())?;
    // extend files such as `.gitignore` first, so that they cover each secret when it is written
    for (path, text) in &conversion.additions {
        let path = source.join(path);
        append(&path, text).with_context(|| format!("Error writing {}", path.display()))?;
    }
    let is_current = written.update(&project_path, &conversion)?;
    report(&conversion, &directory);
    Ok(crate::commands::exit_code(
        is_current && conversion.problems.is_empty(),
    ))
}

impl Options {
    /// The names of the given options. A later conversion must repeat them, or the application
    /// would lose its data or its domain.
    fn arguments(&self) -> Vec<&'static str> {
        let all = [
            ("--domain", !self.domain.is_empty()),
            ("--uploads", !self.uploads.is_empty()),
            ("--no-dockerfile", self.no_dockerfile),
            ("--build-arg", !self.build_arg.is_empty()),
            ("--build-secret", !self.build_secret.is_empty()),
            ("--postgres", self.postgres),
            ("--postgres-ha", self.postgres_ha),
            ("--redis", self.redis),
        ];
        all.into_iter()
            .filter_map(|(name, is_given)| is_given.then_some(name))
            .collect()
    }
}

fn report(conversion: &Conversion, directory: &Path) {
    for note in &conversion.notes {
        output::eprint(&format!("{}: note: {}", note.place, note.message));
    }
    for problem in &conversion.problems {
        output::eprint(&problem.to_string());
    }
    if !conversion.packages.is_empty() {
        let packages = Vec::from_iter(conversion.packages.iter().map(String::as_str)).join(" ");
        output::print(&format!("Each server needs: apt install {packages}"));
    }
    output::print(&format!(
        "Deploy it with: fleetctl apply {}",
        directory.display()
    ));
}

fn append(path: &Path, text: &str) -> std::io::Result<()> {
    let verb = if path.exists() { "Extended" } else { "Wrote" };
    fs::create_dir_all(path.with_file_name(""))?;
    File::options()
        .create(true)
        .append(true)
        .open(path)?
        .write_all(text.as_bytes())?;
    if !text.is_empty() {
        output::print(&format!(
            "{verb} {}",
            path.strip_prefix(".").unwrap_or(path).display()
        ));
    }
    Ok(())
}

fn name_of(path: &Path) -> String {
    procfile::safe_name(&path.file_name().unwrap_or_default().to_string_lossy())
}

/// Returns the absolute path without links. The end of it need not exist.
fn resolve(path: &Path) -> Result<PathBuf> {
    let path = Path::new(".").join(path);
    let existing = path
        .ancestors()
        .find(|parent| parent.exists())
        .unwrap_or(&path);
    let resolved = existing
        .canonicalize()
        .with_context(|| format!("Error reading {}", existing.display()))?;
    Ok(resolved.join(path.strip_prefix(existing)?))
}

/// The relative path between two absolute directories: `../..` from `/app/deploy/shop` to `/app`.
fn relative(from: &Path, to: &Path) -> PathBuf {
    let common = from
        .iter()
        .zip(to)
        .take_while(|(own, other)| own == other)
        .count();
    from.iter()
        .skip(common)
        .map(|_| "..".as_ref())
        .chain(to.iter().skip(common))
        .collect()
}

struct Directory(PathBuf);

impl Project for Directory {
    fn read(&self, path: &str) -> Result<Option<String>, String> {
        // `.env` may be a virtual environment of Python
        let path = Some(self.0.join(path)).filter(|path| path.is_file());
        let bytes = path
            .map(|path| local_file::read(&path, MAX_SOURCE_BYTES))
            .transpose();
        let text = bytes
            .map_err(|error| error.to_string())?
            .map(|bytes| unitfile::decode_lossy(&bytes).to_string());
        match text {
            Some(text) if text.contains([char::REPLACEMENT_CHARACTER, '\0']) => {
                Err("the text is not UTF-8; save it in that encoding".to_owned())
            }
            text => Ok(text),
        }
    }

    fn has(&self, path: &str) -> bool {
        self.0.join(path).exists()
    }

    fn list(&self, path: &str) -> Vec<String> {
        let names =
            os::file::entries(self.0.join(path)).flat_map(|it| it.file_name().into_string());
        Vec::from_iter(std::collections::BTreeSet::from_iter(names))
    }

    fn tracked_despite_rules(&self) -> Vec<String> {
        let mut list = os::command!(
            "git",
            "-c",
            "core.fsmonitor=false",
            "ls-files",
            "--cached",
            "--ignored",
            "--exclude-standard"
        );
        // without git or a repository, no file is tracked
        let printed = list
            .current_dir(&self.0)
            .run_blocking(Duration::from_secs(60));
        printed
            .unwrap_or_default()
            .lines()
            .map(str::to_owned)
            .collect()
    }

    fn new_secret(&self) -> String {
        format!("{}{}", Uuid::new_v4().simple(), Uuid::new_v4().simple())
    }
}
