//! Finds the unit files with which a unit or a service returns to its previous version.

use fleet::requirements;
use fleet::v2::UnitVersion;
use unitfile::{UnitFile, UnitName};

use crate::{Client, ClientError, unit_file, version_file};

/// The return of a unit, or of a template with its instances, to the previous version.
#[derive(Debug)]
pub struct Undo {
    /// The version that was submitted last to any of the units.
    pub present: UnitVersion,
    /// The version before it.
    pub previous: UnitVersion,
    /// The name of each unit with the file to submit.
    pub files: Vec<(String, UnitFile)>,
}

impl Client {
    /// Plans an undo, and changes nothing. `None` if there is no such unit, or no earlier version.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn plan_undo(&self, name: &UnitName) -> Result<Option<Undo>, ClientError> {
        let units = affected_units(self, name).await?;
        let Some([present, previous]) = latest_change(self, &units).await? else {
            return Ok(None);
        };
        let file = version_file(&previous)?;
        let template = self
            .unit(name.as_str())
            .await?
            .and_then(|unit| unit_file(&unit).ok());
        let files = units.into_iter().map(|unit| {
            let file = if unit == name.as_str() {
                keep_instances(&file, template.as_ref())
            } else {
                requirements::instance_file(&file)
            };
            (unit, file)
        });
        Ok(Some(Undo {
            present,
            previous,
            files: files.collect(),
        }))
    }
}

/// The previous file with the present `Instances=`: the number of instances stays.
fn keep_instances(previous: &UnitFile, present: Option<&UnitFile>) -> UnitFile {
    let count = present.and_then(requirements::instances);
    requirements::with_instances(previous, count)
}

/// The unit or, for a template, the template and its instances. Empty if there is none.
async fn affected_units(client: &Client, name: &UnitName) -> Result<Vec<String>, ClientError> {
    if !name.is_template() {
        let unit = client.unit(name.as_str()).await?;
        return Ok(unit.into_iter().map(|unit| unit.name).collect());
    }
    let is_affected = |unit: &UnitName| unit == name || unit.template().as_ref() == Some(name);
    let units = client.units().await?;
    let names = units.into_iter().map(|unit| unit.name);
    Ok(names
        .filter(|unit| UnitName::parse(unit).is_ok_and(|unit| is_affected(&unit)))
        .collect())
}

/// The version that was submitted last to any of the units, and the one before it.
async fn latest_change(
    client: &Client,
    units: &[String],
) -> Result<Option<[UnitVersion; 2]>, ClientError> {
    let mut latest: Option<[UnitVersion; 2]> = None;
    for unit in units {
        let versions = client.unit_versions(unit).await?;
        if let Some(change @ [present, _]) = versions.first_chunk()
            && latest
                .as_ref()
                .is_none_or(|[other, _]| present.time > other.time)
        {
            latest = Some(change.clone());
        }
    }
    Ok(latest)
}
