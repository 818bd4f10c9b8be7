//! The form in which contents are transferred: a sequence of parts.
//!
//! | bytes | field |
//! |---|---|
//! | 32 | SHA-256 of the content |
//! | 8 | size of the content, big-endian |
//! | 8 | offset of the part, big-endian |
//! | up to [`MAX_PART`] | the content from the offset on: as many bytes as fit |
//!
//! One request thus carries thousands of small contents, or continues a large one at any offset.

use super::{Content, Digest};

/// The length of every part of a content but the last. A content up to this size is one part.
pub const MAX_PART: u64 = 1 << 20;

/// The length of the fields before the bytes of a part.
pub const PART_HEADER: usize = 48;

/// A part of a content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Part<'a> {
    /// The whole content.
    pub content: Content,
    /// Where in the content the part begins.
    pub offset: u64,
    /// The bytes of the part.
    pub bytes: &'a [u8],
}

/// A part that begins behind the end of its content, or that is cut off.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("malformed part of a content")]
pub struct MalformedPart;

impl Content {
    /// The length of the part that begins at `offset`.
    pub fn part_length(&self, offset: u64) -> usize {
        self.size.saturating_sub(offset).min(MAX_PART) as usize
    }

    /// Appends the part at `offset` to `buffer`, and returns its bytes for the caller to fill.
    pub fn append_part<'a>(&self, offset: u64, buffer: &'a mut Vec<u8>) -> &'a mut [u8] {
        buffer.extend_from_slice(&self.digest.0);
        buffer.extend_from_slice(&self.size.to_be_bytes());
        buffer.extend_from_slice(&offset.to_be_bytes());
        let start = buffer.len();
        buffer.append(&mut vec![0; self.part_length(offset)]);
        &mut buffer[start..]
    }
}

impl<'a> Part<'a> {
    /// Reads the content and the offset from a header. `None` if `bytes` is shorter.
    pub fn header(bytes: &[u8]) -> Option<(Content, u64)> {
        let (digest, rest) = bytes.split_first_chunk()?;
        let (size, rest) = rest.split_first_chunk()?;
        let content = Content {
            digest: Digest(*digest),
            size: u64::from_be_bytes(*size),
        };
        Some((content, u64::from_be_bytes(*rest.first_chunk()?)))
    }

    /// Decodes the whole parts at the beginning of `bytes`. Returns them with the remaining bytes.
    ///
    /// # Errors
    /// A part begins behind the end of its content.
    pub fn split(mut bytes: &'a [u8]) -> Result<(Vec<Part<'a>>, &'a [u8]), MalformedPart> {
        let mut parts = Vec::new();
        while let Some((content, offset)) = Part::header(bytes) {
            if offset > content.size {
                return Err(MalformedPart);
            }
            let length = content.part_length(offset);
            let Some((part, rest)) = bytes[PART_HEADER..].split_at_checked(length) else {
                break;
            };
            parts.push(Part {
                content,
                offset,
                bytes: part,
            });
            bytes = rest;
        }
        Ok((parts, bytes))
    }

    /// The offset of the next part.
    pub fn end(&self) -> u64 {
        self.offset + self.bytes.len() as u64
    }

    /// Whether the content ends with this part.
    pub fn is_last(&self) -> bool {
        self.end() == self.content.size
    }
}
