//! Writes texts into unit files so that systemd reads them back unchanged.

/// Makes a text one word of an option such as `Environment=`, in which no specifier is expanded.
pub fn quote_word(text: &str) -> String {
    let escape = |c: char| match c {
        '\\' | '"' => format!("\\{c}"),
        '%' => "%%".to_owned(),
        '\n' => "\\n".to_owned(),
        c if c.is_ascii_control() => format!("\\x{:02x}", u32::from(c)),
        c => c.to_string(),
    };
    format!("\"{}\"", String::from_iter(text.chars().map(escape)))
}

/// Makes a text one argument of a command line, in which no specifier and no variable is expanded.
pub fn quote_argument(text: &str) -> String {
    quote_word(text).replace('$', "$$")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_cannot_become_an_option_a_specifier_or_a_variable() {
        let text = "echo \"$a\" 5%\n[X]\\\t";
        assert_eq!(quote_word(text), r#""echo \"$a\" 5%%\n[X]\\\x09""#);
        assert_eq!(quote_argument(text), r#""echo \"$$a\" 5%%\n[X]\\\x09""#);
        assert_eq!(quote_argument(""), r#""""#);
    }
}
