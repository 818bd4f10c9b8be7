//! Streams of JSON documents, one per line.

use std::time::Duration;

use http_body_util::BodyExt;
use hyper::body::Incoming;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

/// A stream that is silent for longer is lost: fleetd sends an empty line every 15 s.
const STREAM_TIMEOUT: Duration = Duration::from_secs(45);

/// A response that consists of lines.
pub(crate) struct Lines {
    body: Incoming,
    /// The beginning of a line.
    buffer: Vec<u8>,
}

/// Why a response has no more lines.
pub(crate) enum StreamEnd {
    Complete,
    ConnectionLost,
}

impl Lines {
    pub(crate) fn new(body: Incoming) -> Self {
        Lines {
            body,
            buffer: Vec::new(),
        }
    }

    /// Waits for data, and returns the lines that it completes, if any. Cancel safe.
    pub(crate) async fn receive(&mut self) -> Result<Vec<u8>, StreamEnd> {
        match timeout(STREAM_TIMEOUT, self.body.frame()).await {
            Ok(Some(Ok(frame))) => self.buffer.extend(frame.into_data().unwrap_or_default()),
            Ok(None) => return Err(StreamEnd::Complete),
            _ => return Err(StreamEnd::ConnectionLost),
        }
        Ok(take_complete(&mut self.buffer))
    }
}

/// Decodes each line of a text.
///
/// Lines that cannot be decoded are skipped: the empty ones that fleetd sends as a keep-alive, and
/// those that a later version may add.
pub(crate) fn decode_lines<T: DeserializeOwned>(text: &[u8]) -> Vec<T> {
    text.split(|byte| *byte == b'\n')
        .filter_map(|line| serde_json::from_slice(line).ok())
        .collect()
}

/// Removes all complete lines from `buffer`, and returns them with their line breaks.
fn take_complete(buffer: &mut Vec<u8>) -> Vec<u8> {
    let last_newline = buffer.iter().rposition(|byte| *byte == b'\n');
    let rest = buffer.split_off(last_newline.map_or(0, |last| last + 1));
    std::mem::replace(buffer, rest)
}

#[cfg(test)]
mod tests {
    use api_types::v2::UnitStatus;

    use super::{decode_lines, take_complete};

    #[test]
    fn incomplete_lines_stay_in_the_buffer() {
        let names = |buffer: &mut Vec<u8>| -> Vec<String> {
            let statuses: Vec<UnitStatus> = decode_lines(&take_complete(buffer));
            statuses.into_iter().map(|status| status.name).collect()
        };
        let mut buffer = b"{\"name\":\"a.service\"}\n\n{\"name\":\"b.ser".to_vec();
        assert_eq!(names(&mut buffer), ["a.service"]);
        buffer.extend(b"vice\"}\n");
        assert_eq!(names(&mut buffer), ["b.service"]);
        assert!(buffer.is_empty());
    }
}
