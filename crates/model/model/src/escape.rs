//! Escapes control characters in texts from the cluster.
//!
//! Anyone who may write metadata or unit files could otherwise control the terminal of an operator:
//! clear lines, or show one text and copy another. The escapes are those of JSON, such as `\u001b`,
//! so that JSON output stays valid.

use std::borrow::Cow;
use std::fmt::Write;

/// Escapes all control characters except line breaks and tabs.
pub fn text(text: &str) -> Cow<'_, str> {
    escape(text, |char| {
        is_control(char) && !matches!(char, '\n' | '\t')
    })
}

/// Escapes all control characters. For table cells and other parts of a line.
pub fn cell(text: &str) -> Cow<'_, str> {
    escape(text, is_control)
}

/// Control characters (C0, DEL, C1), and those that change the text direction.
fn is_control(char: char) -> bool {
    char.is_control() || matches!(char, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn escape(text: &str, is_escaped: impl Fn(char) -> bool) -> Cow<'_, str> {
    if !text.contains(&is_escaped) {
        return Cow::Borrowed(text);
    }
    let mut escaped = String::with_capacity(text.len() + 16);
    for char in text.chars() {
        if is_escaped(char) {
            // writing to a String does not fail
            let _ = write!(escaped, "\\u{:04x}", u32::from(char));
        } else {
            escaped.push(char);
        }
    }
    Cow::Owned(escaped)
}

#[cfg(test)]
mod tests {
    use super::{cell, text};

    #[test]
    fn control_characters_are_escaped() {
        let title = "a\x1b]0;root\x07b\u{9b}2J\r\u{202e}é";
        let escaped = r"a\u001b]0;root\u0007b\u009b2J\u000d\u202eé";
        assert_eq!(text(title), escaped);
        assert_eq!(cell(title), escaped);
    }

    #[test]
    fn line_breaks_and_tabs_are_escaped_in_cells_only() {
        assert_eq!(text("a\tb\nc"), "a\tb\nc");
        assert_eq!(cell("a\tb\nc"), r"a\u0009b\u000ac");
    }
}
