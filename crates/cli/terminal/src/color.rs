//! Colors on a terminal.

use std::io::IsTerminal;

/// A color or emphasis (ECMA-48: SGR).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Color {
    /// Something works.
    Green,
    /// Something has failed.
    Red,
    /// Something needs attention.
    Yellow,
    /// Something is important.
    Bold,
    /// Something is less important.
    Dim,
}

/// Whether stdout is a terminal that shows colors. `NO_COLOR` disables them (<https://no-color.org>).
pub fn is_enabled() -> bool {
    let variable = |name| std::env::var_os(name).filter(|value| !value.is_empty());
    let has_colors = variable("TERM").is_some_and(|terminal| terminal != "dumb");
    has_colors && variable("NO_COLOR").is_none() && std::io::stdout().is_terminal()
}

impl Color {
    /// Colors a text, which must not have control characters.
    pub fn paint(self, text: &str) -> String {
        let parameters = match self {
            Color::Green => "1;32",
            Color::Red => "1;31",
            Color::Yellow => "1;33",
            Color::Bold => "1",
            Color::Dim => "2",
        };
        format!("\x1b[{parameters}m{text}\x1b[0m")
    }
}
