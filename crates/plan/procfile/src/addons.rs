//! PostgreSQL and Redis, from the servers' own packages.

use model::content::Digest;

use crate::{Converter, Place, Postgres};

/// A server that belongs to the application.
pub(crate) struct Addon {
    /// Ends the names of its unit and its credential.
    pub(crate) suffix: &'static str,
    /// The variable with its URL.
    pub(crate) variable: &'static str,
    packages: &'static [&'static str],
    /// Its port is one of the [`PORTS`] from this one on.
    first_port: u32,
    /// Paths and texts, with `@NAME@`, `@PORT@` and `@PASSWORD@`.
    files: &'static [(&'static str, &'static str)],
}

/// The size of each add-on's range of ports. A hash of the application's name selects the port, so
/// that several applications can share a machine.
const PORTS: u32 = 1000;

const POSTGRES: Addon = Addon {
    suffix: "db",
    variable: "DATABASE_URL",
    packages: &["postgresql"],
    first_port: 15000,
    files: &[
        ("@NAME@.service", include_str!("addons/postgres.service")),
        ("postgresql.conf", include_str!("addons/postgresql.conf")),
        (
            "credentials/@NAME@.env",
            include_str!("addons/postgres.env"),
        ),
    ],
};

/// PostgreSQL under Patroni. It lists no units, because the module `patroni` writes them.
const PATRONI: Addon = Addon {
    packages: &[
        "postgresql",
        "patroni",
        "pgbackrest",
        "python3-cryptography",
        "python3-etcd",
    ],
    files: &[(
        "credentials/@NAME@.env",
        include_str!("addons/postgres.env"),
    )],
    ..POSTGRES
};

const REDIS: Addon = Addon {
    suffix: "redis",
    variable: "REDIS_URL",
    packages: &["redis-server"],
    first_port: 16000,
    files: &[
        ("@NAME@.service", include_str!("addons/redis.service")),
        ("credentials/@NAME@.env", include_str!("addons/redis.env")),
    ],
};

/// The extension whose library the server must load when it starts.
const STATISTICS: &str = "pg_stat_statements";

/// The extensions that only a superuser may create: each with the words by which a project's
/// dependencies or schema ask for it, and the end of its package's name.
const EXTENSIONS: [(&str, &[&str], Option<&str>); 3] = [
    (STATISTICS, &[STATISTICS], None),
    ("postgis", &["postgis", "geoalchemy"], Some("postgis-3")),
    (
        "vector",
        &["pgvector", "extension \"vector\""],
        Some("pgvector"),
    ),
];

/// The files with these words, beside Python's dependencies.
const SCHEMA_FILES: [&str; 5] = [
    "Gemfile",
    "db/schema.rb",
    "db/structure.sql",
    "go.mod",
    "package.json",
];

impl Converter<'_> {
    /// Lets the unit of the database create the extensions that the application may not create.
    fn add_extensions(&mut self, unit: &str) {
        let files = SCHEMA_FILES.map(|path| self.text(path)).join("\n");
        let text = (files + &self.python_dependencies()).to_lowercase();
        let lines = || text.lines().filter(|it| !it.trim_start().starts_with('#'));
        let is_used = |word: &&str| lines().any(|line| line.contains(word));
        let mut names = Vec::new();
        for (name, words, package) in EXTENSIONS {
            if !words.iter().any(is_used) {
                continue;
            }
            names.push(name);
            if let Some(package) = package {
                let message = format!(
                    "the project uses the extension {name}; each server needs the package \
                     postgresql-VERSION-{package}"
                );
                self.note(Place::of_file("--postgres"), message);
            }
        }
        if names.contains(&STATISTICS) {
            // the first paragraph of each file ends with its parameters
            for (file, start) in [
                ("postgresql.conf", "shared_preload_libraries = "),
                ("patroni.yml", "    shared_preload_libraries: "),
            ] {
                if let Some(text) = self.result.files.get_mut(file) {
                    let end = text.find("\n\n").map_or(text.len(), |it| it + 1);
                    text.insert_str(end, &format!("{start}{STATISTICS}\n"));
                }
            }
        }
        let file = self.result.files.get_mut(&format!("{unit}.service"));
        if let Some(text) = file.filter(|_| !names.is_empty()) {
            let line = format!("Environment=\"POSTGRES_EXTENSIONS={}\"\n", names.join(" "));
            *text = text.replace("Environment=PATH", &(line + "Environment=PATH"));
        }
    }

    pub(crate) fn addons(&self) -> impl Iterator<Item = &'static Addon> + use<> {
        let postgres = self.options.postgres.map(|kind| match kind {
            Postgres::Volume => &POSTGRES,
            Postgres::Patroni => &PATRONI,
        });
        postgres
            .into_iter()
            .chain(self.options.has_redis.then_some(&REDIS))
    }

    pub(crate) fn write_addons(&mut self) {
        for addon in self.addons() {
            let name = format!("{}-{}", self.options.name, addon.suffix);
            let digest = Digest::of(self.options.name.as_bytes()).to_string();
            let port = addon.first_port
                + u32::from_str_radix(&digest[..6], 16).unwrap_or_default() % PORTS;
            let password = self.project.new_secret();
            let fill = |text: &str| {
                text.replace("@NAME@", &name)
                    .replace("@PORT@", &port.to_string())
                    .replace("@PASSWORD@", &password)
            };
            for (path, text) in addon.files {
                self.write(fill(path), fill(text));
            }
            if addon.suffix == PATRONI.suffix && self.options.postgres == Some(Postgres::Patroni) {
                self.write_patroni(port);
            }
            if addon.suffix == POSTGRES.suffix {
                self.add_extensions(&name);
            }
            self.result
                .packages
                .extend(addon.packages.iter().map(|it| (*it).to_owned()));
            if let Some((place, _)) = self.variables.remove(addon.variable) {
                self.note(
                    place,
                    format!("{} now leads to {name}, which starts empty", addon.variable),
                );
            }
            if self.processes.remove(addon.suffix).is_some() {
                self.note(
                    Place::of_file("Procfile"),
                    format!(
                        "{name}.service takes the place of the process {}",
                        addon.suffix
                    ),
                );
            }
        }
    }
}
