//! The fields of a journal entry.

use std::borrow::Cow;

use serde_json::{Map, Value};

/// An entry of a journal.
pub struct JournalEntry {
    /// The ID of the machine.
    pub machine_id: String,
    fields: Map<String, Value>,
}

impl JournalEntry {
    /// Parses a line of the API. `None` if it is malformed.
    pub fn parse(line: &str) -> Option<Self> {
        let mut fields: Map<String, Value> = serde_json::from_str(line).ok()?;
        let machine_id = fields.remove("machineID")?.as_str()?.to_owned();
        Some(JournalEntry { machine_id, fields })
    }

    /// A field as text. `None` if the entry does not have it.
    pub fn text(&self, name: &str) -> Option<String> {
        let bytes = self.bytes(name)?;
        Some(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// The message without colors, or its size if it is not printable.
    pub fn message(&self) -> Option<String> {
        Some(printable(&self.bytes("MESSAGE")?))
    }

    /// All fields, each in the form of [`message`](Self::message).
    pub fn printable_fields(&self) -> impl Iterator<Item = (&String, String)> {
        self.all_fields()
            .map(|(name, value)| (name, printable(&value)))
    }

    /// The first value of a field, which need not be text.
    pub fn bytes(&self, name: &str) -> Option<Cow<'_, [u8]>> {
        values(self.fields.get(name)?).into_iter().next()
    }

    /// All fields, those that journald has added first. A field can have several values.
    fn all_fields(&self) -> impl Iterator<Item = (&String, Cow<'_, [u8]>)> {
        let is_address = |(name, _): &(&String, &Value)| name.starts_with("__");
        let addresses = self.fields.iter().filter(is_address);
        let others = self.fields.iter().filter(move |field| !is_address(field));
        let all = addresses.chain(others);
        all.flat_map(|(name, field)| values(field).into_iter().map(move |value| (name, value)))
    }

    /// The entry as JSON over several lines.
    pub fn pretty(&self) -> Vec<u8> {
        // a map of JSON values can always be encoded
        let mut text = serde_json::to_vec_pretty(&self.fields).unwrap_or_default();
        text.push(b'\n');
        text
    }

    /// The entry in the format that systemd-journal-remote reads.
    pub fn export(&self) -> Vec<u8> {
        let mut text = Vec::new();
        for (name, value) in self.all_fields() {
            text.extend(name.as_bytes());
            let is_text = std::str::from_utf8(&value)
                .is_ok_and(|text| !text.contains(|char: char| char.is_control() && char != '\t'));
            if is_text {
                text.push(b'=');
            } else {
                text.push(b'\n');
                text.extend((value.len() as u64).to_le_bytes());
            }
            text.extend(&*value);
            text.push(b'\n');
        }
        text.push(b'\n');
        text
    }
}

/// The values of a field. Each is a string, or a list of bytes if it is not text.
fn values(field: &Value) -> Vec<Cow<'_, [u8]>> {
    match field {
        Value::String(text) => vec![Cow::Borrowed(text.as_bytes())],
        Value::Array(items) if items.iter().all(Value::is_u64) => {
            let bytes = items.iter().map(|item| item.as_u64()?.try_into().ok());
            let bytes: Option<Vec<u8>> = bytes.collect();
            bytes.map(Cow::Owned).into_iter().collect()
        }
        Value::Array(items) => items.iter().flat_map(values).collect(),
        _ => Vec::new(),
    }
}

/// A message without colors, or its size if it is not printable.
fn printable(message: &[u8]) -> String {
    let Ok(text) = std::str::from_utf8(message) else {
        return blob(message.len());
    };
    let text = strip_sequences(text).replace('\t', "        ");
    let line = text.strip_suffix('\n').unwrap_or(&text);
    let line = line.strip_suffix('\r').unwrap_or(line);
    if line.contains(|char: char| char.is_control() && char != '\n') {
        blob(text.len())
    } else {
        line.to_owned()
    }
}

fn blob(size: usize) -> String {
    let mut unit = 1;
    for letter in ["B", "K", "M"] {
        if size < unit * 1024 {
            let tenths = size * 10 / unit;
            return match unit {
                1 => format!("[{size}B blob data]"),
                _ => format!("[{}.{}{letter} blob data]", tenths / 10, tenths % 10),
            };
        }
        unit *= 1024;
    }
    format!("[{}M blob data]", size >> 20)
}

/// Removes colors and titles (ECMA-48: CSI and OSC sequences).
fn strip_sequences(text: &str) -> String {
    let mut stripped = String::with_capacity(text.len());
    let mut rest = text;
    while let Some((before, sequence)) = rest.split_once('\x1b') {
        stripped += before;
        let end = match sequence.chars().next() {
            Some('[') => sequence[1..].find(|char: char| ('@'..='~').contains(&char)),
            Some(']') => sequence[1..].find('\x07'),
            _ => None,
        };
        rest = match end {
            Some(end) => &sequence[end + 2..],
            None => {
                stripped.push('\x1b');
                sequence
            }
        };
    }
    stripped + rest
}

#[cfg(test)]
mod tests {
    use super::blob;

    #[test]
    fn sizes_of_blobs_are_rounded_down() {
        assert_eq!(blob(2001), "[1.9K blob data]");
        assert_eq!(blob(1_500_001), "[1.4M blob data]");
    }
}
