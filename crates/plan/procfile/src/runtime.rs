//! How the commands of an application run: in its image, or among its shipped files.

use std::collections::BTreeMap;

use model::files::check_path;
use unitfile::quote_argument;

use crate::command::container_arguments;
use crate::{Converter, Place, Problem, Project, WEB, read};

/// Where a service finds the project.
const APP: &str = "/opt/fleet/%N/app";

/// `$PORT` in an image without `EXPOSE`, as with Dokku.
const DEFAULT_PORT: u16 = 5000;

/// What a language needs if there is no image.
pub(crate) struct Language {
    /// A project uses the language if it has one of these files.
    marks: &'static [&'static str],
    packages: &'static [&'static str],
    /// The directory with the dependencies or the program.
    pub(crate) built: &'static str,
    /// The command that fills `built`.
    build: &'static str,
    /// The directory with its programs.
    programs: &'static str,
    variables: &'static str,
}

const LANGUAGES: [Language; 5] = [
    Language {
        marks: &[
            "requirements.txt",
            "pyproject.toml",
            "Pipfile",
            "setup.py",
            "manage.py",
        ],
        packages: &["python3", "python-is-python3"],
        built: "vendor",
        build: "/usr/bin/python3 -m pip install --target vendor -r requirements.txt",
        programs: "vendor/bin",
        variables: "PYTHONPATH=/opt/fleet/%N/app:/opt/fleet/%N/app/vendor PYTHONUNBUFFERED=1 FORWARDED_ALLOW_IPS=*",
    },
    Language {
        marks: &["package.json"],
        packages: &["nodejs", "npm"],
        built: "node_modules",
        build: "npm ci && npm run build --if-present",
        programs: "node_modules/.bin",
        variables: "NODE_ENV=production",
    },
    Language {
        marks: &["Gemfile"],
        packages: &["ruby", "ruby-bundler"],
        built: "vendor",
        build: "BUNDLE_PATH=vendor/bundle bundle install",
        programs: "bin",
        variables: "BUNDLE_PATH=vendor/bundle RACK_ENV=production RAILS_ENV=production RAILS_LOG_TO_STDOUT=1",
    },
    Language {
        marks: &["composer.json"],
        packages: &["php-cli"],
        built: "vendor",
        build: "composer install --no-dev",
        programs: "vendor/bin",
        variables: "",
    },
    Language {
        marks: &["go.mod"],
        packages: &[],
        built: "bin",
        build: "CGO_ENABLED=0 GOOS=linux go build -o bin/ ./...",
        programs: "bin",
        variables: "",
    },
];

pub(crate) enum Runtime {
    Image(Image),
    Files,
}

/// What the last stage of a Dockerfile says.
#[derive(Clone, Default)]
pub(crate) struct Image {
    port: Option<u16>,
    directory: String,
    /// The lines `VOLUME`.
    volumes: Vec<(Place, String)>,
}

impl Runtime {
    pub(crate) fn of(project: &dyn Project) -> Result<Runtime, Problem> {
        for file in ["Containerfile", "Dockerfile"] {
            if let Some(text) = read(project, file)? {
                return Ok(Runtime::Image(Image::of(file, &text)));
            }
        }
        Ok(Runtime::Files)
    }

    /// The port that the project expects in `$PORT`.
    pub(crate) fn port(&self) -> u16 {
        match self {
            Runtime::Image(image) => image.port.unwrap_or(DEFAULT_PORT),
            Runtime::Files => DEFAULT_PORT,
        }
    }
}

impl Image {
    /// Reads a Dockerfile. `image` describes the stage that is being read, `stage` is its name, and
    /// `stages` has the finished ones by name.
    fn of(file: &'static str, text: &str) -> Image {
        let (mut stages, mut stage, mut image) = (BTreeMap::new(), None, Image::default());
        let mut variables = BTreeMap::new();
        for (number, line) in (1..).zip(text.lines()) {
            let mut words = line
                .split_whitespace()
                .filter(|word| !word.starts_with("--"));
            let (keyword, first) = (
                words.next().unwrap_or_default(),
                words.next().unwrap_or_default().trim_matches('"'),
            );
            match keyword.to_uppercase().as_str() {
                "FROM" => {
                    // `FROM BASE AS NAME`: save the finished stage, and inherit from `BASE` if that
                    // is an earlier stage
                    stages.insert(stage, image);
                    stage = words.nth(1);
                    image = stages.get(&Some(first)).cloned().unwrap_or_default();
                }
                "ARG" | "ENV" if first.contains('=') => {
                    variables.extend(words.chain([first]).filter_map(|word| word.split_once('=')))
                }
                "ENV" => variables.extend(words.next().map(|value| (first, value))),
                "EXPOSE" => {
                    let word = first.trim_end_matches("/tcp");
                    let value = variables
                        .get(word.trim_matches(['$', '{', '}']))
                        .unwrap_or(&word);
                    image.port = image.port.or(value.trim_matches('"').parse().ok());
                }
                "WORKDIR" if first.starts_with('/') => image.directory = first.to_owned(),
                "WORKDIR" => image.directory += &format!("/{first}"),
                "VOLUME" => image
                    .volumes
                    .push((Place::new(file, number), line.to_owned())),
                _ => {}
            }
        }
        image
    }
}

impl Converter<'_> {
    /// The languages of the project, each with the file that shows its use, such as `Gemfile`.
    pub(crate) fn languages(&self) -> impl Iterator<Item = (&'static str, &'static Language)> {
        LANGUAGES.iter().filter_map(|language| {
            Some((
                *language.marks.iter().find(|mark| self.project.has(mark))?,
                language,
            ))
        })
    }

    /// Checks the directory of the uploads, and gives it its plain spelling.
    pub(crate) fn check_uploads(&mut self) -> Result<(), Problem> {
        let Some(typed) = &self.options.uploads else {
            return Ok(());
        };
        let (path, place) = (
            typed
                .trim_start_matches("./")
                .trim_end_matches('/')
                .to_owned(),
            Place::of_file("--uploads"),
        );
        let is_plain = path
            .chars()
            .all(|char| char.is_alphanumeric() || "/._-".contains(char));
        let expected = match (&self.runtime, path.strip_prefix('/')) {
            (_, inner) if !is_plain || check_path(inner.unwrap_or(&path)).is_err() => {
                Some("a directory without special characters, such as media")
            }
            (Runtime::Files, Some(_)) => Some("a directory relative to the project, such as media"),
            (Runtime::Image(image), None)
                if image.directory.is_empty() || image.directory.contains('$') =>
            {
                Some(
                    "the whole path in the container, such as /app/media, because the Dockerfile has no plain WORKDIR",
                )
            }
            _ => None,
        };
        if let Some(expected) = expected {
            return Err(place.says(format!("expected {expected}")));
        }
        if !path.starts_with('/') && self.project.has(&path) {
            let copy = format!(
                "tar -c {path} | fleetctl exec {}-web tar -x",
                self.options.name
            );
            self.note(
                place,
                format!("{path} starts empty in the cluster; to copy its files, run \"{copy}\""),
            );
        }
        self.options.uploads = Some(path);
        Ok(())
    }

    /// Lists the packages that the servers need, and adds notes about what the user must still do,
    /// such as the build that a buildpack would have run.
    pub(crate) fn name_needs(&mut self) {
        match &self.runtime {
            Runtime::Image(image) => {
                let image = image.clone();
                self.name_needs_of_image(&image);
            }
            Runtime::Files => self.name_needs_of_files(),
        }
    }

    fn name_needs_of_image(&mut self, image: &Image) {
        self.result.packages.extend(["podman", "catatonit"]);
        if image.port.is_none() && self.processes.contains_key(WEB) {
            let message = format!(
                "no EXPOSE names a port, so web must listen at $PORT, which is {DEFAULT_PORT}"
            );
            self.result
                .notes
                .extend([Place::of_file("Dockerfile").says(message)]);
        }
        let is_kept = |line: &str| {
            self.options
                .uploads
                .as_ref()
                .is_some_and(|path| line.contains(path))
        };
        let lost = image.volumes.iter().filter(|(_, line)| !is_kept(line));
        let message = "each restart empties this VOLUME; to keep its data, name it in --uploads";
        self.result
            .notes
            .extend(lost.map(|(place, _)| place.says(message)));
    }

    fn name_needs_of_files(&mut self) {
        let below_app = self
            .variables
            .iter()
            .filter(|(_, (_, value))| value.starts_with("/app/"));
        self.result
            .notes
            .extend(below_app.map(|(name, (place, _))| {
                place.says(format!(
                    "{name}: the project is not at /app; write /proc/self/cwd in its place"
                ))
            }));
        for (mark, language) in Vec::from_iter(self.languages()) {
            self.result.packages.extend(language.packages);
            if !self.project.has(language.built) {
                let build = language.build;
                self.note(Place::of_file(mark), format!("the servers need these dependencies; install them there, or ship them: {build}"));
            }
        }
    }

    /// The lines that run a command. They begin with a section, and end within `[Service]`.
    pub(crate) fn execution(&self, command: Option<&str>, listens: bool) -> Vec<String> {
        match &self.runtime {
            Runtime::Image(image) => self.in_container(image, command, listens),
            Runtime::Files => self.on_machine(command.unwrap_or_default(), listens),
        }
    }

    fn on_machine(&self, command: &str, listens: bool) -> Vec<String> {
        let name = &self.options.name;
        let port = if listens {
            "/usr/bin/env PORT=${PORT_HTTP} "
        } else {
            ""
        };
        let path = String::from_iter(
            self.languages()
                .map(|(_, language)| format!("{APP}/{}:", language.programs)),
        );
        let mut lines = vec![
            "[Service]".to_owned(),
            format!("ExecStart={port}/bin/bash -c {}", quote_argument(command)),
            format!("WorkingDirectory={APP}"),
            format!("Environment=HOME=/tmp PATH={path}/usr/local/bin:/usr/bin:/bin"),
        ];
        let variables = self
            .languages()
            .map(|(_, language)| language.variables)
            .filter(|text| !text.is_empty());
        lines.extend(variables.map(|text| format!("Environment={text}")));
        lines.extend(
            self.credentials()
                .map(|name| format!("LoadCredential={name}\nEnvironmentFile=%d/{name}")),
        );
        lines.push("SyslogIdentifier=%N".to_owned());
        lines.push(match &self.options.uploads {
            None => "DynamicUser=yes".to_owned(),
            // a dynamic user could not write through a further mount of its directory
            Some(path) => format!(
                "User=www-data\nProtectSystem=strict\nPrivateTmp=yes\nNoNewPrivileges=yes\n\
                 StateDirectory={name}-uploads\nStateDirectoryMode=0700\nBindPaths=/var/lib/{name}-uploads:{APP}/{path}"
            ),
        });
        lines
    }

    fn in_container(&self, image: &Image, command: Option<&str>, listens: bool) -> Vec<String> {
        let (name, port) = (&self.options.name, self.runtime.port());
        let mut lines = vec![format!("[Container]\nImage=localhost/{name}:latest")];
        lines.extend(command.map(|command| format!("Exec={}", container_arguments(command, port))));
        if listens {
            lines.push(format!(
                "Environment=PORT={port}\nPublishPort=${{PORT_HTTP}}:{port}"
            ));
        }
        lines.extend(
            self.credentials()
                .map(|name| format!("EnvironmentFile=%d/{name}")),
        );
        if let Some(path) = &self.options.uploads {
            let parent = if path.starts_with('/') {
                String::new()
            } else {
                format!("{}/", image.directory.trim_end_matches('/'))
            };
            lines.push(format!("Volume={name}-uploads:{parent}{path}:U,z"));
        }
        lines.push(
            "# As process 1, many programs would ignore SIGTERM.\nRunInit=true\n\n[Service]"
                .to_owned(),
        );
        lines
    }

    /// `HealthCheck=` for a command.
    pub(crate) fn check_command(&self, words: &[String]) -> String {
        let wrapper = match self.runtime {
            Runtime::Image(_) => "podman exec systemd-%p_%i",
            Runtime::Files => "/usr/bin/env",
        };
        format!(
            "{wrapper} {}",
            Vec::from_iter(words.iter().map(|word| quote_argument(word))).join(" ")
        )
    }

    fn credentials(&self) -> impl Iterator<Item = String> {
        let name = &self.options.name;
        let addons = self
            .addons()
            .map(move |addon| format!("{name}-{}.env", addon.suffix));
        [format!("{name}.env")].into_iter().chain(addons)
    }
}
