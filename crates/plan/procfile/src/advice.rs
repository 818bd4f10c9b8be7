//! Names what a project has or needs, and the conversion does not provide.
//!
//! A finding is a problem only if the result cannot run. All others are notes.

use std::collections::BTreeSet;

use model::text::names;

use crate::environment::Dotenv;
use crate::migrations::is_migration;
use crate::runtime::Runtime;
use crate::{Converter, Place, RELEASE, WEB};

/// The files of languages for which no Dockerfile is written.
const FOREIGN_LANGUAGES: [(&str, &str); 8] = [
    ("composer.json", "PHP"),
    ("pom.xml", "Java"),
    ("build.gradle", "Java"),
    ("build.gradle.kts", "Java"),
    ("build.sbt", "Scala"),
    ("project.clj", "Clojure"),
    ("mix.exs", "Elixir"),
    ("Cargo.toml", "Rust"),
];

/// Files of Heroku, Dokku and Compose that have no effect here, each with the remedy.
const UNREAD_FILES: [(&str, &str); 12] = [
    (
        "CHECKS",
        "name the path in \"healthchecks\" of app.json, or in HealthCheck=",
    ),
    (
        "heroku.yml",
        "move its \"release\" and \"run\" to the Procfile, and its \"config\" to --build-arg",
    ),
    (
        ".buildpacks",
        "no buildpack runs; install what they add in a Dockerfile",
    ),
    (
        ".profile",
        "set its variables in the credential, or run it in the Procfile's commands",
    ),
    (
        ".profile.d",
        "set its variables in the credential, or run it in the Procfile's commands",
    ),
    ("bin/pre_compile", "run it in a Dockerfile"),
    ("bin/post_compile", "run it in a Dockerfile"),
    ("DOKKU_SCALE", "set Instances= in the units"),
    (
        "nginx.conf.sigil",
        "Caddy serves the domain; see \"fleetctl cluster front set --help\"",
    ),
    (
        "compose.yaml",
        "to deploy its services instead, convert that file",
    ),
    (
        "compose.yml",
        "to deploy its services instead, convert that file",
    ),
    (
        "docker-compose.yml",
        "to deploy its services instead, convert that file",
    ),
];

/// The templates of `.env`.
const EXAMPLES: [&str; 6] = [
    ".env.example",
    ".env.sample",
    ".env.template",
    ".env.dist",
    ".example.env",
    "example.env",
];

/// The libraries of a server, the variables that may have its address, and the remedy.
const SERVERS: [(&[&str], &[&str], &str); 4] = [
    (
        &[
            "psycopg",
            "psycopg2",
            "psycopg2-binary",
            "asyncpg",
            "pg",
            "pgx",
            "pq",
        ],
        &["DATABASE", "POSTGRES", "DB_", "PG"],
        "PostgreSQL; --postgres adds one",
    ),
    (
        &[
            "redis", "ioredis", "rq", "sidekiq", "resque", "bull", "bullmq",
        ],
        &["REDIS"],
        "Redis; --redis adds one",
    ),
    (
        &["mongoose", "mongodb", "pymongo", "mongoid"],
        &["MONGO"],
        "MongoDB; run it as a unit or elsewhere, and set its address",
    ),
    (
        &["mysql", "mysql2", "mysqlclient", "pymysql"],
        &["DATABASE", "MYSQL", "DB_"],
        "MySQL; run it as a unit or elsewhere, and set its address",
    ),
];

const SQLITE: [&str; 4] = ["sqlite3", "better-sqlite3", "go-sqlite3", "aiosqlite"];

/// The names in a text, in lower case.
pub(crate) fn words(text: &str) -> BTreeSet<String> {
    let lines = text
        .lines()
        .filter(|line| !line.trim_start().starts_with('#') && !line.ends_with("// indirect"));
    let words = lines
        .flat_map(|line| line.split(|char: char| !char.is_alphanumeric() && !"-_".contains(char)));
    words.map(str::to_lowercase).collect()
}

/// The first line of a file that contains `part`.
pub(crate) fn place_of(file: &'static str, text: &str, part: &str) -> Place {
    let index = text
        .lines()
        .position(|line| line.to_lowercase().contains(part));
    index.map_or(Place::of_file(file), |index| Place::new(file, index + 1))
}

impl Converter<'_> {
    pub(crate) fn foreign_language(&self) -> Option<(&'static str, &'static str)> {
        FOREIGN_LANGUAGES
            .into_iter()
            .find(|(file, _)| self.project.has(file))
    }

    /// Must run while the variables are known.
    pub(crate) fn advise(&mut self) {
        for (file, remedy) in UNREAD_FILES {
            if self.project.has(file) {
                self.note(Place::of_file(file), format!("it is not read; {remedy}"));
            }
        }
        self.name_missing_variables();
        self.name_missing_servers();
        self.check_commands();
        self.check_django();
    }

    /// Names what an earlier conversion was given, and this one is not.
    pub(crate) fn name_dropped_options(&mut self) {
        for (prefix, option) in [
            ("Domain=", "--domain"),
            ("BuildArg=", "--build-arg"),
            ("Secret=id=", "--build-secret"),
        ] {
            let name = |value: &str| value.split(['=', ',']).next().unwrap_or(value).to_owned();
            let lines = self.result.files.values().flat_map(|text| text.lines());
            let present =
                BTreeSet::from_iter(lines.filter_map(|line| line.strip_prefix(prefix)).map(name));
            let earlier = BTreeSet::from_iter(self.options.earlier.values(prefix).map(name));
            for dropped in earlier.difference(&present) {
                self.note(Place::of_file(option), format!("it no longer names {dropped}; unless you have added that to the units yourself, it is removed"));
            }
        }
    }

    fn name_missing_variables(&mut self) {
        let Some(file) = EXAMPLES.into_iter().find(|file| self.project.has(file)) else {
            return;
        };
        let mut missing = Vec::from_iter(Dotenv::parse(&self.text(file)).into_values().into_keys());
        missing.retain(|name| name != "PORT" && !self.has_variable(|it| it == name));
        let is_vital = |name: &String| {
            ["SECRET", "_URL", "_URI", "DOMAIN"]
                .iter()
                .any(|it| name.contains(it))
        };
        missing.sort_by_key(|name| !is_vital(name));
        if !missing.is_empty() {
            let (first, rest) = missing.split_at(missing.len().min(8));
            let rest = if rest.is_empty() {
                String::new()
            } else {
                format!(" and {} more", rest.len())
            };
            self.note(Place::of_file(file), format!(
                "these variables have no value: {}{rest}; add those that the application needs to credentials/{}.env",
                first.join(", "),
                self.options.name
            ));
        }
    }

    fn has_variable(&self, is_meant: impl Fn(&str) -> bool) -> bool {
        let mut all = self
            .variables
            .keys()
            .map(String::as_str)
            .chain(self.addons().map(|it| it.variable));
        all.any(is_meant)
    }

    fn name_missing_servers(&mut self) {
        let mut keeps_sqlite = self
            .django()
            .is_some_and(|it| it.lines.iter().any(|(_, line)| line.contains("sqlite")))
            .then_some(Place::of_file("manage.py"));
        for file in [
            "requirements.txt",
            "pyproject.toml",
            "Pipfile",
            "package.json",
            "Gemfile",
            "go.mod",
        ] {
            let text = self.text(file);
            let libraries = words(&text);
            for (clients, variables, remedy) in SERVERS {
                if let Some(client) = clients.iter().find(|it| libraries.contains(**it))
                    && !self.has_variable(|name| variables.iter().any(|it| name.contains(it)))
                {
                    self.note(place_of(file, &text, client), format!("no variable leads {client} to a server; the application may need {remedy}"));
                }
            }
            let sqlite = SQLITE.iter().find(|it| libraries.contains(**it));
            keeps_sqlite = keeps_sqlite.or(sqlite.map(|it| place_of(file, &text, it)));
        }
        let has_database = self.has_database_server();
        let keeps_sqlite = self
            .variables
            .get("DATABASE_URL")
            .map(|(place, _)| *place)
            .or(keeps_sqlite);
        if let Some(place) = keeps_sqlite.filter(|_| !has_database && self.uploads.is_empty()) {
            self.note(place, "a database of SQLite is lost at each restart; keep its directory with --uploads, or use --postgres");
        }
        let mut commands = self
            .processes
            .values()
            .filter_map(|it| it.command.as_deref());
        let migrates = self.processes.contains_key(RELEASE)
            || commands.any(is_migration)
            || self.migration_in_web().is_some();
        let scripts = self.text("package.json");
        let usual = [
            (
                "manage.py",
                "python manage.py migrate",
                self.project.has("manage.py"),
            ),
            (
                "db/migrate",
                "bundle exec rails db:migrate",
                self.project.has("db/migrate"),
            ),
            (
                "package.json",
                "npm run migrate",
                scripts.contains("\"migrate\":"),
            ),
        ];
        let is_own_image =
            matches!(self.runtime, Runtime::Image(_)) && !self.result.has_written_dockerfile;
        let is_unmigrated =
            !migrates && !is_own_image && (has_database || !self.uploads.is_empty());
        if let Some((file, command, _)) = usual.into_iter().find(|it| it.2 && is_unmigrated) {
            self.note(
                Place::of_file(file),
                format!("nothing creates the tables; add \"release: {command}\" to the Procfile"),
            );
        }
    }

    fn check_commands(&mut self) {
        let commands = self
            .processes
            .iter()
            .filter_map(|(name, it)| Some((name.clone(), it.place?, it.command.clone()?)));
        for (name, place, command) in Vec::from_iter(commands) {
            let program = command
                .split(' ')
                .find(|word| !word.contains('='))
                .unwrap_or_default();
            let is_from_buildpack = ["heroku-php-", "bin/start-nginx", "bin/start-pgbouncer"]
                .iter()
                .any(|it| program.contains(it) && !self.project.has(program));
            if is_from_buildpack {
                self.report(place, format!("{program} exists only in Heroku's buildpack; write a Dockerfile with a web server, and change this line"));
            } else if ["redis-server", "postgres", "memcached", "mongod", "mysqld"]
                .contains(&program)
            {
                self.note(place, format!(
                    "the other processes do not reach {name} at localhost, and its data is not kept; use --redis or --postgres, or remove the Procfile if the image runs it itself"
                ));
            } else if name == WEB
                && ["runserver", "nodemon", " dev", "--reload"]
                    .iter()
                    .any(|it| command.contains(it))
            {
                self.note(
                    place,
                    "this looks like a server for development; use one for production",
                );
            }
            let binds_locally = ["127.0.0.1", "localhost"]
                .iter()
                .any(|it| command.contains(it));
            if name == WEB && binds_locally {
                self.note(place, "visitors do not reach a server at localhost; let it listen at 0.0.0.0 and $PORT");
            }
        }
    }

    fn check_django(&mut self) {
        let Some(django) = self.django() else {
            return;
        };
        let place = Place::of_file("manage.py");
        let is_for_development = [".dev", ".local", ".development"]
            .iter()
            .any(|it| django.module.ends_with(it));
        if is_for_development && !self.variables.contains_key("DJANGO_SETTINGS_MODULE") {
            self.note(
                place,
                format!(
                    "it chooses {}; set DJANGO_SETTINGS_MODULE to the settings for production, also with --build-arg",
                    django.module
                ),
            );
        }
        if self.options.postgres.is_some()
            && !self
                .python_dependencies()
                .lines()
                .any(|it| it.contains("psycopg") && !it.starts_with('#'))
        {
            self.note(
                place,
                "the dependencies have no driver for PostgreSQL; add psycopg",
            );
        }
        let hosts = Vec::from_iter(self.options.domains.iter().map(|it| it.host().to_owned()));
        let is_fixed = |line: &str| {
            let (_, value) = line.split_once('=').unwrap_or_default();
            let listed = Vec::from_iter(value.split(['"', '\'']).skip(1).step_by(2));
            let allows = |host: &String| {
                listed
                    .iter()
                    .any(|it| *it == "*" || host.ends_with(it.trim_start_matches('.')))
            };
            value.trim().starts_with('[')
                && value.ends_with(']')
                && !value.contains('(')
                && !hosts.iter().all(allows)
        };
        let settings = Vec::from_iter(django.setting("ALLOWED_HOSTS"));
        if let Some((line, _)) = settings
            .first()
            .filter(|_| settings.iter().all(|(_, it)| is_fixed(it)))
        {
            let hosts = names(&Vec::from_iter(hosts.iter().map(String::as_str)));
            self.note(
                place,
                format!("ALLOWED_HOSTS in {line} lacks {hosts}, so visitors get 400; add it"),
            );
        }
        if let [(line, value)] = Vec::from_iter(django.setting("DEBUG"))[..]
            && value.ends_with("= True")
        {
            self.note(
                place,
                format!(
                    "DEBUG is on in {line}, so visitors see the details of errors; turn it off"
                ),
            );
        }
    }
}
