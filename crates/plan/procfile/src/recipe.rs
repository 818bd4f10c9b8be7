//! Writes a Dockerfile for a project that has none. It belongs to the user from then on.
//!
//! The files below this one say what a language needs. The dependencies are installed before the
//! code is copied, so that a release sends only the layers with the code.

mod go;
mod node;
pub(crate) mod python;
mod ruby;
mod version;

use crate::{Converter, Place, Problem, WEB};

/// The name of the new file if the project has a Dockerfile already.
pub(crate) const SECOND_FILE: &str = "Dockerfile.flotilla";

/// Frameworks put the variables with these prefixes into the pages when they are built.
const PUBLIC_PREFIXES: [&str; 5] = [
    "NEXT_PUBLIC_",
    "NUXT_PUBLIC_",
    "PUBLIC_",
    "REACT_APP_",
    "VITE_",
];

const USER: &str = "RUN useradd --home-dir /app app && install -d -o app -g app /app";
const COPY: &str = "COPY --chown=app:app";

#[derive(Clone, Copy, PartialEq, Eq)]
enum Language {
    Ruby,
    Python,
    Go,
    Node,
}

/// In the order of precedence: other languages have a `package.json` for their assets. Each has the
/// files that show its use, and the beginnings of its programs' names.
const LANGUAGES: [(Language, &[&str], &[&str]); 4] = [
    (
        Language::Ruby,
        &["Gemfile"],
        &["bundle", "rails", "ruby", "puma"],
    ),
    (
        Language::Python,
        &[
            "requirements.txt",
            "pyproject.toml",
            "Pipfile",
            "setup.py",
            "manage.py",
        ],
        &["python", "gunicorn", "uvicorn", "uwsgi", "flask"],
    ),
    (Language::Go, &["go.mod"], &[]),
    (
        Language::Node,
        &["package.json"],
        &["node", "npm", "yarn", "pnpm", "npx"],
    ),
];

/// What a language contributes to the Dockerfile.
#[derive(Default)]
struct Part {
    /// The image with the language.
    image: String,
    /// Where its version comes from, for a comment.
    origin: String,
    /// The Debian packages.
    packages: Vec<String>,
    /// The instructions that run as root.
    setup: Vec<String>,
    /// The files that `install` needs; empty for the whole project.
    manifests: Vec<String>,
    install: Vec<String>,
    build: Vec<String>,
    /// The directories with assets whose names change with their content.
    assets: Vec<String>,
}

impl Converter<'_> {
    /// Returns the text of the Dockerfile.
    pub(crate) fn write_recipe(&mut self) -> Result<String, Problem> {
        let language = self
            .main_language()
            .ok_or_else(|| self.unknown_language())?;
        let main = match language {
            Language::Ruby => ruby::part(self),
            Language::Python => python::part(self),
            Language::Go => go::part(self),
            Language::Node => node::part(self),
        };
        let has_assets_for_node = language != Language::Node && node::builds_assets(self);
        let node = has_assets_for_node.then(|| node::part(self));
        let parts = Vec::from_iter(node.iter().chain([&main]));
        self.options
            .assets
            .extend(parts.iter().flat_map(|part| part.assets.clone()));

        let own_packages = self.read_aptfile();
        let mut lines = vec![
            "# Written by \"fleetctl convert --dockerfile\". The file is yours: no command changes it.".to_owned(),
            format!("# {}", main.origin),
            format!("FROM {}{}", main.image, if language == Language::Go { " AS build" } else { "" }),
        ];
        lines.extend(install_packages(main.packages.iter().chain(&own_packages)));
        if let Some(node) = &node {
            lines.push(format!(
                "# {}\nCOPY --from={} /usr/local /opt/node",
                node.origin, node.image
            ));
            lines.push("ENV PATH=/opt/node/bin:$PATH".to_owned());
        }
        lines.push(USER.to_owned());
        lines.extend(parts.iter().flat_map(|part| part.setup.clone()));
        lines.push("WORKDIR /app\nUSER app\n".to_owned());
        lines.extend(self.steps(&parts));
        if language == Language::Go {
            lines.push("\nFROM docker.io/library/debian:stable-slim".to_owned());
            let packages = ["ca-certificates", "tzdata"].map(str::to_owned);
            lines.extend(install_packages(packages.iter().chain(&own_packages)));
            lines.push(format!(
                "{USER}\n{COPY} --from=build /app /app\nWORKDIR /app\nUSER app"
            ));
            lines.push("ENV PATH=/app/bin:$PATH".to_owned());
        }
        lines.push("\nENV HOME=/app PORT=5000\nEXPOSE 5000".to_owned());
        Ok(lines.join("\n") + "\n")
    }

    /// The instructions that copy, install and build.
    fn steps(&self, parts: &[&Part]) -> Vec<String> {
        let run = |command: &String| format!("RUN {command}");
        let (early, late): (Vec<&Part>, Vec<&Part>) =
            parts.iter().partition(|part| !part.manifests.is_empty());
        let mut lines = Vec::new();
        for part in early {
            lines.push(format!("{COPY} {} ./", part.manifests.join(" ")));
            lines.extend(part.install.iter().map(run));
        }
        lines.push(format!("{COPY} . ."));
        let given = self
            .options
            .build_arguments
            .iter()
            .filter_map(|it| it.split('=').next());
        let public = self.variables.keys().map(String::as_str);
        let public = public.filter(|name| PUBLIC_PREFIXES.iter().any(|it| name.starts_with(it)));
        let arguments = std::collections::BTreeSet::from_iter(given.chain(public));
        lines.extend(arguments.iter().map(|name| format!("ARG {name}")));
        lines.extend(late.iter().flat_map(|part| &part.install).map(run));
        lines.extend(parts.iter().flat_map(|part| &part.build).map(run));
        // podman would create the parents of a mount for root
        let uploads = self
            .options
            .uploads
            .iter()
            .filter_map(|it| crate::uploads::plain(it));
        let inner = uploads.filter(|path| !path.starts_with('/'));
        let directories =
            Vec::from_iter(self.options.assets.iter().cloned().chain(inner)).join(" ");
        lines.extend((!directories.is_empty()).then(|| format!("RUN mkdir -p {directories}")));
        // a secret exists only while one instruction runs
        let ids = self
            .options
            .build_secrets
            .iter()
            .map(|it| crate::build::secret_id(it));
        let mounts = String::from_iter(
            ids.clone()
                .map(|id| format!("--mount=type=secret,id={id},mode=0444 ")),
        );
        let variables = ids.filter(|id| crate::is_name(id));
        let exports = String::from_iter(
            variables.map(|id| format!("export {id}=\"$(cat /run/secrets/{id})\" && ")),
        );
        let with_secrets = |line: String| match line.strip_prefix("RUN ") {
            Some(command) if !command.starts_with("mkdir") => {
                format!("RUN {mounts}{exports}{command}")
            }
            _ => line,
        };
        lines.into_iter().map(with_secrets).collect()
    }

    /// The language of the process `web`, or else the first one of which the project has a file.
    fn main_language(&self) -> Option<Language> {
        let web = self.processes.get(WEB).and_then(|it| it.command.as_deref());
        let program = web
            .unwrap_or_default()
            .split(' ')
            .find(|word| !word.contains('='));
        let runs = |programs: &[&str]| {
            programs
                .iter()
                .any(|it| program.is_some_and(|name| name.starts_with(it)))
        };
        let is_foreign = self.foreign_language().is_some();
        let has = |marks: &[&str]| !is_foreign && marks.iter().any(|mark| self.project.has(mark));
        let found = LANGUAGES.iter().find(|(_, _, programs)| runs(programs));
        Some(
            found
                .or(LANGUAGES.iter().find(|(_, marks, _)| has(marks)))?
                .0,
        )
    }

    fn unknown_language(&self) -> Problem {
        let covered = "--dockerfile covers Python, Node.js, Ruby and Go";
        match self.foreign_language() {
            Some((file, language)) => Place::of_file(file).says(format!(
                "{covered}; write a Dockerfile for {language}, and convert without that option"
            )),
            None => Place::of_file("--dockerfile").says(format!(
                "{covered}, and the project has no requirements.txt, pyproject.toml, package.json, Gemfile or go.mod"
            )),
        }
    }

    /// The command for a project without the process `web`, as Heroku's buildpacks choose it.
    pub(crate) fn default_web(&self) -> Option<String> {
        match self.main_language()? {
            Language::Ruby => ruby::default_web(self),
            Language::Python => python::default_web(self),
            Language::Go => go::default_web(self),
            Language::Node => node::default_web(self),
        }
    }

    /// The names of the Debian packages in `Aptfile`.
    pub(crate) fn read_aptfile(&mut self) -> Vec<String> {
        let is_name = |word: &str| {
            word.starts_with(char::is_alphanumeric)
                && word
                    .chars()
                    .all(|char| char.is_ascii_alphanumeric() || "+-.".contains(char))
        };
        let mut packages = Vec::new();
        for (number, line) in (1..).zip(self.text("Aptfile").lines()) {
            let words = line
                .split('#')
                .next()
                .unwrap_or_default()
                .split_whitespace();
            if words.clone().all(is_name) {
                packages.extend(words.map(str::to_owned));
            } else {
                let message = "only the names of Debian's packages are converted; install this one in a Dockerfile";
                self.note(Place::new("Aptfile", number), message);
            }
        }
        packages
    }

    /// Those of `files` that the project has, and that its build gets.
    fn existing(&self, files: &[&str]) -> Vec<String> {
        let rules = self.text(".gitignore") + "\n" + &self.text(".dockerignore");
        let is_ignored = |file: &str| {
            rules
                .lines()
                .any(|it| it.trim().trim_start_matches(['*', '/']) == file)
        };
        let found = files
            .iter()
            .filter(|file| self.project.has(file) && !is_ignored(file));
        found.map(|file| (*file).to_owned()).collect()
    }

    /// The packages of those rows whose library is a dependency of the project.
    fn packages_for(&self, lock: &str, rows: &[(&str, &str)]) -> Vec<String> {
        let words = crate::advice::words(lock);
        let needed = rows.iter().filter(|(library, _)| words.contains(*library));
        let packages = needed.flat_map(|(_, packages)| packages.split(' '));
        ["build-essential", "ca-certificates", "git", "pkg-config"]
            .into_iter()
            .chain(packages)
            .map(str::to_owned)
            .collect()
    }
}

fn install_packages<'a>(packages: impl Iterator<Item = &'a String>) -> Option<String> {
    let packages = Vec::from_iter(std::collections::BTreeSet::from_iter(
        packages.map(String::as_str),
    ));
    (!packages.is_empty()).then(|| {
        format!(
            "RUN apt-get update && apt-get install --yes --no-install-recommends \\\n        {} \\\n    && rm -rf /var/lib/apt/lists/*",
            packages.join(" ")
        )
    })
}
