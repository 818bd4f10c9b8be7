//! What an image or the servers must provide: programs, packages and a build.

use crate::command::container_arguments;
use crate::image::Image;
use crate::runtime::{DEFAULT_PORT, Runtime};
use crate::{Converter, Place, WEB};

/// The base images whose own command is a shell or an interpreter, which ends at once.
const BARE_IMAGES: [&str; 8] = [
    "alpine", "busybox", "debian", "golang", "node", "python", "ruby", "ubuntu",
];

const VERSION_FILES: [&str; 7] = [
    ".python-version",
    "runtime.txt",
    ".ruby-version",
    ".nvmrc",
    ".node-version",
    ".tool-versions",
    "system.properties",
];

/// Projects with these files write to their own directory.
const WRITING: [&str; 3] = ["Gemfile", "manage.py", "composer.json"];

impl Converter<'_> {
    /// Adapts the commands of the processes to the image, and notes what may not fit.
    pub(crate) fn fit_to_image(&mut self) {
        let Runtime::Image(image) = &self.runtime else {
            return;
        };
        let image = Image::clone(image);
        self.check_entrypoint(&image);
        let program = image
            .command
            .as_ref()
            .and_then(|it| it.text.split(' ').next());
        let Some((directory, name)) = program.and_then(|it| it.rsplit_once('/')) else {
            return;
        };
        let is_found = image.search_path.contains(directory)
            || directory == "/bin"
            || directory.starts_with("/usr");
        let mut places = Vec::new();
        for process in self
            .processes
            .values_mut()
            .filter(|_| !is_found && image.entrypoint.is_none())
        {
            if let Some(command) = process
                .command
                .as_mut()
                .filter(|it| it.split(' ').next() == Some(name))
            {
                command.insert_str(0, &format!("{directory}/"));
                places.extend(process.place);
            }
        }
        for place in places {
            self.note(place, format!("{name} is not on the image's PATH; the unit runs {directory}/{name}, as CMD does"));
        }
    }

    /// As on Heroku and Dokku, a command is the arguments of the entry point. One that drops them
    /// would make every process a web server.
    fn check_entrypoint(&mut self, image: &Image) {
        let has_commands = self.processes.values().any(|it| it.command.is_some());
        let Some(entrypoint) = image.entrypoint.as_ref().filter(|_| has_commands) else {
            return;
        };
        let script = entrypoint
            .text
            .split(' ')
            .find_map(|word| self.shell_script(word));
        let passes_on = script.as_ref().map(|text| {
            ["$@", "$*", "$1", "${@", "${*", "${1"]
                .iter()
                .any(|it| text.contains(it))
        });
        let chooses = script
            .as_ref()
            .is_some_and(|text| passes_on == Some(true) && !text.contains("$@"));
        let needs_shell =
            |command: &str| container_arguments(command, DEFAULT_PORT).starts_with("/bin/");
        if chooses
            && self
                .processes
                .values()
                .filter_map(|it| it.command.as_deref())
                .any(needs_shell)
        {
            self.note(entrypoint.place, "ENTRYPOINT gets a command with variables as \"/bin/sh -c COMMAND\"; let it run \"$@\", or read the variables itself");
        }
        let drops_arguments = entrypoint.is_script || passes_on == Some(false);
        if drops_arguments {
            self.processes
                .values_mut()
                .for_each(|it| it.skips_entrypoint = it.command.is_some());
            self.note(
                entrypoint.place,
                "ENTRYPOINT ignores its arguments, so the Procfile's commands run without it",
            );
        } else if passes_on.is_none() {
            self.note(entrypoint.place, "the Procfile's commands are the arguments of ENTRYPOINT; if it does not run them, add PodmanArgs=--entrypoint= to the units");
        }
    }

    /// Whether the image starts a program if it gets no command.
    pub(crate) fn has_command(image: &Image) -> bool {
        let name = image
            .base
            .rsplit('/')
            .next()
            .and_then(|it| it.split([':', '@']).next());
        image.command.is_some()
            || image.entrypoint.is_some()
            || !BARE_IMAGES.contains(&name.unwrap_or_default())
    }

    /// Lists the packages that the servers need, and adds notes about what the user must still do,
    /// such as the build that a buildpack would have run.
    pub(crate) fn name_needs(&mut self) {
        match &self.runtime {
            Runtime::Image(image) => self.name_needs_of_image(&Image::clone(image)),
            Runtime::Files => self.name_needs_of_files(),
        }
    }

    fn name_needs_of_image(&mut self, image: &Image) {
        self.result
            .packages
            .extend(["podman", "catatonit"].map(str::to_owned));
        if image.port.is_none() && self.processes.contains_key(WEB) {
            let message = format!(
                "no EXPOSE names a port, so web must listen at $PORT, which is {DEFAULT_PORT}"
            );
            self.note(Place::of_file(image.file), message);
        }
        for (place, line) in &image.volumes {
            if !self.uploads.keys().any(|path| line.contains(path)) {
                self.note(
                    *place,
                    "each restart empties this VOLUME; to keep its data, name it in --uploads",
                );
            }
        }
        if self.project.has("Aptfile") && !self.result.has_written_dockerfile {
            self.note(
                Place::of_file("Aptfile"),
                "it is not read; install its packages in the Dockerfile",
            );
        }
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
        let foreign = self.foreign_language();
        let remedy = if foreign.is_some() {
            "write a Dockerfile"
        } else {
            "convert with --dockerfile"
        };
        for (mark, language) in Vec::from_iter(self.languages()) {
            self.result
                .packages
                .extend(language.packages.iter().map(|it| (*it).to_owned()));
            if self
                .project
                .list(language.proof)
                .iter()
                .all(|name| name.starts_with('.'))
            {
                let build = language.build;
                self.note(
                    Place::of_file(mark),
                    format!("nothing builds the project; {remedy}, or ship the result of: {build}"),
                );
            }
        }
        if let Some((file, language)) = foreign.filter(|(_, language)| *language != "PHP") {
            self.note(Place::of_file(file), format!("nothing builds {language}; {remedy}, or build it here, and let .fleetignore ship the result"));
        }
        let commands = self
            .processes
            .values()
            .filter_map(|it| Some((it.place?, it.command.clone()?)));
        for (place, command) in Vec::from_iter(commands) {
            if command.split(' ').any(|word| word == "java") {
                self.result
                    .packages
                    .insert("default-jre-headless".to_owned());
            }
            let is_missing = |word: &&str| {
                word.ends_with(".jar") && !word.contains('*') && !self.project.has(word)
            };
            if let Some(archive) = command.split(' ').find(is_missing) {
                self.note(
                    place,
                    format!(
                        "java needs {archive}, which the project lacks; build it before you apply"
                    ),
                );
            }
        }
        for file in VERSION_FILES
            .into_iter()
            .filter(|file| self.project.has(file))
        {
            self.note(
                Place::of_file(file),
                format!("the servers' own version runs the project; for this one, {remedy}"),
            );
        }
        if let Some(file) = WRITING.into_iter().find(|file| self.project.has(file)) {
            self.note(Place::of_file(file), format!("the project is read-only on the servers; if it writes to its directory, as for assets or tmp, {remedy}"));
        }
        let packages = self.read_aptfile();
        if !packages.is_empty() {
            self.note(
                Place::of_file("Aptfile"),
                "its packages are not installed, and are among those that each server needs",
            );
            self.result.packages.extend(packages);
        }
    }
}
