//! How the commands of an application run: in its image, or among its shipped files.

use unitfile::quote_argument;

use crate::Converter;
use crate::command::container_arguments;
use crate::image::Image;
use crate::processes::Process;

/// Where a service finds the project.
pub(crate) const APP: &str = "/opt/fleet/%N/app";

/// `$PORT` in an image without `EXPOSE`, as with Dokku.
pub(crate) const DEFAULT_PORT: u16 = 5000;

/// How long Heroku and Dokku wait after SIGTERM. systemd waits longer, and podman ten seconds.
const STOP_SECONDS: u32 = 30;

/// What a language needs if there is no image.
pub(crate) struct Language {
    /// A project uses the language if it has one of these files.
    marks: &'static [&'static str],
    pub(crate) packages: &'static [&'static str],
    /// The directory with the dependencies or the program.
    pub(crate) built: &'static str,
    /// The directory that only a build fills. Rails keeps other files in `vendor`.
    pub(crate) proof: &'static str,
    /// The command that fills `built`.
    pub(crate) build: &'static str,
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
        proof: "vendor",
        build: "/usr/bin/python3 -m pip install --target vendor -r requirements.txt",
        programs: "vendor/bin",
        variables: "PYTHONPATH=/opt/fleet/%N/app:/opt/fleet/%N/app/vendor PYTHONUNBUFFERED=1 FORWARDED_ALLOW_IPS=*",
    },
    Language {
        marks: &["package.json"],
        packages: &["nodejs", "npm"],
        built: "node_modules",
        proof: "node_modules",
        build: "npm ci && npm run build --if-present",
        programs: "node_modules/.bin",
        variables: "NODE_ENV=production",
    },
    Language {
        marks: &["Gemfile"],
        packages: &["ruby", "ruby-bundler"],
        built: "vendor",
        proof: "vendor/bundle",
        build: "BUNDLE_PATH=vendor/bundle bundle install",
        programs: "bin",
        variables: "BUNDLE_PATH=vendor/bundle RACK_ENV=production RAILS_ENV=production RAILS_LOG_TO_STDOUT=1",
    },
    Language {
        marks: &["composer.json"],
        packages: &["php-cli"],
        built: "vendor",
        proof: "vendor/composer",
        build: "composer install --no-dev",
        programs: "vendor/bin",
        variables: "",
    },
    Language {
        marks: &["go.mod"],
        packages: &[],
        built: "bin",
        proof: "bin",
        build: "CGO_ENABLED=0 GOOS=linux go build -o bin/ ./...",
        programs: "bin",
        variables: "",
    },
];

pub(crate) enum Runtime {
    Image(Box<Image>),
    Files,
}

impl Runtime {
    /// The port that the project expects in `$PORT`.
    pub(crate) fn port(&self) -> u16 {
        match self {
            Runtime::Image(image) => image.port.unwrap_or(DEFAULT_PORT),
            Runtime::Files => DEFAULT_PORT,
        }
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

    /// The lines that run a process. They begin with a section, and end within `[Service]`. `dyno` is
    /// the name by which applications recognize Heroku and Dokku.
    pub(crate) fn execution(&self, process: &Process, dyno: &str, listens: bool) -> Vec<String> {
        let mut lines = match &self.runtime {
            Runtime::Image(_) => self.in_container(process, listens),
            Runtime::Files => {
                self.on_machine(process.command.as_deref().unwrap_or_default(), listens)
            }
        };
        lines.insert(lines.len() - 1, format!("Environment=DYNO={dyno}"));
        lines
    }

    fn on_machine(&self, command: &str, listens: bool) -> Vec<String> {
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
        lines.push(match self.service_mounts().join("\n") {
            mounts if mounts.is_empty() => "DynamicUser=yes".to_owned(),
            // a dynamic user could not write through a further mount of its directory
            mounts => format!(
                "User=www-data\nProtectSystem=strict\nPrivateTmp=yes\nNoNewPrivileges=yes\n{mounts}"
            ),
        });
        lines
    }

    fn in_container(&self, process: &Process, listens: bool) -> Vec<String> {
        let command = process.command.as_deref();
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
        let (mounts, preparations) = self.container_mounts();
        lines.extend(mounts);
        if self.options.earlier.values("StopTimeout=").next().is_none() {
            lines.push(format!("# This overrides StopTimeout=, which podman 4.9 lacks.\nPodmanArgs=--stop-timeout={STOP_SECONDS}"));
        }
        lines.extend(
            process
                .skips_entrypoint
                .then(|| "PodmanArgs=--entrypoint=".to_owned()),
        );
        let init = "# As process 1, many programs would ignore SIGTERM.\nRunInit=true\n\n[Service]";
        lines.push([vec![init.to_owned()], preparations].concat().join("\n"));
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
