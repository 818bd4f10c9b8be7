//! Reads `Environment=` of a Quadlet's service. Pulling the image needs these variables too,
//! because they may name a proxy.

/// The assignments in a value of `Environment=`. Like systemd, this skips invalid words.
pub(crate) fn assignments(value: &str) -> Vec<String> {
    let (mut words, mut word, mut quote) = (Vec::new(), String::new(), None);
    let mut chars = value.chars();
    while let Some(c) = chars.next() {
        match c {
            '\\' => word.extend(chars.next()),
            '"' | '\'' if quote.is_none() => quote = Some(c),
            c if quote == Some(c) => quote = None,
            c if c.is_whitespace() && quote.is_none() => words.push(std::mem::take(&mut word)),
            c => word.push(c),
        }
    }
    words.extend(quote.is_none().then_some(word));
    words.retain(|word| {
        word.split_once('=').is_some_and(|(name, value)| {
            name.starts_with(|c: char| !c.is_ascii_digit())
                && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
                && !value.contains(char::is_control)
        })
    });
    words
}

#[cfg(test)]
mod tests {
    #[test]
    fn invalid_words_are_skipped() {
        let found = super::assignments(r#"A=1 word "B=x \"y" 1C=2 a-b=3 =4 D='open"#);
        assert_eq!(found, ["A=1", "B=x \"y"]);
    }
}
