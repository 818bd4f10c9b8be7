//! Unit files: a list of options.
//!
//! A file has two views. [`UnitFile::options`] keeps continued lines as they are written, for
//! printing and hashing. [`UnitFile::read_options`] joins them as systemd does, for interpreting
//! the values.

use std::collections::BTreeMap;
use std::fmt;

use crate::parse::parse_source;
use crate::{Hash, ParseError, ParseErrorKind, UnitOption, canonical, syntax};

/// A unit file: its options in order, without comments and layout.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct UnitFile {
    options: Vec<UnitOption>,
    /// The options as systemd reads them from the printed file, if they differ.
    read_options: Option<Vec<UnitOption>>,
}

impl UnitFile {
    /// Parses a unit file that somebody has written, in the syntax of systemd.
    ///
    /// # Errors
    /// The first syntax error, with its line number.
    pub fn parse(bytes: &[u8]) -> Result<Self, ParseError> {
        let options = parse_source(bytes)?.into_iter().map(|line| line.option);
        Self::from_options(options.collect())
    }

    /// Reads a unit file that was printed, by this version or an earlier one. It has the hash of the
    /// text.
    ///
    /// # Errors
    /// The first syntax error, with its line number.
    pub fn from_canonical(text: &str) -> Result<Self, ParseError> {
        canonical::parse(text).map(Self::new)
    }

    /// Creates a unit file from options.
    ///
    /// # Errors
    /// The printed file would not parse into the same options. The line number is that of the
    /// printed file.
    pub fn from_options(options: Vec<UnitOption>) -> Result<Self, ParseError> {
        let file = Self::new(options);
        canonical::check_round_trip(&file.sections())?;
        Ok(file)
    }

    fn new(options: Vec<UnitOption>) -> Self {
        let is_plain = |text: &String| !text.contains(['\n', '\r']) && !text.ends_with('\\');
        let is_read_alike = options.iter().all(|option| {
            is_plain(&option.section) && is_plain(&option.name) && is_plain(&option.value)
        });
        let mut file = UnitFile {
            options,
            read_options: None,
        };
        if !is_read_alike {
            file.read_options = Some(syntax::read(&file.to_string()));
        }
        file
    }

    /// Checks that systemd finds each option in the printed file.
    ///
    /// # Errors
    /// The first option that would be a part of the one before, or cut off.
    pub fn check_read_options(&self) -> Result<(), ParseError> {
        let Some(read_options) = &self.read_options else {
            return Ok(());
        };
        let mut read_options = read_options.iter();
        // Count the printed lines: each section has a header, options and an empty line.
        let mut line = 1;
        for (section, options) in self.sections() {
            line += 1;
            for option in options {
                let is_read = !option.value.contains('\r')
                    && read_options.any(|read| read.section == section && read.name == option.name);
                if !is_read {
                    let kind = ParseErrorKind::NotReadBack {
                        section: section.to_owned(),
                        name: option.name.clone(),
                    };
                    return Err(ParseError { line, kind });
                }
                line += 1 + option.value.matches('\n').count();
            }
            line += 1;
        }
        Ok(())
    }

    /// Whether both files mean the same to systemd, however they are written.
    pub fn means_the_same(&self, other: &UnitFile) -> bool {
        let by_section = |file: &UnitFile| {
            let mut options = file.read_options().to_vec();
            options.sort_by(|a, b| a.section.cmp(&b.section));
            options
        };
        self == other || by_section(self) == by_section(other)
    }

    /// All options in file order, as they are printed and transferred.
    pub fn options(&self) -> &[UnitOption] {
        &self.options
    }

    /// All options as systemd reads them: each value is one line.
    pub fn read_options(&self) -> &[UnitOption] {
        self.read_options.as_ref().unwrap_or(&self.options)
    }

    /// The options of a section in file order, as systemd reads them.
    pub fn section<'a>(&'a self, section: &'a str) -> impl Iterator<Item = &'a UnitOption> {
        self.read_options()
            .iter()
            .filter(move |option| option.section == section)
    }

    /// Whether the section has options.
    pub fn has_section(&self, section: &str) -> bool {
        self.section(section).next().is_some()
    }

    /// The values of an option in file order.
    pub fn values<'a>(&'a self, section: &'a str, name: &'a str) -> impl Iterator<Item = &'a str> {
        self.section(section)
            .filter(move |option| option.name == name)
            .map(|option| option.value.as_str())
    }

    /// Whether the last value of an option is true, as systemd reads booleans.
    pub fn is_enabled(&self, section: &str, name: &str) -> bool {
        let value = self.values(section, name).last().unwrap_or_default().trim();
        let mut spellings = ["1", "yes", "y", "true", "t", "on"].into_iter();
        spellings.any(|yes| value.eq_ignore_ascii_case(yes))
    }

    /// The file without an option.
    #[must_use]
    pub fn without(&self, section: &str, name: &str) -> UnitFile {
        let is_kept = |option: &&UnitOption| option.section != section || option.name != name;
        Self::new(self.options.iter().filter(is_kept).cloned().collect())
    }

    /// The hash of the content: two files with the same options have the same hash.
    pub fn hash(&self) -> Hash {
        Hash::of(&self.to_string())
    }

    /// The options grouped by section. Sections are in order of their first option.
    fn sections(&self) -> Vec<(&str, Vec<&UnitOption>)> {
        let mut sections: Vec<(&str, Vec<&UnitOption>)> = Vec::new();
        let mut index_by_name = BTreeMap::new();
        for option in &self.options {
            let name = option.section.as_str();
            let index = *index_by_name.entry(name).or_insert(sections.len());
            if index == sections.len() {
                sections.push((name, Vec::new()));
            }
            sections[index].1.push(option);
        }
        sections
    }
}

/// Prints the canonical form: one block per section, separated by empty lines.
impl fmt::Display for UnitFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, (name, options)) in self.sections().into_iter().enumerate() {
            if index > 0 {
                writeln!(f)?;
            }
            writeln!(f, "[{name}]")?;
            for option in options {
                writeln!(f, "{}={}", option.name, option.value)?;
            }
        }
        Ok(())
    }
}
