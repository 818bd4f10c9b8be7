//! Keeps two instances from migrating the database at the same time.
//!
//! Heroku and Dokku start one instance, so `web: migrate && serve` works there.

use crate::command::without_quoted_text;
use crate::runtime::Runtime;
use crate::{Converter, Place, RELEASE, WEB};

/// Parts of the commands with which frameworks change a schema.
const MIGRATIONS: [&str; 6] = [
    "migrat",
    "db upgrade",
    "alembic upgrade",
    "db:prepare",
    "db:schema",
    "db push",
];

/// The commands that prepare a shell for those after them.
const PREPARATIONS: [&str; 4] = ["cd ", "export ", "source ", ". "];

pub(crate) fn is_migration(command: &str) -> bool {
    let mut lines = command
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'));
    lines.any(|line| {
        MIGRATIONS
            .iter()
            .any(|it| line.replace("makemigrat", "").contains(it))
    })
}

/// Splits a list such as `a && b; c`. Any other syntax of the shell is one part.
fn parts(command: &str) -> Vec<(&str, &'static str)> {
    let syntax = without_quoted_text(command).replace("&&", ";;");
    let is_list = !syntax.contains(['&', '|', '(', '{'])
        && !syntax.contains("; do")
        && !syntax.contains("; then");
    let (mut parts, mut start) = (Vec::new(), 0);
    while let Some(length) = syntax[start..].find(';').filter(|_| is_list) {
        let end = start + length;
        let (width, separator) = if syntax[end..].starts_with(";;") {
            (2, " && ")
        } else {
            (1, "; ")
        };
        parts.push((command[start..end].trim(), separator));
        start = end + width;
    }
    parts.push((command[start..].trim(), ""));
    parts
}

impl Converter<'_> {
    /// Whether all processes share a database. Each container would have its own file of SQLite.
    pub(crate) fn has_database_server(&self) -> bool {
        let url = self.variables.get("DATABASE_URL");
        let is_file = |url: &str| url.starts_with("sqlite") || url.starts_with("file:");
        self.options.postgres.is_some() || url.is_some_and(|(_, url)| !is_file(url))
    }

    pub(crate) fn separate_migrations(&mut self) {
        if self.has_database_server() {
            let names = self.processes.keys().filter(|name| *name != RELEASE);
            Vec::from_iter(names.cloned())
                .iter()
                .for_each(|name| self.move_to_release(name));
        }
        let Some(place) = self.migration_in_web() else {
            return;
        };
        let remedy = "move the migration to a line \"release:\" in the Procfile";
        let web = self
            .processes
            .get_mut(WEB)
            .filter(|it| it.instances.unwrap_or(1) == 1);
        match web {
            Some(web) => {
                web.instances = Some(1);
                self.note(place, format!("web migrates when it starts, so it gets one instance; before you add more, {remedy}"));
            }
            None => self.note(
                place,
                format!("the instances of web would migrate at the same time; {remedy}"),
            ),
        }
    }

    /// Moves the migrations before the last part of a process's command to the job `release`.
    fn move_to_release(&mut self, name: &str) {
        let Some(process) = self
            .processes
            .get_mut(name)
            .filter(|it| it.schedule.is_empty())
        else {
            return;
        };
        let (Some(command), Some(place)) = (process.command.clone(), process.place) else {
            return;
        };
        let parts = parts(&command);
        let earlier = &parts[..parts.len() - 1];
        let Some(last) = earlier.iter().rposition(|(part, _)| is_migration(part)) else {
            return;
        };
        let moved = earlier[..=last].iter().map(|(part, _)| *part);
        let is_needed =
            |part: &&str| is_migration(part) || PREPARATIONS.iter().any(|it| part.starts_with(it));
        let moved = Vec::from_iter(moved.filter(is_needed)).join(" && ");
        let staying = parts
            .iter()
            .enumerate()
            .filter(|(index, (part, _))| *index > last || !is_migration(part));
        process.command = Some(
            staying
                .flat_map(|(_, (part, separator))| [*part, separator])
                .collect(),
        );
        let release = &mut self
            .processes
            .entry(RELEASE.to_owned())
            .or_default()
            .command;
        *release = Some(match release.take() {
            Some(own) if own.contains(&moved) => own,
            Some(own) => format!("({own}) && ({moved})"),
            None => moved.clone(),
        });
        self.note(
            place,
            format!("\"{moved}\" runs once in the job release, and not in each instance of {name}"),
        );
    }

    /// Where the start of `web` migrates: in its command, or in a script of the project that it runs.
    pub(crate) fn migration_in_web(&self) -> Option<Place> {
        let web = self.processes.get(WEB)?;
        let mut commands = Vec::from_iter(web.place.zip(web.command.clone()));
        if let Runtime::Image(image) = &self.runtime {
            let entrypoint = image.entrypoint.iter().filter(|_| !web.skips_entrypoint);
            let of_image = entrypoint.chain(image.command.iter().filter(|_| web.command.is_none()));
            commands.extend(of_image.map(|it| (it.place, it.text.clone())));
        }
        let package: serde_json::Value =
            serde_json::from_str(&self.text("package.json")).unwrap_or_default();
        let migrates = |command: &str| {
            let scripts = command
                .split(' ')
                .filter_map(|word| package["scripts"][word].as_str());
            let prestart = package["scripts"]["prestart"]
                .as_str()
                .filter(|_| command.contains(" start"));
            let mut files = command
                .split(' ')
                .filter_map(|word| self.shell_script(word));
            is_migration(command)
                || scripts.chain(prestart).any(is_migration)
                || files.any(|it| is_migration(&it))
        };
        commands
            .into_iter()
            .find(|(_, command)| migrates(command))
            .map(|(place, _)| place)
    }

    /// The text of the project's shell script for which a path in the image probably stands.
    pub(crate) fn shell_script(&self, path: &str) -> Option<String> {
        let endings = path.match_indices('/').map(|(slash, _)| &path[slash + 1..]);
        let paths = [path]
            .into_iter()
            .chain(endings)
            .filter(|it| model::files::check_path(it).is_ok());
        paths.map(|it| self.text(it)).find(|text| {
            let first = text.lines().next().unwrap_or_default();
            !text.is_empty()
                && (path.ends_with(".sh") || (first.starts_with("#!") && first.contains("sh")))
        })
    }
}
