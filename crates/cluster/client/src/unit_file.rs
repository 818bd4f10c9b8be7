//! Unit files as the API transfers them: lists of options.

use std::collections::BTreeMap;

use api_types::{v1, v2};
use model::Requirements;
use unitfile::{ParseError, UnitFile, UnitName, UnitOption};

use crate::{Client, ClientError};

impl Client {
    /// Lists all units with their files, except those that other clients have left malformed.
    ///
    /// # Errors
    /// If a request fails.
    #[boxed::future]
    pub async fn unit_files(&self) -> Result<BTreeMap<UnitName, UnitFile>, ClientError> {
        let parse = |it: &v1::Unit| UnitName::parse(&it.name).ok().zip(unit_file(it).ok());
        Ok(self.units().await?.iter().filter_map(parse).collect())
    }
}

/// The unit file of `unit`.
///
/// # Errors
/// If the options do not form a valid unit file.
pub fn unit_file(unit: &v1::Unit) -> Result<UnitFile, ParseError> {
    from_options(&unit.options)
}

/// The unit file of `version`.
///
/// # Errors
/// If the options do not form a valid unit file.
pub fn version_file(version: &v2::UnitVersion) -> Result<UnitFile, ParseError> {
    from_options(&version.options)
}

/// The unit file with these options.
///
/// # Errors
/// If they do not form one.
pub fn from_options(options: &[v1::UnitOption]) -> Result<UnitFile, ParseError> {
    let options = options.iter().map(|option| UnitOption {
        section: option.section.clone(),
        name: option.name.clone(),
        value: option.value.clone(),
    });
    UnitFile::from_options(options.collect())
}

/// The options of `file`, to be sent in a [`v1::Unit`].
pub fn unit_options(file: &UnitFile) -> Vec<v1::UnitOption> {
    let options = file.options().iter().map(|option| v1::UnitOption {
        name: option.name.clone(),
        section: option.section.clone(),
        value: option.value.clone(),
    });
    options.collect()
}

/// Whether a unit with this file runs on every eligible machine (`Global=true`).
pub fn is_global(name: &str, file: &UnitFile) -> bool {
    UnitName::parse(name).is_ok_and(|name| Requirements::from_unit_file(&name, file).global)
}
