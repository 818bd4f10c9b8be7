//! Quoting for the shell of a remote machine.

/// Joins words to a line that a shell splits into the same words.
pub fn line<'a>(words: impl IntoIterator<Item = &'a str>) -> String {
    words
        .into_iter()
        .map(model::text::shell_word)
        .collect::<Vec<_>>()
        .join(" ")
}

/// A line that runs `command` with sh, and passes it `text` as `$1`. The text is escaped for printf,
/// because a login shell such as tcsh or fish interprets some characters even inside quotes.
pub(crate) fn with_text(command: &str, text: &str) -> String {
    let escape = |character: char| match character {
        '\n' | '!' | '\\' | '\'' => format!("\\0{:03o}", u32::from(character)),
        _ => character.to_string(),
    };
    let command = format!(r#"set -- "$(printf %b "$1")"; {command}"#);
    line([
        "sh",
        "-c",
        &command,
        "sh",
        &String::from_iter(text.chars().map(escape)),
    ])
}

/// A line that runs `command` in the user's shell, with exit code 128 + N if signal N ends it. The
/// exit code of ssh(1) does not show signals.
pub fn with_signals(command: &str) -> String {
    // stderr is closed for the outer shell, which would print a message about the signal
    const WAIT: &str =
        r#"exec 3>&2 2>/dev/null; (exec 2>&3 3>&-; exec "${SHELL:-sh}" -c "$1"); exit $?"#;
    format!("exec {}", line(["sh", "-c", WAIT, "sh", command]))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::disallowed_methods, clippy::unwrap_used)]
    use super::{line, with_signals, with_text};

    #[test]
    fn a_text_arrives_unchanged_in_one_line() {
        let text = "it's 100% \\n!7\n\"$HOME\" ü";
        let line = with_text(r#"printf %s "$1""#, text);
        assert!(!line.contains(['\n', '!']), "{line}");
        let output = std::process::Command::new("sh")
            .args(["-c", &line])
            .output()
            .unwrap();
        assert_eq!(output.stdout, text.as_bytes());
    }

    #[test]
    fn a_signal_becomes_an_exit_code() {
        let sh = |command: &str| {
            let mut sh = std::process::Command::new("sh");
            sh.args(["-c", &with_signals(command)]).output().unwrap()
        };
        let output = sh("echo out; echo it\\'s >&2; kill -9 $$");
        assert_eq!(output.status.code(), Some(137));
        assert_eq!(output.stdout, b"out\n");
        assert_eq!(output.stderr, b"it's\n");
        assert_eq!(sh("exit 7").status.code(), Some(7));
    }

    #[test]
    fn plain_words_are_not_quoted() {
        assert_eq!(
            line(["systemctl", "status", "-l", "web@1.service"]),
            "systemctl status -l web@1.service"
        );
    }

    #[test]
    fn a_shell_reads_the_same_words() {
        let words = [
            "",
            "a b",
            "$(reboot)",
            "it's",
            "a\\x2db.service",
            "\"",
            "*",
            "a\nb",
            "~",
        ];
        let script = format!("printf '%s\\0' {}", line(words));
        let output = std::process::Command::new("sh")
            .args(["-c", &script])
            .output()
            .unwrap();
        let read = String::from_utf8(output.stdout).unwrap();
        assert_eq!(
            read.strip_suffix('\0')
                .unwrap()
                .split('\0')
                .collect::<Vec<_>>(),
            words
        );
    }
}
