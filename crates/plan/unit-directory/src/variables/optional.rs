//! `{{name?}}` in a repeated section of a unit file: that section is kept only if the variable has
//! a value. Elsewhere it is plain text.
//!
//! For example, a second `[X-Fleet]` section with `Domain={{domain?}}` is dropped as a whole if
//! `domain` is missing or empty.

use std::borrow::Cow;
use std::collections::BTreeSet;

use super::{Placeholder, Variables, is_comment, is_name, text_of};
use crate::{FileKind, SourceFile};

impl Variables {
    /// Blanks the sections whose optional variables have no value, so that all lines keep their numbers.
    /// In the other repeated sections, `{{name?}}` becomes `{{name}}`. Returns the placeholders
    /// without a value.
    pub fn select_sections(&self, file: &mut SourceFile) -> Vec<Placeholder> {
        let is_unit = !matches!(file.kind, FileKind::Credential(_));
        let Some(text) = text_of(file).filter(|text| is_unit && text.contains("?}}")) else {
            return Vec::new();
        };
        let lines = Vec::from_iter((1..).zip(text.split_inclusive('\n')));
        let (mut result, mut empty) = (String::new(), Vec::new());
        let mut headers = BTreeSet::new();
        for section in lines.chunk_by(|(_, previous), (_, line)| !begins_section(previous, line)) {
            let (mut kept, mut is_complete) = (String::new(), true);
            let is_repeated = !headers.insert(section.first().map(|(_, header)| header.trim()));
            for &(line, content) in section {
                let mut plain = Cow::from(content);
                for name in optional_names(content).filter(|_| is_repeated) {
                    plain = plain
                        .replace(&[name, "?}}"].concat(), &[name, "}}"].concat())
                        .into();
                    let value = self.0.get(name).map(|value| value.trim());
                    is_complete &= value.is_some_and(|value| !value.is_empty());
                    if value.is_none_or(str::is_empty) {
                        let (path, name) = (file.path.clone(), name.to_owned());
                        empty.push(Placeholder { path, line, name });
                    }
                }
                kept += &plain;
            }
            result += &if is_complete {
                kept
            } else {
                "\n".repeat(section.len())
            };
        }
        file.content = result.into_bytes();
        empty
    }
}

fn begins_section(previous: &str, line: &str) -> bool {
    let is_continued = previous.trim_end().ends_with('\\') && !is_comment(previous.trim_start());
    line.trim_start().starts_with('[') && !is_continued
}

fn optional_names(line: &str) -> impl Iterator<Item = &str> {
    let names = line
        .split("{{")
        .skip(1)
        .filter_map(|rest| Some(rest.split_once("?}}")?.0));
    names.filter(move |name| is_name(name) && !is_comment(line.trim_start()))
}
