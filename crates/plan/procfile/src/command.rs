//! Writes the command of a process for a container.

use unitfile::quote_argument;

/// Words that begin no program.
const OF_THE_SHELL: [&str; 12] = [
    ".", ":", "!", "cd", "done", "esac", "eval", "exec", "exit", "export", "fi", "wait",
];

/// Returns the value of `Exec=`. Plain words stay words, because they may be the arguments of an
/// `ENTRYPOINT`, and the image may have no shell.
pub(crate) fn container_arguments(command: &str, port: u16) -> String {
    let words = command.split(' ').map(|word| {
        let stem = word.strip_suffix("$PORT").or(word.strip_suffix("${PORT}"));
        stem.map_or(word.to_owned(), |stem| format!("{stem}{port}"))
    });
    let plain = Vec::from_iter(words).join(" ");
    let is_plain = |char: char| char.is_alphanumeric() || " ,-./:=@_+\"'".contains(char);
    if exec_prefix(command) == "exec " && plain.chars().all(is_plain) {
        return plain;
    }
    // a shell that stays would not pass SIGTERM on: "a && b" becomes "a && exec b"
    let last = command.rsplit("&&").next().unwrap_or(command);
    let last = last.rsplit(';').next().unwrap_or(last).trim_start();
    let earlier = &command[..command.len() - last.len()];
    format!(
        "/bin/sh -c {}",
        quote_argument(&format!("{earlier}{}{last}", exec_prefix(last)))
    )
}

/// What lets a command replace the shell; nothing unless it is certain to be one program.
fn exec_prefix(command: &str) -> &'static str {
    let is_simple = !command
        .replace("2>&1", "")
        .contains(['&', '|', '(', ')', '`'])
        && command.matches('{').count() == command.matches('}').count()
        && ['"', '\'']
            .iter()
            .all(|quote| command.matches(*quote).count().is_multiple_of(2));
    match command
        .split_whitespace()
        .next()
        .filter(|word| is_simple && !OF_THE_SHELL.contains(word))
    {
        Some(word) if word.contains('=') => "exec env ",
        Some(_) => "exec ",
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
            ("exec a", "exec a"),
            ("a | b", "a | b"),
            ("a -g 'b; c'", "a -g 'b; c'"),
            ("while a; do b; done", "while a; do b; done"),
        ] {
            assert_eq!(
                container_arguments(command, 80),
                format!("/bin/sh -c {}", quote_argument(script))
            );
        }
    }
}
