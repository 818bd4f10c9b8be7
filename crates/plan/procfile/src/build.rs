//! Chooses the Dockerfile, and writes the section `[X-Build]`, which tells `fleetctl apply` how to build.

use model::files::check_path;

use crate::image::Image;
use crate::recipe::SECOND_FILE;
use crate::runtime::Runtime;
use crate::{Converter, Dockerfile, Place, Problem, read};

/// Where frameworks put assets whose names change with their content.
const USUAL_ASSETS: [&str; 6] = [
    ".next/static",
    "assets",
    "build/static",
    "dist/assets",
    "public/assets",
    "staticfiles",
];

/// The engines set the arguments with these prefixes.
const AUTOMATIC_ARGUMENTS: [&str; 2] = ["TARGET", "BUILD"];

/// The name in `ID` or `id=ID,src=FILE`.
pub fn secret_id(secret: &str) -> &str {
    let id = secret
        .split(',')
        .find_map(|field| field.strip_prefix("id="));
    id.unwrap_or(secret)
}

impl Converter<'_> {
    /// Reads the project's Dockerfile, or writes one.
    pub(crate) fn choose_runtime(&mut self) -> Result<(), Problem> {
        for directory in &mut self.options.assets {
            *directory = crate::uploads::plain(directory)
                .ok_or(Place::of_file("--assets").says(crate::uploads::EXPECTED))?;
        }
        let mut files = [SECOND_FILE, "Containerfile", "Dockerfile"].into_iter();
        let present = files.find(|file| self.project.has(file));
        let is_written =
            present == Some(SECOND_FILE) || self.options.earlier.has_written_dockerfile;
        let (file, text) = match (self.options.dockerfile, present) {
            (Dockerfile::Ignore, _)
                if self.options.earlier.values("[Container]").next().is_some() =>
            {
                let message = "the units are containers, whose variables have another syntax; convert to a new directory";
                return Err(Place::of_file("--no-dockerfile").says(message));
            }
            (Dockerfile::Ignore, _) | (Dockerfile::IfPresent, None) => {
                self.find_assets();
                return Ok(());
            }
            (choice, Some(file)) if is_written || choice == Dockerfile::IfPresent => {
                // the language has named these when the Dockerfile was written
                let kept = self
                    .options
                    .earlier
                    .values("Assets=/")
                    .map(|it| format!("/{it}"));
                self.options.assets.extend(Vec::from_iter(kept));
                (file, read(self.project, file)?.unwrap_or_default())
            }
            (_, present) => {
                let (file, text) = (
                    present.map_or("Dockerfile", |_| SECOND_FILE),
                    self.write_recipe()?,
                );
                self.result.additions.insert(file.to_owned(), text.clone());
                self.result.has_written_dockerfile = true;
                (file, text)
            }
        };
        self.result.has_written_dockerfile |= is_written;
        let (image, inputs) = Image::read(file, &text, &self.options.build_arguments);
        for (place, name) in inputs.arguments {
            let is_given = self.options.build_arguments.contains(&name);
            if !is_given && !AUTOMATIC_ARGUMENTS.iter().any(|it| name.starts_with(it)) {
                self.note(place, format!("ARG {name} has no value, because a build gets none of the application's variables; add --build-arg {name}=VALUE"));
            }
        }
        for (place, id) in inputs.secrets {
            if !self
                .options
                .build_secrets
                .iter()
                .any(|it| secret_id(it) == id)
            {
                self.note(place, format!("the build lacks the secret {id}; add --build-secret id={id},src=FILE or id={id},env=VARIABLE"));
            }
        }
        self.name_unused_inputs(file, &text);
        if self
            .options
            .assets
            .iter()
            .any(|it| image.absolute(it).is_none())
        {
            return Err(Place::of_file("--assets").says(crate::uploads::EXPECTED_ABSOLUTE));
        }
        self.runtime = Runtime::Image(Box::new(image));
        Ok(())
    }

    fn name_unused_inputs(&mut self, file: &'static str, text: &str) {
        for argument in self.options.build_arguments.clone() {
            let name = argument.split('=').next().unwrap_or_default();
            if !text.contains(name) {
                self.note(
                    Place::of_file(file),
                    format!("no step gets {name}; add \"ARG {name}\" before those that need it"),
                );
            }
        }
        for secret in self.options.build_secrets.clone() {
            let id = secret_id(&secret);
            if !text.contains(&format!("id={id}")) {
                self.note(
                    Place::of_file(file),
                    format!(
                        "no step gets the secret {id}; add --mount=type=secret,id={id} to a RUN"
                    ),
                );
            }
        }
    }

    /// Adds the usual directories of a shipped project that have a file with a fingerprint.
    fn find_assets(&mut self) {
        let has_fingerprint = |name: &String| {
            let mut parts = name.split(['-', '.']).skip(1);
            parts.any(|it| it.len() >= 4 && it.contains(|char: char| char.is_ascii_digit()))
        };
        let has_assets = |directory: &&str| {
            *directory == ".next/static" && self.project.has(directory)
                || self.project.list(directory).iter().any(has_fingerprint)
        };
        let found = Vec::from_iter(
            USUAL_ASSETS
                .into_iter()
                .filter(has_assets)
                .map(str::to_owned),
        );
        self.options.assets.extend(found);
        self.options
            .assets
            .retain(|directory| check_path(directory).is_ok());
    }

    /// The lines of `[X-Build]`; none if it would be empty.
    pub(crate) fn build_section(&self, is_web: bool) -> Vec<String> {
        let assets = std::collections::BTreeSet::from_iter(&self.options.assets);
        let mut lines = Vec::new();
        match &self.runtime {
            Runtime::Image(image) => {
                lines.push("On=auto".to_owned());
                lines.extend((image.file == SECOND_FILE).then(|| format!("File={SECOND_FILE}")));
                lines.extend(
                    self.options
                        .build_arguments
                        .iter()
                        .map(|it| format!("BuildArg={it}")),
                );
                lines.extend(
                    self.options
                        .build_secrets
                        .iter()
                        .map(|it| format!("Secret={it}")),
                );
                let paths = std::collections::BTreeSet::from_iter(
                    assets.iter().filter_map(|it| image.absolute(it)),
                );
                lines.extend(paths.iter().map(|path| format!("Assets={path}")));
            }
            Runtime::Files if is_web => {
                lines.extend(assets.iter().map(|it| format!("Assets={it}")))
            }
            Runtime::Files => {}
        }
        if !lines.is_empty() {
            lines.insert(0, "[X-Build]".to_owned());
        }
        lines
    }
}
