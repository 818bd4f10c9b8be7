//! Keeps secrets and uploads out of git, the image and the shipped files.

use crate::recipe::SECOND_FILE;
use crate::runtime::Runtime;
use crate::{Converter, Place, Problem, read};

/// The files beside `.dockerignore` that list what stays out of an image. Which one counts depends on the engine.
const IMAGE_IGNORE_FILES: [&str; 3] = [
    ".containerignore",
    "Dockerfile.dockerignore",
    "Containerfile.containerignore",
];
const FLEETIGNORE: &str = ".fleetignore";

/// Where builds commonly put what an application needs to run.
const BUILD_OUTPUTS: [&str; 6] = [
    "build",
    "dist",
    ".next",
    ".output",
    "public/assets",
    "staticfiles",
];

impl Converter<'_> {
    pub(crate) fn keep_secrets_out(&mut self) -> Result<(), Problem> {
        self.write(".gitignore".to_owned(), "/credentials/\n".to_owned());
        let uploads = self.uploads_in_project();
        let mut lines = Vec::from([".git", ".env", ".env.*"].map(str::to_owned));
        lines.extend(
            self.options
                .units_path
                .iter()
                .map(|path| format!("/{path}")),
        );
        lines.extend(uploads.iter().map(|path| format!("/{path}/*")));
        if self.project.has(".env") && self.project.has(".git") {
            self.add_lines(".gitignore", &[".env".to_owned()])?;
        }
        if let Runtime::Image(image) = &self.runtime {
            if self.result.has_written_dockerfile {
                // this computer's dependencies would replace those that the build has installed
                lines.extend(["**/node_modules", "**/.env", ".venv", "venv"].map(str::to_owned));
            }
            if self.project.has(".env.production") && self.result.has_written_dockerfile {
                let message =
                    "it stays out of the image; give the build its public values with --build-arg";
                self.result
                    .notes
                    .insert(Place::of_file(".env.production").says(message));
            }
            // the project's own rules are for its own Dockerfile
            let (main, others) = match image.file {
                SECOND_FILE => ("Dockerfile.flotilla.dockerignore", &[][..]),
                _ => (".dockerignore", &IMAGE_IGNORE_FILES[..]),
            };
            if self.result.has_written_dockerfile && !self.project.has(main) {
                self.result
                    .additions
                    .insert(main.to_owned(), self.initial_dockerignore());
            }
            let present = Vec::from_iter(others.iter().filter(|file| self.project.has(file)));
            return present
                .into_iter()
                .chain([&main])
                .try_for_each(|file| self.add_lines(file, &lines));
        }
        if !self.project.has(FLEETIGNORE) {
            let first = self.initial_fleetignore()?;
            self.result.additions.insert(FLEETIGNORE.to_owned(), first);
        }
        for path in uploads {
            // the volume is mounted on this directory, so it must travel, even from a fresh clone
            self.result
                .additions
                .insert(format!("{path}/.gitkeep"), String::new());
            // an ignored parent would hide it: `public/uploads` also needs `!/public/`
            lines.extend(
                path.match_indices('/')
                    .map(|(end, _)| format!("!/{}/", &path[..end])),
            );
            lines.push(format!("!/{path}/"));
        }
        self.add_lines(FLEETIGNORE, &lines)
    }

    /// The beginning of a new `.fleetignore`: what Heroku would get from git, and what it would build.
    fn initial_fleetignore(&self) -> Result<String, Problem> {
        let mut text = "# \"fleetctl apply\" ships all other files, and every user of the cluster can read them.\n".to_owned();
        for file in [".gitignore", ".slugignore"] {
            text.extend(
                read(self.project, file)?
                    .map(|rules| format!("# From {file}:\n{}\n\n", rules.trim_end())),
            );
        }
        text += "# The servers build nothing, so these travel:\n";
        let built = self
            .languages()
            .map(|(_, language)| language.built)
            .chain(BUILD_OUTPUTS);
        text.extend(built.map(|path| format!("!/{path}/\n!/{path}/**\n")));
        Ok(text + "\n__pycache__/\n/.venv/\n/venv/\n")
    }

    /// The beginning of a new `.dockerignore`: what git ignores. Its patterns are anchored at the top.
    fn initial_dockerignore(&self) -> String {
        let mut text =
            "# The image gets all other files, and every user of the cluster can read it.\n"
                .to_owned();
        let rules = self.text(".gitignore") + "\n" + &self.text(".slugignore");
        for rule in rules
            .lines()
            .map(str::trim)
            .filter(|it| !it.is_empty() && !it.starts_with('#'))
        {
            let (negation, pattern) = rule.split_at(usize::from(rule.starts_with('!')));
            // a rule for a directory spares a file with its name
            let contents = if pattern.ends_with('/') { "/**" } else { "" };
            let pattern = pattern.trim_end_matches('/');
            let anchor = if pattern.contains('/') { "" } else { "**/" };
            text += &format!(
                "{negation}{anchor}{}{contents}\n",
                pattern.trim_start_matches('/')
            );
        }
        text.extend(
            self.project
                .tracked_despite_rules()
                .iter()
                .map(|path| format!("!{path}\n")),
        );
        text + "**/__pycache__\n"
    }

    /// Appends the lines that a file of the project lacks.
    fn add_lines(&mut self, file: &'static str, lines: &[String]) -> Result<(), Problem> {
        let present = read(self.project, file)?.unwrap_or_default();
        let missing = lines
            .iter()
            .filter(|line| !present.lines().any(|known| known.trim_end() == *line));
        let missing = String::from_iter(missing.flat_map(|line| [line, "\n"]));
        if !missing.is_empty() {
            let separator = if present.is_empty() || present.ends_with('\n') {
                ""
            } else {
                "\n"
            };
            self.result
                .additions
                .entry(file.to_owned())
                .or_default()
                .extend([separator, &missing]);
        }
        Ok(())
    }
}
