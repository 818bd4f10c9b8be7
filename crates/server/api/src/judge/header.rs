//! `Fleet-Warning`: the warnings of a response whose body has no place for them, as in API v1.

use std::sync::{Arc, Mutex, PoisonError};

use api_types::warning::{WARNING_HEADER, Warning};
use axum::http::{HeaderMap, HeaderValue};
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};

/// Maximum size of all warnings. nginx answers 502 if the headers of a response exceed 4 KiB.
const MAX_BYTES: usize = 2500;

/// The characters to escape. They include the comma, with which clients join repeated headers.
const ESCAPED: AsciiSet = CONTROLS.add(b'%').add(b',');

/// Takes warnings from a handler to the router.
#[derive(Clone, Default)]
pub(crate) struct HeaderWarnings(Arc<Mutex<Vec<Warning>>>);

impl HeaderWarnings {
    pub(super) fn set(&self, warnings: Vec<Warning>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = warnings;
    }

    pub(crate) fn add_to(&self, headers: &mut HeaderMap) {
        let warnings = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let encoded = warnings
            .iter()
            .map(|warning| utf8_percent_encode(&warning.to_string(), &ESCAPED).to_string());
        let mut bytes = 0;
        let mut lines = Vec::from_iter(encoded.take_while(|line| {
            bytes += line.len();
            bytes <= MAX_BYTES
        }));
        if lines.len() < warnings.len() {
            lines.push(format!(
                "Further warnings: {}",
                warnings.len() - lines.len()
            ));
        }
        for value in lines.into_iter().flat_map(HeaderValue::try_from) {
            headers.append(WARNING_HEADER, value);
        }
    }
}
