//! Health checks that use the syntax of a shell without one. Most of them cannot fail.

use api_types::v2::FileProblem;
use model::requirements::SECTION;
use unit_directory::{FileKind, SourceFile};

use super::Units;
use super::requirements::find_line;

const OPTION: &str = "HealthCheck";

pub(super) fn problems(files: &[SourceFile], units: &Units) -> Vec<FileProblem> {
    let problem = |source: &SourceFile| {
        let FileKind::Unit(name) = &source.kind else {
            return None;
        };
        let operator = shell_operator(units.get(name)?.file.values(SECTION, OPTION).last()?)?;
        let message = format!(
            "{OPTION}= runs no shell, so the program gets {operator} as an argument and the check \
             may never fail; use /bin/sh -c '...'"
        );
        let (path, line) = find_line(name, OPTION, files);
        Some(FileProblem {
            path,
            line,
            error: false,
            message,
        })
    };
    files.iter().filter_map(problem).collect()
}

/// Returns the first operator of a shell that is a word of a command, outside of quotes.
fn shell_operator(command: &str) -> Option<&str> {
    let (mut quote, mut is_escaped) = (None, false);
    let mut words = command.split(|c: char| {
        match c {
            _ if std::mem::take(&mut is_escaped) => return false,
            '\\' => is_escaped = true,
            '"' | '\'' if quote.is_none() => quote = Some(c),
            _ if quote == Some(c) => quote = None,
            _ => {}
        }
        quote.is_none() && c.is_whitespace()
    });
    words.find(|word| word.starts_with('|') || *word == "&&")
}

#[cfg(test)]
mod tests {
    use super::shell_operator;

    #[test]
    fn operators_count_only_outside_of_quotes() {
        for (command, operator) in [
            ("echo LOADING | grep -q PONG", Some("|")),
            ("curl -f 'http://localhost/' || exit 1", Some("||")),
            ("test -e /a && test -e /b", Some("&&")),
            (r#"/bin/sh -c "echo \" | grep -q a""#, None),
            ("grep -E a|b /run/state", None),
        ] {
            assert_eq!(shell_operator(command), operator, "{command}");
        }
    }
}
