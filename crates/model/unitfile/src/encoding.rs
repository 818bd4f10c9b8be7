//! Decodes files as people and programs save them.

use std::borrow::Cow;

use crate::syntax::is_comment;
use crate::{ParseError, ParseErrorKind};

/// Decodes UTF-8, and UTF-16 with or without a byte-order mark.
///
/// Comments may have another encoding, as for systemd.
///
/// # Errors
/// The file has another encoding, or is not a text.
pub fn decode(bytes: &[u8]) -> Result<Cow<'_, str>, ParseError> {
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => Cow::Owned(decode_utf16(rest, u16::from_le_bytes)?),
        [0xfe, 0xff, rest @ ..] => Cow::Owned(decode_utf16(rest, u16::from_be_bytes)?),
        // a unit file begins with a character of ASCII, which has one NUL byte in UTF-16
        [1..=0xff, 0, 1..=0xff, 0, ..] => Cow::Owned(decode_utf16(bytes, u16::from_le_bytes)?),
        [0, 1..=0xff, 0, 1..=0xff, ..] => Cow::Owned(decode_utf16(bytes, u16::from_be_bytes)?),
        _ => decode_utf8(bytes)?,
    };
    match text.find('\0') {
        Some(position) => Err(ParseError {
            line: 1 + text[..position].matches('\n').count(),
            kind: ParseErrorKind::Nul,
        }),
        None => Ok(text),
    }
}

/// Decodes another configuration file as [`decode`] does, but replaces invalid bytes. The text has no
/// byte-order mark, and its lines end in LF.
pub fn decode_lossy(bytes: &[u8]) -> String {
    let text = decode(bytes).unwrap_or_else(|_| String::from_utf8_lossy(bytes));
    // files that were concatenated have a mark in the middle
    let lines = text
        .split('\n')
        .flat_map(|line| line.trim_end_matches('\r').split('\r'));
    let lines: Vec<&str> = lines
        .map(|line| line.trim_start_matches('\u{feff}'))
        .collect();
    lines.join("\n")
}

fn decode_utf16(bytes: &[u8], unit: fn([u8; 2]) -> u16) -> Result<String, ParseError> {
    let (units, rest) = bytes.as_chunks::<2>();
    let text: Result<String, _> = char::decode_utf16(units.iter().copied().map(unit)).collect();
    text.ok().filter(|_| rest.is_empty()).ok_or(ParseError {
        line: 1,
        kind: ParseErrorKind::NotUtf16,
    })
}

fn decode_utf8(bytes: &[u8]) -> Result<Cow<'_, str>, ParseError> {
    if let Ok(text) = std::str::from_utf8(bytes) {
        return Ok(text.into());
    }
    let mut text = String::new();
    for (index, line) in bytes.split_inclusive(|&byte| byte == b'\n').enumerate() {
        let decoded = String::from_utf8_lossy(line);
        if matches!(decoded, Cow::Owned(_)) && !is_comment(&decoded) {
            return Err(ParseError {
                line: index + 1,
                kind: ParseErrorKind::NotUtf8,
            });
        }
        text += &decoded;
    }
    Ok(text.into())
}
