//! Fields of records that a later release has added.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;

/// The fields of a record that this release does not know. They survive when it writes the record again.
///
/// Records have them as `#[serde(flatten)]`.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct UnknownFields(Option<Arc<BTreeMap<String, Value>>>);

impl Serialize for UnknownFields {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map(self.0.iter().flat_map(|fields| fields.iter()))
    }
}

impl<'de> Deserialize<'de> for UnknownFields {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let fields = BTreeMap::deserialize(deserializer)?;
        Ok(UnknownFields(
            (!fields.is_empty()).then(|| Arc::new(fields)),
        ))
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[derive(Serialize, Deserialize)]
    struct Record {
        known: u32,
        #[serde(flatten)]
        unknown_fields: UnknownFields,
    }

    #[test]
    fn unknown_fields_are_written_again() {
        let mut record: Record =
            serde_json::from_str(r#"{"new":{"a":[1,null]},"known":1,"other":"x"}"#).unwrap();
        record.known = 2;
        let text = serde_json::to_string(&record).unwrap();
        assert_eq!(text, r#"{"known":2,"new":{"a":[1,null]},"other":"x"}"#);
    }

    #[test]
    fn a_record_without_unknown_fields_has_none() {
        let record: Record = serde_json::from_str(r#"{"known":1}"#).unwrap();
        assert_eq!(record.unknown_fields, UnknownFields::default());
        assert_eq!(serde_json::to_string(&record).unwrap(), r#"{"known":1}"#);
    }
}
