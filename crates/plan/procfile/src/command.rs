//! Writes the command of a process for a container.

use unitfile::quote_argument;

/// Built-in commands and keywords of the shell, which `exec` cannot run.
const OF_THE_SHELL: [&str; 14] = [
    ".", ":", "!", "}", "cd", "done", "esac", "eval", "exec", "exit", "export", "fi", "source",
    "wait",
];

/// Returns the value of `Exec=`. A simple command stays a list of words, with `$PORT` filled in: it
/// may be the arguments of an `ENTRYPOINT`, and the image may have no shell. Any other command runs
/// in a shell.
pub(crate) fn container_arguments(command: &str, port: u16) -> String {
    let words = command.split(' ').map(|word| {
        let stem = word.strip_suffix("$PORT").or(word.strip_suffix("${PORT}"));
        stem.map_or(word.to_owned(), |stem| format!("{stem}{port}"))
    });
    let plain = Vec::from_iter(words).join(" ");
    let is_plain = |char: char| char.is_alphanumeric() || " ,-./:=@_+\"'".contains(char);
    let syntax = without_quoted_text(command);
    // Quadlet drops an empty argument and all that follow it
    let has_empty = plain.contains("''") || plain.contains("\"\"");
    if !has_empty && exec_prefix(&syntax) == "exec " && plain.chars().all(is_plain) {
        return plain;
    }
    // a shell that stays would not pass SIGTERM on: "a && b" becomes "a && exec b"
    let last = syntax.rsplit("&&").next().unwrap_or_default();
    let last = last.rsplit(';').next().unwrap_or_default().trim_start();
    let (earlier, program) = command.split_at(command.len() - last.len());
    let script = format!("{earlier}{}{program}", exec_prefix(last));
    let needs_bash = syntax
        .split([';', '&'])
        .any(|part| part.trim_start().starts_with("source "));
    let shell = if needs_bash { "bash" } else { "sh" };
    format!("/bin/{shell} -c {}", quote_argument(&script))
}

/// Replaces each quoted or escaped byte: `a 'b;c'; d` becomes `a _____; d`.
pub(crate) fn without_quoted_text(command: &str) -> String {
    let (mut quote, mut is_escaped) = (None, false);
    let hide = |byte: u8| {
        match (byte, quote) {
            _ if std::mem::take(&mut is_escaped) => {}
            (b'\\', None | Some(b'"')) => is_escaped = true,
            (b'"' | b'\'' | b'`', None) => quote = Some(byte),
            _ if quote == Some(byte) => quote = None,
            // keep only ASCII, so that the result has the same byte offsets as the command
            (..0x80, None) => return char::from(byte),
            _ => {}
        }
        '_'
    };
    command.bytes().map(hide).collect()
}

/// Returns the prefix with which a command replaces its shell: `exec` for `app`, and `exec env` for
/// `A=1 app`. Empty unless the command is certain to be one program. `syntax` is the result of
/// `without_quoted_text`.
fn exec_prefix(syntax: &str) -> &'static str {
    let is_simple = !syntax.replace("2>&1", "").contains(['&', '|', '(', ')']);
    let mut words = syntax.split_whitespace().enumerate();
    match words.find(|(_, word)| !word.contains('=')) {
        Some((_, program)) if !is_simple || OF_THE_SHELL.contains(&program) => "",
        Some((0, _)) => "exec ",
        Some(_) => "exec env ",
        None => "",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_last_program_replaces_the_shell() {
        assert_eq!(
            container_arguments("up --to \"a b\" -p $PORT", 80),
            "up --to \"a b\" -p 80"
        );
        for (command, script) in [
            ("a && b ${C} 2>&1", "a && exec b ${C} 2>&1"),
            ("a; Q=* b", "a; exec env Q=* b"),
            ("X=1 exec a", "X=1 exec a"),
            ("a | b", "a | b"),
            ("a -g 'b; c'", "exec a -g 'b; c'"),
            (r"a 'é()' \; b", r"exec a 'é()' \; b"),
            ("while a; do b; done", "while a; do b; done"),
        ] {
            assert_eq!(
                container_arguments(command, 80),
                format!("/bin/sh -c {}", quote_argument(script))
            );
        }
    }
}
