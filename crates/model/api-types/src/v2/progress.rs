//! Reads and writes [`Progress`] in the words that rollouts and deployments have in the API.

use model::Progress;
use model::progress::Spelling;
use serde::{Deserialize, Deserializer, Serializer};

use super::Extensible;

impl Extensible<Progress> {
    /// Returns the value that has this name in `spelling`.
    pub fn from_spelling(spelling: &Spelling, name: &str) -> Self {
        match spelling.parse(name) {
            Ok(progress) => Extensible::Known(progress),
            Err(_) if name.is_empty() => Extensible::Absent,
            Err(_) => Extensible::Unknown(name.to_owned()),
        }
    }

    /// Returns the name that the value has in `spelling`.
    pub fn name_in(&self, spelling: &Spelling) -> &str {
        match self {
            Extensible::Absent => "",
            Extensible::Known(progress) => spelling.name(*progress),
            Extensible::Unknown(name) => name,
        }
    }
}

/// For `#[serde(with)]` on the progress of a unit in a rollout.
pub(super) mod in_rollout {
    use super::*;

    pub(crate) fn serialize<S: Serializer>(
        progress: &Extensible<Progress>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        to.serialize_str(progress.name_in(&Spelling::ROLLOUT))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Extensible<Progress>, D::Error> {
        let name = String::deserialize(from)?;
        Ok(Extensible::from_spelling(&Spelling::ROLLOUT, &name))
    }
}

/// For `#[serde(with)]` on the progress of a unit in a deployment.
pub(super) mod in_deployment {
    use super::*;

    pub(crate) fn serialize<S: Serializer>(
        progress: &Extensible<Progress>,
        to: S,
    ) -> Result<S::Ok, S::Error> {
        to.serialize_str(progress.name_in(&Spelling::DEPLOYMENT))
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Extensible<Progress>, D::Error> {
        let name = String::deserialize(from)?;
        Ok(Extensible::from_spelling(&Spelling::DEPLOYMENT, &name))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use serde_json::{from_value, json, to_value};

    use super::*;
    use crate::v2::{DeploymentUnit, RolloutUnit};

    #[test]
    fn rollouts_keep_the_words_of_earlier_releases() {
        for (name, progress) in [
            ("updating", Some(Progress::InProgress)),
            ("updated", Some(Progress::Done)),
            ("restoring", Some(Progress::RollingBack)),
            ("restored", Some(Progress::RolledBack)),
            ("skipped", Some(Progress::Superseded)),
            ("of-a-later-release", None),
            ("", None),
        ] {
            let unit: RolloutUnit = from_value(json!({"state": name})).unwrap();
            assert_eq!(unit.state.known(), progress);
            assert_eq!(to_value(unit).unwrap()["state"], name);
        }
    }

    #[test]
    fn deployments_keep_the_words_of_earlier_releases() {
        for (name, progress) in [
            ("withdrawing", Some(Progress::RollingBack)),
            ("withdrawn", Some(Progress::RolledBack)),
            ("skipped", Some(Progress::NotReached)),
            ("of-a-later-release", None),
            ("", None),
        ] {
            let unit: DeploymentUnit = from_value(json!({"progress": name})).unwrap();
            assert_eq!(unit.progress.known(), progress);
            assert_eq!(to_value(unit).unwrap()["progress"], name);
        }
    }
}
