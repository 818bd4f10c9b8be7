//! Unit names such as `foo@bar.service`.

use std::borrow::Borrow;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

use crate::UnitType;
use crate::quote::{quoted, quoted_char};

/// The maximum length in bytes: that of a file name.
const MAX_LENGTH: usize = 255;

/// A valid unit name. Cheap to clone.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct UnitName(Arc<str>);

impl UnitName {
    /// Parses a unit name.
    ///
    /// # Errors
    /// The first rule that the name breaks.
    pub fn parse(name: &str) -> Result<Self, NameError> {
        check(name).map(|()| UnitName(name.into()))
    }

    /// The whole name.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The name without its type suffix: `foo@bar` of `foo@bar.service`.
    pub fn stem(&self) -> &str {
        self.0.rsplit_once('.').map_or(&self.0, |(stem, _)| stem)
    }

    /// The type suffix: `service` of `foo@bar.service`.
    pub fn suffix(&self) -> &str {
        self.0.rsplit_once('.').map_or("", |(_, suffix)| suffix)
    }

    /// The type of the unit, which the suffix names.
    pub fn unit_type(&self) -> UnitType {
        // `parse` refuses unknown suffixes.
        UnitType::from_suffix(self.suffix()).unwrap_or(UnitType::Service)
    }

    /// The part before the first `@`, or the whole stem: `foo` of `foo@bar.service`.
    pub fn prefix(&self) -> &str {
        let stem = self.stem();
        stem.split_once('@').map_or(stem, |(prefix, _)| prefix)
    }

    /// The part between the first `@` and the suffix: `bar` of `foo@bar.service`. Empty for a
    /// template, none for a name without `@`.
    pub fn instance(&self) -> Option<&str> {
        self.stem().split_once('@').map(|(_, instance)| instance)
    }

    /// Whether this is a template such as `foo@.service`. Only instances of a template can run.
    pub fn is_template(&self) -> bool {
        self.instance() == Some("")
    }

    /// The template of an instance: `foo@.service` of `foo@bar.service`.
    pub fn template(&self) -> Option<UnitName> {
        self.instance().filter(|instance| !instance.is_empty())?;
        let template = format!("{}@.{}", self.prefix(), self.suffix());
        Some(UnitName(template.into()))
    }
}

/// Checks the rules in the order of fleet 1.0, so that a name that breaks several gets the same
/// message. Only the last rule is new: systemd refuses names without a prefix.
fn check(name: &str) -> Result<(), NameError> {
    if name.is_empty() {
        return Err(NameError::Empty);
    }
    if name.len() > MAX_LENGTH {
        return Err(NameError::TooLong);
    }
    let (stem, suffix) = name.rsplit_once('.').ok_or(NameError::NoDot)?;
    check_suffix(stem, suffix)?;
    if let Some(invalid) = stem.chars().find(|&c| !is_allowed(c)) {
        return Err(NameError::InvalidCharacter(invalid));
    }
    match stem.chars().next() {
        Some('@') => Err(NameError::StartsWithAt),
        Some(_) => Ok(()),
        None => Err(NameError::NoPrefix),
    }
}

fn check_suffix(stem: &str, suffix: &str) -> Result<(), NameError> {
    if suffix.is_empty() {
        return Err(NameError::EndsWithDot);
    }
    let Some(unit_type) = UnitType::from_suffix(suffix) else {
        return Err(NameError::UnknownType(suffix.to_owned()));
    };
    if stem.contains('@') && !unit_type.has_templates() {
        return Err(NameError::NoTemplates(unit_type));
    }
    Ok(())
}

fn is_allowed(c: char) -> bool {
    c.is_ascii_alphanumeric() || r":-_.\@".contains(c)
}

/// Why a unit name is invalid. The messages are those of fleet 1.0.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NameError {
    /// The name is empty.
    #[error("unit name cannot be empty")]
    Empty,
    /// The name is longer than a file name can be. fleet 1.0 accepts one byte more, and then cannot
    /// write the file.
    #[error("unit name exceeds maximum length ({MAX_LENGTH})")]
    TooLong,
    /// The name has no suffix.
    #[error("unit name must contain \".\"")]
    NoDot,
    /// The suffix is empty.
    #[error("unit name cannot end in \".\"")]
    EndsWithDot,
    /// The suffix is not a type that systemd loads from unit files.
    #[error("invalid unit type: {}", quoted(_0))]
    UnknownType(String),
    /// The name has an `@`, but units of this type cannot be templates.
    #[error("invalid unit type for template: {}", quoted(_0.as_str()))]
    NoTemplates(UnitType),
    /// The name has an invalid character.
    #[error("invalid character {} in unit name", quoted_char(*_0))]
    InvalidCharacter(char),
    /// There is nothing before the first `@`.
    #[error("unit name cannot start in \"@\"")]
    StartsWithAt,
    /// There is nothing before the `.`.
    #[error("unit name cannot start in \".\"")]
    NoPrefix,
}

impl fmt::Display for UnitName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl fmt::Debug for UnitName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&self.0)
    }
}

impl Borrow<str> for UnitName {
    fn borrow(&self) -> &str {
        &self.0
    }
}

impl FromStr for UnitName {
    type Err = NameError;

    fn from_str(text: &str) -> Result<Self, NameError> {
        UnitName::parse(text)
    }
}
