//! Finds the version of a language that a project names.

use crate::{Converter, Place};

/// A version, or a range of versions, and where the project names it.
pub(super) struct Named {
    pub(super) place: Place,
    pub(super) text: String,
}

impl Converter<'_> {
    /// Returns the first line that begins with one of the prefixes of its file, and has a number.
    pub(super) fn named_version(&self, sources: &[(&'static str, &str)]) -> Option<Named> {
        sources.iter().find_map(|(file, prefix)| {
            (1..)
                .zip(self.text(file).lines())
                .find_map(|(number, line)| {
                    let rest = line
                        .trim()
                        .strip_prefix(prefix)
                        .filter(|it| !it.starts_with('#'))?;
                    let text = rest.split(['"', '\'']).nth(1).unwrap_or(rest).trim();
                    (!numbers(text).is_empty()).then(|| Named {
                        place: Place::new(file, number),
                        text: text.to_owned(),
                    })
                })
        })
    }

    /// Returns the image for a version, and a comment on it. Notes a version before `oldest`.
    pub(super) fn language_image(
        &mut self,
        name: &str,
        (version, named): (&str, Option<&Named>),
        oldest: &[u32],
    ) -> (String, String) {
        let origin = match named {
            Some(Named { place, text }) => format!("{place} names {name} {}.", text.escape_debug()),
            None => format!("The project names no version of {name}."),
        };
        let own = numbers(version);
        if let Some(named) = named.filter(|_| own.iter().lt(oldest.iter().take(own.len()))) {
            self.note(named.place, format!(
                "the image of {name} {version} has a Debian that is no longer maintained; if apt-get fails in the build, choose a later version in FROM"
            ));
        }
        (format!("docker.io/library/{name}:{version}-slim"), origin)
    }
}

/// The first version in a text: `[3, 1, 4]` for `ruby-3.1.4p223`.
pub(super) fn numbers(text: &str) -> Vec<u32> {
    let text = text.trim_start_matches(|char: char| !char.is_ascii_digit());
    let version = text
        .split(|char: char| !char.is_ascii_digit() && char != '.')
        .next();
    version
        .unwrap_or_default()
        .split('.')
        .map_while(|it| it.parse().ok())
        .take(3)
        .collect()
}

pub(super) fn joined(numbers: &[u32]) -> String {
    Vec::from_iter(numbers.iter().map(u32::to_string)).join(".")
}

/// Returns the first of the `candidates` that a range of npm or PyPI allows. Otherwise, returns the
/// first version in the range, with as many numbers as a candidate.
pub(super) fn choose(range: &str, candidates: &[&str]) -> String {
    let range = range
        .replace("= ", "=")
        .replace("> ", ">")
        .replace("< ", "<");
    let allows = |version: &[u32], alternative: &str| {
        let mut clauses = alternative
            .split([',', ' '])
            .filter(|it| !numbers(it).is_empty());
        clauses.all(|clause| satisfies(version, clause))
    };
    let fits = |it: &&&str| {
        range
            .split("||")
            .any(|alternative| allows(&numbers(it), alternative))
    };
    let depth = candidates.first().map_or(0, |it| numbers(it).len());
    let first = || joined(&Vec::from_iter(numbers(&range).into_iter().take(depth)));
    candidates
        .iter()
        .find(fits)
        .map_or_else(first, |it| (*it).to_owned())
}

/// Whether some release of a series such as 3.12 satisfies a clause such as `>=3.9`.
fn satisfies(series: &[u32], clause: &str) -> bool {
    let all = numbers(clause);
    let (bound, further) = all.split_at(all.len().min(series.len()));
    let own = &series[..bound.len()];
    match clause
        .split(|char: char| char.is_ascii_digit() || char == 'v')
        .next()
    {
        Some(">=" | ">") => own >= bound,
        Some("<=") => own <= bound,
        Some("<") => own < bound || (own == bound && further.iter().any(|it| *it > 0)),
        Some("!=") => own != bound || !further.is_empty(),
        Some("^") => own >= bound && own[0] == bound[0],
        Some("~=") if further.is_empty() => own >= bound,
        _ => own == bound,
    }
}

#[cfg(test)]
mod tests {
    use super::choose;

    #[test]
    fn a_range_gets_the_preferred_series_that_it_allows() {
        for (range, series) in [
            (">=3.9", "3.13"),
            (">= 3.9, < 3.13", "3.12"),
            ("~=3.11.2", "3.11"),
            ("^3.9", "3.13"),
            ("==3.12.*", "3.12"),
            ("python-3.7.2", "3.7"),
        ] {
            assert_eq!(choose(range, &["3.13", "3.12", "3.11"]), series, "{range}");
        }
        for (range, series) in [
            ("20.x || 22.x", "22"),
            (">=18 <23", "22"),
            ("^20.9.0", "20"),
            ("v21", "21"),
        ] {
            assert_eq!(choose(range, &["24", "22", "20"]), series, "{range}");
        }
    }
}
