//! Reads a Dockerfile.

use std::collections::BTreeMap;

use crate::Place;

/// What the last stage of a Dockerfile says.
#[derive(Clone, Default)]
pub(crate) struct Image {
    /// The name of the Dockerfile.
    pub(crate) file: &'static str,
    /// The image from a registry with which the stage begins.
    pub(crate) base: String,
    pub(crate) port: Option<u16>,
    pub(crate) directory: String,
    /// The lines `VOLUME`.
    pub(crate) volumes: Vec<(Place, String)>,
    pub(crate) entrypoint: Option<Command>,
    pub(crate) command: Option<Command>,
    /// The values that `ENV` gives `PATH`.
    pub(crate) search_path: String,
}

/// A line `CMD` or `ENTRYPOINT`.
#[derive(Clone)]
pub(crate) struct Command {
    pub(crate) place: Place,
    /// Its words, joined by spaces.
    pub(crate) text: String,
    /// Whether it is written for a shell. Such an entry point gets no arguments.
    pub(crate) is_script: bool,
}

/// What a build needs from outside of the project.
#[derive(Default)]
pub(crate) struct Inputs {
    /// The images of all stages, and those of `COPY --from`.
    images: Vec<String>,
    /// The lines `ARG` without a default.
    pub(crate) arguments: Vec<(Place, String)>,
    /// The secrets that `RUN` mounts.
    pub(crate) secrets: Vec<(Place, String)>,
}

/// Returns the images that a build needs. `arguments` are its `NAME=VALUE`.
pub fn base_images(dockerfile: &str, arguments: &[String]) -> Vec<String> {
    Image::read("Dockerfile", dockerfile, arguments).1.images
}

/// The instructions with the numbers of their first lines. Continued lines are joined.
fn instructions(text: &str) -> Vec<(usize, String)> {
    let (mut all, mut continues) = (Vec::<(usize, String)>::new(), false);
    for (number, line) in (1..).zip(text.lines().map(str::trim)) {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }
        let part = line.trim_end_matches('\\');
        match all.last_mut().filter(|_| continues) {
            Some((_, instruction)) => instruction.extend([" ", part]),
            None => all.push((number, part.to_owned())),
        }
        continues = line.ends_with('\\');
    }
    all
}

/// Replaces `$NAME` and `${NAME}`.
fn expand(word: &str, variables: &BTreeMap<String, String>) -> String {
    // in reverse order, `$PORT_2` comes before `$PORT`
    variables
        .iter()
        .rev()
        .fold(word.to_owned(), |word, (name, value)| {
            word.replace(&format!("${{{name}}}"), value)
                .replace(&format!("${name}"), value)
        })
}

impl Command {
    fn read(place: Place, text: &str) -> Option<Command> {
        let words = serde_json::from_str::<Vec<String>>(text).ok();
        let (is_script, text) = (
            words.is_none(),
            words.map_or(text.to_owned(), |it| it.join(" ")),
        );
        (!text.is_empty()).then_some(Command {
            place,
            text,
            is_script,
        })
    }
}

impl Image {
    /// Reads a Dockerfile. `image` describes the stage that is being read, `stage` is its name, and
    /// `stages` has the finished ones by name.
    pub(crate) fn read(file: &'static str, text: &str, arguments: &[String]) -> (Image, Inputs) {
        let (mut stages, mut stage, mut image) = (BTreeMap::new(), None, Image::default());
        let given = arguments.iter().filter_map(|it| it.split_once('='));
        let given = BTreeMap::from_iter(given.map(|(name, it)| (name.to_owned(), it.to_owned())));
        let (mut variables, mut inputs) = (given.clone(), Inputs::default());
        for (number, line) in instructions(text) {
            let place = Place::new(file, number);
            let (keyword, rest) = line.split_once(char::is_whitespace).unwrap_or((&line, ""));
            let (flags, words): (Vec<&str>, Vec<&str>) = rest
                .split_whitespace()
                .partition(|word| word.starts_with("--"));
            let first = words.first().map_or("", |word| word.trim_matches('"'));
            match keyword.to_uppercase().as_str() {
                "FROM" => {
                    // `FROM BASE AS NAME`: save the finished stage, and inherit from `BASE` if that
                    // is an earlier stage
                    stages.insert(stage, image);
                    stage = words.get(2).map(|name| (*name).to_owned());
                    let base = expand(first, &variables);
                    image = stages.get(&Some(base.clone())).cloned().unwrap_or_else(|| {
                        inputs.images.push(base.clone());
                        Image {
                            base,
                            ..Image::default()
                        }
                    });
                }
                "ARG" if !first.contains('=') => {
                    let is_unset = !variables.contains_key(first);
                    inputs
                        .arguments
                        .extend(is_unset.then(|| (place, first.to_owned())));
                }
                keyword @ ("ARG" | "ENV") => {
                    let mut assignments =
                        Vec::from_iter(words.iter().filter_map(|it| it.split_once('=')));
                    if !first.contains('=') {
                        assignments = Vec::from_iter(words.get(1).map(|value| (first, *value)));
                    }
                    for (name, value) in assignments {
                        let value = expand(value.trim_matches(['"', '\'']), &variables);
                        if name == "PATH" {
                            image.search_path += &value;
                        } else if keyword == "ENV" || !given.contains_key(name) {
                            variables.insert(name.to_owned(), value);
                        }
                    }
                }
                "EXPOSE" => {
                    let port = expand(first.trim_end_matches("/tcp"), &variables).parse();
                    image.port = image.port.or(port.ok());
                }
                "WORKDIR" => match expand(first, &variables) {
                    path if path.starts_with('/') => image.directory = path,
                    path => image.directory += &format!("/{path}"),
                },
                "VOLUME" => image.volumes.push((place, line.clone())),
                "ENTRYPOINT" => image.entrypoint = Command::read(place, rest.trim()),
                "CMD" => image.command = Command::read(place, rest.trim()),
                "COPY" => {
                    let sources = flags.iter().filter_map(|it| it.strip_prefix("--from="));
                    let images = sources.filter(|it| it.contains([':', '/']));
                    inputs
                        .images
                        .extend(images.map(|it| expand(it, &variables)));
                }
                "RUN" => {
                    let mounts = flags.iter().filter(|it| it.contains("type=secret"));
                    let ids = mounts
                        .flat_map(|it| it.split(','))
                        .filter_map(|it| it.strip_prefix("id="));
                    inputs.secrets.extend(ids.map(|id| (place, id.to_owned())));
                }
                _ => {}
            }
        }
        (Image { file, ..image }, inputs)
    }

    /// The absolute path for one that is relative to `WORKDIR`. `None` if that is not known.
    pub(crate) fn absolute(&self, path: &str) -> Option<String> {
        if path.starts_with('/') {
            return Some(path.to_owned());
        }
        let is_known = !self.directory.is_empty() && !self.directory.contains('$');
        is_known.then(|| format!("{}/{path}", self.directory.trim_end_matches('/')))
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn base_images_have_their_arguments_and_no_stage() {
        let text = "ARG V=1\nFROM a:${V} AS one\nFROM --platform=x one\nCOPY --from=one / /\n\
                    COPY \\\n # why\n --from=b:$V / /\n";
        assert_eq!(
            super::base_images(text, &["V=2".to_owned()]),
            ["a:2", "b:2"]
        );
    }
}
