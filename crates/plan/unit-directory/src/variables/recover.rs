//! Recovers the values of variables by comparing a unit file with its stored, filled-in version.
//! The cluster records only the names of variables.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use unitfile::{UnitFile, UnitOption};

use super::name_at;

/// How many times the file is searched for values. A round can use the finds of earlier ones.
const MAX_ROUNDS: usize = 8;

/// Replaces the placeholders of `file` with the values that `stored` has in their places. A placeholder
/// stays if its name is not `is_known`, or if its value is in doubt.
///
/// With `--password {{pw}} --verbose` in the file and `--password secret` in the stored one, `pw` is `secret`.
pub fn fill_from_stored(
    file: &UnitFile,
    stored: &UnitFile,
    is_known: impl Fn(&str) -> bool,
) -> UnitFile {
    let mut file = file.clone();
    // a value that was found is the context of its neighbors, as in `{{user}}:{{password}}`
    for _ in 0..MAX_ROUNDS {
        file = fill_once(&file, stored, &is_known);
    }
    file
}

/// Fills each placeholder for which the stored options of the same name yield exactly one value.
fn fill_once(file: &UnitFile, stored: &UnitFile, is_known: &impl Fn(&str) -> bool) -> UnitFile {
    let mut candidates: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for option in file.options() {
        // a stored line that the file has literally cannot stem from a line with a placeholder
        let earlier = stored
            .section(&option.section)
            .filter(|earlier| earlier.name == option.name && !file.options().contains(earlier));
        let places = places(&option.value, is_known);
        for earlier in earlier {
            for (index, (_, name)) in places.iter().enumerate() {
                let value = Context::of(&option.value, &places, index).value_in(&earlier.value);
                candidates.entry(name).or_default().extend(value);
            }
        }
    }
    candidates.retain(|_, values| values.len() == 1);
    let filled = file.options().iter().map(|option| {
        let mut value = option.value.clone();
        for (range, name) in places(&option.value, is_known).into_iter().rev() {
            if let Some(found) = candidates.get(name).and_then(BTreeSet::first) {
                value.replace_range(range, found);
            }
        }
        UnitOption {
            value,
            ..option.clone()
        }
    });
    UnitFile::from_options(filled.collect()).unwrap_or_else(|_| file.clone())
}

/// A placeholder: its range in the text, and the name of its variable.
type Place<'a> = (Range<usize>, &'a str);

fn places<'a>(text: &'a str, is_known: &impl Fn(&str) -> bool) -> Vec<Place<'a>> {
    let found = text.match_indices("{{").filter_map(|(start, _)| {
        let (name, length) = name_at(&text[start..])?;
        is_known(name).then_some((start..start + length, name))
    });
    found.collect()
}

/// The text around a placeholder: the rest of its word, and one more word on each side. In
/// `app -v -p {{pw}} -q -x`, `before` is `" -p "` and `after` is `" -q "`.
struct Context<'a> {
    before: &'a str,
    begins_line: bool,
    after: &'a str,
    ends_line: bool,
}

impl<'a> Context<'a> {
    fn of(line: &'a str, places: &[Place<'_>], index: usize) -> Self {
        // the context ends at the second space on each side, or at a neighboring placeholder
        let own = &places[index].0;
        let start = index
            .checked_sub(1)
            .map_or(0, |previous| places[previous].0.end);
        let end = places
            .get(index + 1)
            .map_or(line.len(), |(next, _)| next.start);
        let (before, after) = (&line[start..own.start], &line[own.end..end]);
        let from = before
            .rmatch_indices(' ')
            .nth(1)
            .map_or(0, |(space, _)| space);
        let to = after
            .match_indices(' ')
            .nth(1)
            .map_or(after.len(), |(space, _)| space + 1);
        Context {
            before: &before[from..],
            begins_line: start + from == 0,
            after: &after[..to],
            ends_line: own.end + to == line.len(),
        }
    }

    /// Returns the text that a stored `line` has between this context's `before` and `after`.
    fn value_in<'l>(&self, line: &'l str) -> Option<&'l str> {
        let rest = self.skip_to_value(line)?;
        let value = self
            .cut_after_value(rest)
            .or_else(|| self.last_word(rest))?;
        // a value such as `secret --verbose` includes an argument that the new line has dropped
        let has_dropped_argument = self.before.contains(' ') && value.contains(" -");
        (!has_dropped_argument).then_some(value)
    }

    /// Returns the text that follows `before`; none if `before` is missing or ambiguous.
    fn skip_to_value<'l>(&self, line: &'l str) -> Option<&'l str> {
        if self.begins_line {
            return line.strip_prefix(self.before);
        }
        if line.matches(self.before).count() != 1 {
            return None;
        }
        line.split_once(self.before).map(|(_, rest)| rest)
    }

    /// Returns the text that precedes `after`.
    fn cut_after_value<'l>(&self, rest: &'l str) -> Option<&'l str> {
        if self.ends_line {
            return rest.strip_suffix(self.after);
        }
        // in `{{a}}{{b}}`, nothing shows where the first value ends
        if self.after.is_empty() {
            return None;
        }
        rest.split_once(self.after).map(|(value, _)| value)
    }

    /// Returns the value if it is in the last word of the stored line, and the new line has gained
    /// words: `-p secret` has become `-p {{pw}} -q`.
    fn last_word<'l>(&self, rest: &'l str) -> Option<&'l str> {
        let (rest_of_word, _) = self.after.split_once(' ')?;
        rest.strip_suffix(rest_of_word)
            .filter(|value| !value.contains(' '))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[test]
    fn values_are_found_unless_they_are_in_doubt() {
        let file =
            |lines: &str| UnitFile::parse(format!("[Service]\n{lines}\n").as_bytes()).unwrap();
        for (stored, new, expected) in [
            ("A=x -p secret", "B=1\nA=x -p {{a}}", "B=1\nA=x -p secret"),
            ("A=x -p secret", "A=y -v -p {{a}} -q", "A=y -v -p secret -q"),
            (
                "A=db://me:pw@host",
                "A=db://{{a}}:{{b}}@host",
                "A=db://me:pw@host",
            ),
            (
                "A=K=-x -y\nA=L=2",
                "A=K={{a}}\nA=L=3\nB={{a}}",
                "A=K=-x -y\nA=L=3\nB=-x -y",
            ),
            ("A=x -p a b", "A=x -p {{a}} -q", "A=x -p {{a}} -q"),
            ("A=x -p secret -q", "A=x -p {{a}}", "A=x -p {{a}}"),
            ("A=1\nB=2", "A={{a}}\nB={{a}}", "A={{a}}\nB={{a}}"),
            ("A=1", "A={{other}}", "A={{other}}"),
        ] {
            let filled = fill_from_stored(&file(new), &file(stored), |name| name.len() == 1);
            assert_eq!(filled.to_string(), file(expected).to_string(), "{new}");
        }
    }
}
