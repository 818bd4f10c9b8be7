//! Gives an application the units of the example `postgres-ha`, with other names and ports.

use crate::{Converter, Place};

macro_rules! example {
    ($($path:literal,)*) => {
        &[$(($path, include_str!(concat!("../../../../unitfiles/examples/postgres-ha/", $path)))),*]
    };
}

const FILES: &[(&str, &str)] = example![
    "credentials/pg-archive.env",
    "credentials/pg.env",
    "credentials/pg.store-login",
    "db.service",
    "patroni.yml",
    "pg-archive.service",
    "pg-at@.service",
    "pg-backup.service",
    "pg-backup.timer",
    "pg-files.service",
    "pg-setup.service",
    "pg-watch.service",
    "pg.service",
];

/// The ports of the example, each with the offset to subtract from the application's PostgreSQL
/// port. If that is 15123, then 5432 becomes 15123, and 8008 becomes 14123.
const PORTS: [(&str, u32); 4] = [("5432", 0), ("8008", 1000), ("8432", 2000), ("8433", 3000)];
const PASSWORDS: [&str; 4] = ["{{superuser}}", "{{replication}}", "{{api}}", "{{store}}"];

impl Converter<'_> {
    pub(crate) fn write_patroni(&mut self, port: u32) {
        let name = self.options.name.clone();
        let earlier = self
            .options
            .earlier
            .units
            .get(&format!("{name}-db.service"));
        if let Some(unit) = earlier.filter(|text| text.contains("StateDirectory=")) {
            let dump = if unit.contains("@postgres") {
                "dump"
            } else {
                "pg_dump --format=custom"
            };
            let message = format!(
                "the data of --postgres does not move by itself; before you apply, stop the \
                 application, save \"fleetctl exec {name}-db {dump}\", and stop \
                 {name}-db; apply then asks for that dump"
            );
            self.note(Place::of_file("--postgres-ha"), message);
        }
        for (path, text) in FILES {
            let mut text = (*text).to_owned();
            if ["db.service", "pg-setup.service"].contains(path) {
                // with this credential, the units prepare the application's role and database
                text = text.replace(
                    "LoadCredential=",
                    "LoadCredential=db.env\nEnvironmentFile=%d/db.env\nLoadCredential=",
                );
            }
            text = adapt(&text, &name, port);
            for placeholder in PASSWORDS {
                text = text.replace(placeholder, &self.project.new_secret());
            }
            self.write(adapt(path, &name, port), text);
        }
    }
}

/// Puts the application's name before the words `pg` and `db`, and replaces the ports.
fn adapt(text: &str, name: &str, port: u32) -> String {
    let is_separator = |char: char| !char.is_ascii_alphanumeric() && char != '_';
    let pieces = text.split_inclusive(is_separator).map(|piece| {
        let word = piece.trim_end_matches(is_separator);
        match PORTS.iter().find(|(own, _)| *own == word) {
            Some((_, distance)) => piece.replace(word, &(port - distance).to_string()),
            None if ["pg", "db"].contains(&word) => format!("{name}-{piece}"),
            None => piece.to_owned(),
        }
    });
    pieces.collect()
}
