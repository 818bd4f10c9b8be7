//! What a command line of a unit executes, as far as its words tell.

use std::path::Path;

use super::is_within_any;
use crate::condition::Subject;
use crate::files::words;

const SHELLS: [&str; 3] = ["sh", "bash", "dash"];

/// These programs run the script in their first argument. A version may follow the name.
const INTERPRETERS: [&str; 5] = ["python", "perl", "ruby", "node", "php"];

/// These programs often precede a service, and put no program on the machine.
const INSTALL_NOTHING: [&str; 7] = ["chown", "echo", "mkdir", "rm", "sleep", "test", "true"];

/// The directories in which software is installed. `mentioned_paths` returns only paths in them.
const SOFTWARE: [&str; 6] = ["/usr", "/bin", "/sbin", "/opt", "/srv", "/home"];

/// The value of an option such as `ExecStart=`.
pub(super) struct Command {
    program: String,
    arguments: Vec<String>,
    /// The prefix `-`.
    pub(super) may_fail: bool,
    /// The prefixes `+` and `!`.
    pub(super) is_privileged: bool,
}

impl Command {
    /// A lone semicolon separates the commands of one line.
    pub(super) fn parse_line(line: &str) -> Vec<Command> {
        words(line)
            .split(|word| word == ";")
            .filter_map(Command::parse)
            .collect()
    }

    fn parse(words: &[String]) -> Option<Command> {
        let mut words = words.iter().cloned();
        let first = words.next()?;
        let program = first.trim_start_matches(['-', '+', '!', '@', ':']);
        let prefixes = first.strip_suffix(program)?;
        Some(Command {
            program: program.to_owned(),
            // with `@`, the second word is the name of the process
            arguments: words.skip(usize::from(prefixes.contains('@'))).collect(),
            may_fail: prefixes.contains('-'),
            is_privileged: prefixes.contains(['+', '!']),
        })
    }

    /// The program, and what it runs first if it is a shell, an interpreter or `env`.
    pub(super) fn executed(&self, directory: &str) -> impl Iterator<Item = Subject> {
        [Subject::Program(self.program.clone())]
            .into_iter()
            .chain(self.wrapped(directory))
    }

    /// Returns the program or script that a shell, an interpreter or `env` runs, such as `app.py`
    /// in `python3 app.py`. `directory` is the working directory.
    fn wrapped(&self, directory: &str) -> Option<Subject> {
        let (name, first) = (self.name(), self.arguments.first()?);
        let is_shell = SHELLS.contains(&name);
        // as in `sh -c SCRIPT` or `bash -ec SCRIPT`, but not `bash --norc FILE`
        let has_inline_script =
            is_shell && first.starts_with('-') && !first.starts_with("--") && first.ends_with('c');
        if has_inline_script {
            let stops_at_errors = first.contains('e');
            first_command(self.arguments.get(1)?, stops_at_errors)
        } else if is_shell
            || INTERPRETERS
                .contains(&name.trim_end_matches(|c: char| c.is_ascii_digit() || c == '.'))
        {
            // `node app` may run `app.js`, so only a name with the extension counts
            let is_script = !first.starts_with('-') && (name != "node" || first.ends_with("js"));
            is_script.then(|| Subject::File(Path::new(directory).join(first).display().to_string()))
        } else if name == "env" {
            absolute_program(self.arguments.iter().find(|word| !word.contains('='))?)
        } else {
            None
        }
    }

    /// The paths of software in the arguments. The command may not need them.
    pub(super) fn mentioned_paths(&self) -> impl Iterator<Item = &str> {
        let is_separator = |c: char| c.is_whitespace() || ";&|=()'\"".contains(c);
        // the paths of a container are not those of its machine
        let arguments = self.arguments.iter().filter(|_| !self.runs_container());
        arguments
            .flat_map(move |argument| argument.split(is_separator))
            .filter(|word| is_within_any(word, &SOFTWARE))
    }

    /// Whether later commands may run a program that this one has put on the machine.
    pub(super) fn may_install(&self) -> bool {
        !INSTALL_NOTHING.contains(&self.name()) && !self.only_manages_containers()
    }

    fn runs_container(&self) -> bool {
        ["docker", "podman"].contains(&self.name())
    }

    fn only_manages_containers(&self) -> bool {
        let verb = self.arguments.first().map_or("", String::as_str);
        self.runs_container() && ["pull", "kill", "stop", "rm"].contains(&verb)
    }

    fn name(&self) -> &str {
        self.program.rsplit('/').next().unwrap_or_default()
    }
}

/// The program with which a script begins, if the script fails without it.
fn first_command(script: &str, stops_at_errors: bool) -> Option<Subject> {
    if script.contains(['|', '&', '\n', '\\']) || (script.contains(';') && !stops_at_errors) {
        return None;
    }
    let words = words(script.split(';').next()?);
    absolute_program(words.iter().find(|word| *word != "exec")?)
}

/// Returns the program if `word` is an absolute path. A bare name cannot be checked, because it is
/// searched in the unit's own `PATH`.
fn absolute_program(word: &str) -> Option<Subject> {
    word.starts_with('/')
        .then(|| Subject::Program(word.to_owned()))
}
