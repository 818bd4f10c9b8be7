//! Health checks that cannot fail or cannot pass.

use model::names::DOMAIN;
use model::requirements::{SECTION, standard_spelling};
use unit_directory::DesiredUnit;

const OPTION: &str = "HealthCheck";

/// The options with which programs such as awk, cut and psql take a separator.
const SEPARATOR_OPTIONS: [&str; 5] = ["-F", "-d", "--delimiter", "--field-separator", "-separator"];

/// The option that is mistaken, and why.
pub(super) fn problem(unit: &DesiredUnit) -> Option<(&'static str, String)> {
    let check = &standard_spelling(OPTION, unit.file.values(SECTION, OPTION).last()?);
    let message = if names_the_cluster(check) {
        format!(
            "{OPTION}= asks a name of the cluster, which has no address until the unit is ready \
             and may then be another instance; use localhost"
        )
    } else {
        format!(
            "{OPTION}= runs no shell, so the program gets {} as an argument and the check may \
             never fail; use /bin/sh -c '...'",
            shell_operator(check)?
        )
    };
    Some((OPTION, message))
}

/// Whether a check is a URL whose host is in the cluster's domain.
fn names_the_cluster(check: &str) -> bool {
    let is_url = |(scheme, _): &(&str, &str)| ["http", "https", "tcp"].contains(&scheme.trim());
    let host = check.split_once("://").filter(is_url);
    let host = host.and_then(|(_, rest)| rest.split(['/', ':']).next());
    host.is_some_and(|host| host.trim_end_matches('.').ends_with(&format!(".{DOMAIN}")))
}

/// Returns the first unquoted word that begins with `|` or is `&&`, if a program follows it, as in
/// `curl localhost | grep ok`. The `|` in `awk -F | ...` is the value of an option, and does not
/// count.
fn shell_operator(command: &str) -> Option<&str> {
    let (mut quote, mut is_escaped) = (None, false);
    // split at white space that is neither quoted nor escaped
    let words = command.split(|c: char| {
        match c {
            _ if std::mem::take(&mut is_escaped) => return false,
            '\\' => is_escaped = true,
            '"' | '\'' if quote.is_none() => quote = Some(c),
            _ if quote == Some(c) => quote = None,
            _ => {}
        }
        quote.is_none() && c.is_whitespace()
    });
    let words = Vec::from_iter(words.filter(|word| !word.is_empty()));
    let is_program = |word: &str| word.starts_with(char::is_alphabetic) || word.contains("bin/");
    (1..words.len()).find_map(|index| {
        let word = words[index];
        let rest = word.trim_start_matches(['|', '&']);
        let next = if rest.is_empty() {
            *words.get(index + 1)?
        } else {
            rest
        };
        let is_separator = SEPARATOR_OPTIONS.contains(&words[index - 1]);
        let is_operator = word.starts_with('|') || word == "&&";
        (is_operator && is_program(next) && !is_separator).then_some(word)
    })
}

#[cfg(test)]
mod tests {
    use super::{names_the_cluster, shell_operator};

    #[test]
    fn only_the_host_of_a_url_is_a_name_of_the_cluster() {
        assert!(names_the_cluster("http://web.fleet.internal:80/health"));
        assert!(!names_the_cluster(
            "http://localhost/?host=db.fleet.internal"
        ));
        assert!(!names_the_cluster("curl -f http://db.fleet.internal/"));
    }

    #[test]
    fn operators_count_only_outside_of_quotes() {
        for (command, operator) in [
            ("echo LOADING | grep -q PONG", Some("|")),
            ("curl -f 'http://localhost/' || exit 1", Some("||")),
            ("test -e /a && test -e /b", Some("&&")),
            (r#"/bin/sh -c "echo \" | grep -q a""#, None),
            ("awk -F | END{exit} /run/state", None),
            ("grep -q | /run/state", None),
            ("sort -t | -c /run/state", None),
            ("grep -E a|b /run/state", None),
        ] {
            assert_eq!(shell_operator(command), operator, "{command}");
        }
    }
}
