//! The context of a `.build`, and what its `.containerignore` excludes; see containerignore(5).

use model::glob;

use crate::{Invocation, Quadlet, QuadletKind};
use model::quadlet::normalize;

const IGNORE_FILES: [&str; 2] = [".containerignore", ".dockerignore"];

/// Tells which paths a build does not get. All paths are relative to the Quadlet's directory.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct BuildContext {
    /// The names in the path of the context.
    directory: Vec<String>,
    /// The last rule that matches decides.
    rules: Vec<Rule>,
    /// The files that podman reads even if they are excluded.
    needed: Vec<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Rule {
    names: Vec<String>,
    is_exception: bool,
}

impl BuildContext {
    /// Reads the rules of a `.build`; other Quadlets exclude nothing. `read` returns a file's content.
    pub fn read(quadlet: &Quadlet, read: impl Fn(&str) -> Option<Vec<u8>>) -> BuildContext {
        let context = quadlet
            .build_context()
            .filter(|_| quadlet.kind() == QuadletKind::Build);
        let Some(context) = context else {
            return BuildContext::default();
        };
        let inside = |name: &str| normalize(&format!("{context}/{name}"));
        let recipes = match quadlet.value("File") {
            Some(file) => vec![normalize(file), inside(file)],
            None => vec![inside("Containerfile"), inside("Dockerfile")],
        };
        let arguments = Invocation::parse(&quadlet.words("PodmanArgs"));
        let named = arguments.values("--ignorefile");
        let named = named.chain(quadlet.value("IgnoreFile")).map(normalize);
        let of_recipes = recipes
            .iter()
            .flat_map(|it| IGNORE_FILES.map(|end| format!("{it}{end}")));
        let ignore_files = Vec::from_iter(named.chain(of_recipes).chain(IGNORE_FILES.map(inside)));
        // Only the first ignore file that exists counts: a named one, then one such as
        // `Containerfile.containerignore`, then that of the context.
        let text = ignore_files
            .iter()
            .find_map(|path| read(path))
            .unwrap_or_default();
        let secrets = quadlet.words("Secret").join(",");
        let secrets = secrets
            .split(',')
            .filter_map(|it| it.strip_prefix("src="))
            .map(normalize);
        BuildContext {
            directory: names(&context),
            rules: unitfile::decode_lossy(&text)
                .lines()
                .filter_map(Rule::parse)
                .collect(),
            needed: recipes
                .into_iter()
                .chain(ignore_files)
                .chain(secrets)
                .collect(),
        }
    }

    /// Whether the build needs neither a path nor anything below it.
    pub fn excludes(&self, path: &str, is_directory: bool) -> bool {
        let all_names = names(path);
        let Some(inner) = all_names.strip_prefix(self.directory.as_slice()) else {
            return false;
        };
        // The last matching rule must exclude the path. A directory still stays if a later
        // exception may match inside it: `docs` followed by `!docs/*.md` keeps `docs`.
        let last = self
            .rules
            .iter()
            .rposition(|rule| rule.matches(inner, false));
        let Some(last) = last.filter(|&index| !self.rules[index].is_exception) else {
            return false;
        };
        let mut exceptions = self.rules[last..].iter().filter(|rule| rule.is_exception);
        let has_exception = is_directory && exceptions.any(|rule| rule.matches(inner, true));
        !has_exception
            && !self
                .needed
                .iter()
                .any(|it| names(it).starts_with(&all_names))
    }
}

impl Rule {
    fn parse(line: &str) -> Option<Rule> {
        let pattern = line.trim().strip_prefix('!');
        let rule = Rule {
            names: names(pattern.unwrap_or(line).trim()),
            is_exception: pattern.is_some(),
        };
        (!line.starts_with('#') && !rule.names.is_empty()).then_some(rule)
    }

    /// Whether the rule matches `path` or a directory above it. With `or_below`, it is enough that
    /// the rule may match something inside `path`: `docs/*.md` then matches `docs`.
    fn matches(&self, path: &[String], or_below: bool) -> bool {
        // The numbers of leading names in `path` that the patterns so far can match, ascending. For
        // the path `a/b/c`, that is [1] after `a`, and [1, 2, 3] after `a/**`.
        let mut lengths = vec![0];
        for pattern in &self.names {
            let Some(&shortest) = lengths.first() else {
                return false;
            };
            if or_below && lengths.contains(&path.len()) {
                return true;
            }
            // `**.log` has the ending at any depth
            if pattern.starts_with("**") {
                lengths = Vec::from_iter(shortest..=path.len());
            }
            if pattern != "**" {
                if or_below && lengths.contains(&path.len()) {
                    return true;
                }
                lengths.retain(|&at| {
                    path.get(at)
                        .is_some_and(|name| glob::matches(pattern, name))
                });
                lengths.iter_mut().for_each(|length| *length += 1);
            }
        }
        !lengths.is_empty()
    }
}

fn names(path: &str) -> Vec<String> {
    let names = path.split('/').filter(|name| !["", "."].contains(name));
    names.map(str::to_owned).collect()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn patterns_begin_at_the_context_and_the_last_one_decides() {
        let quadlet = Quadlet {
            name: crate::QuadletName::parse("a.build").unwrap(),
            file: unitfile::UnitFile::parse(b"[Build]\nSetWorkingDirectory=src\n").unwrap(),
        };
        for (rules, path, is_excluded) in [
            ("*.env", "src/a.env", true),
            ("*.env", "src/sub/a.env", false),
            ("*.env", "a.env", false),
            ("**/*.env", "src/a.env", true),
            ("**/*.env", "src/sub/a.env", true),
            ("/doc/", "src/doc/a", true),
            ("doc !doc/keep", "src/doc/", false),
            ("doc !doc/keep", "src/doc/keep", false),
            ("doc !doc/keep", "src/doc/other/", true),
            ("!a *", "src/a", true),
            ("*", "src/Containerfile", false),
            ("*", "src/.dockerignore", false),
        ] {
            let read = |file: &str| {
                (file == "src/.dockerignore").then(|| rules.replace(' ', "\n").into_bytes())
            };
            let found = BuildContext::read(&quadlet, read).excludes(path, path.ends_with('/'));
            assert_eq!(found, is_excluded, "{rules}: {path}");
        }
    }
}
