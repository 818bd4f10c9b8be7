//! Go: all programs of the module, in `bin`.

use super::{Part, version};
use crate::Converter;

/// Later releases of Go build the modules of earlier ones, and this one fetches a later toolchain.
const OLDEST: [u32; 2] = [1, 21];

pub(super) fn part(converter: &Converter<'_>) -> Part {
    let named = converter.named_version(&[("go.mod", "toolchain "), ("go.mod", "go ")]);
    let numbers = named
        .as_ref()
        .map(|it| version::numbers(&it.text))
        .unwrap_or_default();
    let module = converter.text("go.mod");
    let chosen = module
        .lines()
        .find_map(|line| line.strip_prefix("// +heroku install "));
    let is_plain = |text: &&str| {
        text.chars()
            .all(|char| char.is_ascii_alphanumeric() || " ./_-".contains(char))
    };
    let is_whole = converter.project.has("vendor") || module.contains("=> .");
    Part {
        image: format!(
            "docker.io/library/golang:{}",
            version::joined(&numbers.max(OLDEST.into()))
        ),
        origin: named.map_or("go.mod names no version.".to_owned(), |it| {
            format!("{} names Go {}.", it.place, it.text.escape_debug())
        }),
        setup: vec!["ENV GOPATH=/tmp/go GOCACHE=/tmp/cache".to_owned()],
        manifests: if is_whole {
            Vec::new()
        } else {
            converter.existing(&["go.mod", "go.sum"])
        },
        install: Vec::from_iter((!is_whole).then(|| "go mod download".to_owned())),
        build: vec![format!(
            "go build -o bin/ {}",
            chosen.filter(is_plain).unwrap_or("./...")
        )],
        ..Part::default()
    }
}

/// The only program of the module.
pub(super) fn default_web(converter: &Converter<'_>) -> Option<String> {
    if let [only] = &converter.project.list("cmd")[..] {
        return Some(crate::safe_name(only))
            .filter(|name| name == only && !converter.project.has("main.go"));
    }
    let module = converter.text("go.mod");
    let path = module
        .lines()
        .find_map(|line| line.strip_prefix("module "))?
        .trim();
    let is_version = |part: &str| {
        part.strip_prefix('v')
            .is_some_and(|it| it.parse::<u32>().is_ok())
    };
    let name = path.rsplit('/').find(|part| !is_version(part))?;
    converter.project.has("main.go").then(|| name.to_owned())
}
