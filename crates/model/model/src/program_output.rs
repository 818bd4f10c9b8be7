//! Finds the lines in the output of a failed program that say why it failed.
//!
//! Programs end in different ways: with an error and its details, with a summary of earlier errors,
//! with a stack trace below or above the error, or with their usage.

/// Number of lines at the end of the output among which to look for errors.
const LAST_LINES: usize = 10;
/// The same number for exceptions. A supervisor, such as gunicorn or npm, logs more after them.
const EXCEPTION_LINES: usize = 30;
/// How many errors in a row belong together.
const MAX_ERRORS: usize = 3;
/// Words with which programs mark the message about a fatal error, in lower case.
const ERROR_WORDS: [&str; 9] = [
    "alert", "crit", "critical", "emerg", "error", EXCEPTION, "fatal", "panic", "panicked",
];
/// Introduces a stack trace that ends with its exception.
const PYTHON_TRACE: &str = "Traceback (most recent call last)";
/// The word for all exceptions, whatever their class.
const EXCEPTION: &str = "exception";
/// The beginnings of lines that introduce a stack trace, a usage or a hint, without their indentation.
const TRACE_BEGINNINGS: [&str; 14] = [
    PYTHON_TRACE,
    "The above exception was",
    "During handling of the above exception",
    "goroutine ",
    "[signal ",
    "stack backtrace:",
    "note: run with",
    "Usage:",
    "usage:",
    "Usage of ",
    "Try '",
    "Try `",
    "For more information, try",
    "dmesg(1) may have more information",
];
/// The beginnings of indented lines with a stack frame.
const FRAME_BEGINNINGS: [&str; 3] = ["at ", "File \"", "... "];

/// A line that is not part of a stack trace.
struct Line<'a> {
    text: &'a str,
    error_word: Option<&'static str>,
    /// Whether it follows a stack trace without being an error.
    is_after_trace: bool,
    /// Whether it has a stack trace.
    is_exception: bool,
}

/// The lines that explain a failure.
#[derive(Debug, PartialEq, Eq)]
pub struct Explanation<'a> {
    /// The lines, from old to new.
    pub lines: Vec<&'a str>,
    /// Whether the program has marked one of them as an error.
    pub is_error: bool,
}

/// Chooses the last exceptions, the last errors with their details, or else the last line. `output` is
/// sorted from old to new.
pub fn explain<'a>(output: &[&'a str]) -> Explanation<'a> {
    explain_end(&without_traces(output))
}

/// Returns the cause of the last error of a program that keeps running.
pub fn last_error<'a>(output: &[&'a str]) -> Option<&'a str> {
    let lines = without_traces(output);
    let last = lines.iter().rposition(|line| line.error_word.is_some())?;
    explain_end(&lines[..=last]).lines.first().copied()
}

/// Whether a line is the ID of a container, or the name of the network that a start creates.
fn is_from_podman(line: &str) -> bool {
    line == "fleet-names" || (line.len() == 64 && line.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

fn explain_end<'a>(lines: &[Line<'a>]) -> Explanation<'a> {
    if let Some(lines) = last_exceptions(lines) {
        return Explanation {
            lines,
            is_error: true,
        };
    }
    let lines = &lines[lines.len().saturating_sub(LAST_LINES)..];
    let last_error = lines.iter().rposition(|line| line.error_word.is_some());
    let Some(last_error) = last_error else {
        let last = lines.last().map(|line| line.text);
        return Explanation {
            lines: last.into_iter().collect(),
            is_error: false,
        };
    };
    // the first error is the cause; those that follow often only count them
    let related = lines[..=last_error]
        .iter()
        .rev()
        .take_while(|line| line.error_word == lines[last_error].error_word);
    let first_error = last_error + 1 - related.take(MAX_ERRORS).count();
    let explaining = lines[first_error..].iter();
    let mut explaining: Vec<&str> = explaining
        .filter(|line| !line.is_after_trace)
        .map(|line| line.text)
        .collect();
    // merge consecutive lines that differ only in numbers, such as their timestamps
    explaining.dedup_by_key(|text| text.replace(|char: char| char.is_ascii_digit(), ""));
    Explanation {
        lines: explaining,
        is_error: true,
    }
}

/// Returns the last exceptions without repetitions, and the last error if that is another line.
fn last_exceptions<'a>(lines: &[Line<'a>]) -> Option<Vec<&'a str>> {
    let lines = &lines[lines.len().saturating_sub(EXCEPTION_LINES)..];
    let mut texts = Vec::new();
    for line in lines.iter().filter(|line| line.is_exception) {
        if !texts.contains(&line.text) {
            texts.push(line.text);
        }
    }
    texts.drain(..texts.len().saturating_sub(MAX_ERRORS));
    let last_error = lines.iter().rfind(|line| line.error_word.is_some())?;
    let summary = (!last_error.is_exception).then_some(last_error.text);
    (!texts.is_empty()).then(|| texts.into_iter().chain(summary).collect())
}

/// Removes empty lines and stack traces. A trace begins with a known line or an indented frame, and
/// continues while the lines are indented.
fn without_traces<'a>(output: &[&'a str]) -> Vec<Line<'a>> {
    let mut lines = Vec::<Line<'_>>::new();
    let (mut is_in_trace, mut is_after_trace, mut awaits_exception) = (false, false, false);
    for message in output {
        let text = message.trim();
        let is_indented = message.starts_with([' ', '\t']);
        let begins_with = |beginnings: &[&str]| beginnings.iter().any(|it| text.starts_with(it));
        let follows_message = !is_in_trace && is_indented && text.starts_with("at ");
        if let Some(message) = lines.last_mut().filter(|_| follows_message) {
            message.is_exception |= message.error_word.is_some();
        }
        is_in_trace = begins_with(&TRACE_BEGINNINGS)
            || (is_indented && (is_in_trace || begins_with(&FRAME_BEGINNINGS)));
        if is_in_trace {
            is_after_trace = true;
            awaits_exception |= text.starts_with(PYTHON_TRACE);
        } else if !text.is_empty() && !is_from_podman(text) {
            let is_exception = std::mem::take(&mut awaits_exception);
            let error_word = error_word(text).or(is_exception.then_some(EXCEPTION));
            is_after_trace &= error_word.is_none();
            lines.push(Line {
                text,
                error_word,
                is_after_trace,
                is_exception,
            });
        }
    }
    lines
}

/// Returns the first word that marks an error. The classes of exceptions, such as `OSError`, count as
/// `exception`.
fn error_word(text: &str) -> Option<&'static str> {
    let mut words = text.split(|char: char| !char.is_alphanumeric());
    words.find_map(|word| {
        let known = ERROR_WORDS
            .into_iter()
            .find(|error| word.eq_ignore_ascii_case(error));
        let is_class = word.ends_with("Error") || word.ends_with("Exception");
        known.or(is_class.then_some(EXCEPTION))
    })
}

#[cfg(test)]
mod tests {
    use super::{explain, last_error};

    fn explanation(output: &str) -> String {
        let lines: Vec<&str> = output.lines().collect();
        explain(&lines).lines.join("; ")
    }

    #[test]
    fn the_last_line_explains_without_an_error() {
        let redis = "# Redis is starting\n# Configuration loaded\n# Failed listening on port 80 (TCP), aborting.";
        assert_eq!(
            explanation(redis),
            "# Failed listening on port 80 (TCP), aborting."
        );
        assert_eq!(explanation(""), "");
    }

    #[test]
    fn an_error_explains_with_its_details() {
        let redis = "starting\n*** FATAL CONFIG FILE ERROR ***\nat line 3\n>>> 'dir \"/nosuch\"'\nNo such file or directory";
        assert_eq!(
            explanation(redis),
            "*** FATAL CONFIG FILE ERROR ***; at line 3; >>> 'dir \"/nosuch\"'; No such file or directory"
        );
        let postgres =
            "ERROR:  an earlier problem\nFATAL:  no sockets\nLOG:  database system is shut down";
        assert_eq!(
            explanation(postgres),
            "FATAL:  no sockets; LOG:  database system is shut down"
        );
        let cpp = "terminate called after throwing an instance of 'std::runtime_error'\n  what():  no license";
        assert_eq!(
            explanation(cpp),
            "terminate called after throwing an instance of 'std::runtime_error'; what():  no license"
        );
    }

    #[test]
    fn the_first_of_several_errors_is_the_cause() {
        let haproxy = "[NOTICE] (1) : version 2.6\n[ALERT] (1) : parsing [haproxy.cfg:5] : unknown keyword\n\
            [ALERT] (1) : Error(s) found in haproxy.cfg\n[ALERT] (1) : Fatal errors found in configuration.";
        assert_eq!(
            explanation(haproxy),
            "[ALERT] (1) : parsing [haproxy.cfg:5] : unknown keyword; [ALERT] (1) : Error(s) found in haproxy.cfg; \
             [ALERT] (1) : Fatal errors found in configuration."
        );
        let nginx = "15:54:40 [emerg] bind() to :80 failed\n15:54:41 [emerg] bind() to :80 failed\n15:54:42 [emerg] still could not bind()";
        assert_eq!(
            explanation(nginx),
            "15:54:40 [emerg] bind() to :80 failed; 15:54:42 [emerg] still could not bind()"
        );
    }

    #[test]
    fn stack_traces_explain_nothing() {
        let python = "Traceback (most recent call last):\n  File \"a.py\", line 3, in load\n    return open(path)\n           ^^^^\n\
            FileNotFoundError: [Errno 2] No such file: 'a.json'\n\
            The above exception was the direct cause of the following exception:\n\
            Traceback (most recent call last):\n  File \"a.py\", line 8, in main\n    raise error\nRuntimeError: no configuration";
        assert_eq!(
            explanation(python),
            "FileNotFoundError: [Errno 2] No such file: 'a.json'; RuntimeError: no configuration"
        );
        let django = "Traceback (most recent call last):\n  File \"a.py\", line 3\n    raise error\nexceptions.ImproperlyConfigured: no key";
        assert_eq!(
            explanation(django),
            "exceptions.ImproperlyConfigured: no key"
        );
        let java = "starting\nException in thread \"main\" java.lang.RuntimeException: not started\n\tat Main.main(Main.java:9)\n\
            Caused by: java.lang.IllegalStateException: no database\n\tat Main.connect(Main.java:3)\n\t... 1 more";
        assert_eq!(
            explanation(java),
            "Exception in thread \"main\" java.lang.RuntimeException: not started; \
             Caused by: java.lang.IllegalStateException: no database"
        );
        let go = "starting\npanic: no license\n\ngoroutine 1 [running]:\nmain.main()\n\t/src/main.go:7 +0x1d\nexit status 2";
        assert_eq!(explanation(go), "panic: no license");
        let rust = "thread 'main' panicked at src/main.rs:10:48:\nno license\nnote: run with `RUST_BACKTRACE=1` to see more";
        assert_eq!(
            explanation(rust),
            "thread 'main' panicked at src/main.rs:10:48:; no license"
        );
        let node = "node:fs:573\nError: ENOENT: no such file, open 'a.json'\n    at Object.openSync (node:fs:573:18) {\n  errno: -2\n}\nNode.js v20";
        assert_eq!(
            explanation(node),
            "Error: ENOENT: no such file, open 'a.json'"
        );
    }

    #[test]
    fn an_exception_outranks_what_its_supervisor_says() {
        let worker = "[ERROR] Exception in worker process\nTraceback (most recent call last):\n  File \"a.py\", line 3\n\
            exceptions.ImproperlyConfigured: no key\n[INFO] Worker exiting\n[ERROR] Worker exited with code 3\n";
        let gunicorn = worker.repeat(4)
            + "[ERROR] Shutting down: Master\n[ERROR] Reason: Worker failed to boot.";
        assert_eq!(
            explanation(&gunicorn),
            "exceptions.ImproperlyConfigured: no key; [ERROR] Reason: Worker failed to boot."
        );
        let npm = "Error: Cannot find module 'pg'\n    at load (node:1:2)\n".to_owned()
            + &"npm error path /app\n".repeat(12);
        assert_eq!(
            explanation(&npm),
            "Error: Cannot find module 'pg'; npm error path /app"
        );
    }

    #[test]
    fn ordinary_lines_do_not_hide_the_error_of_a_running_program() {
        let mut output = vec!["ERROR: earlier", "LOG: ready", "FATAL: wrong password"];
        output.extend(["GET / 200"; 50]);
        assert_eq!(last_error(&output), Some("FATAL: wrong password"));
        assert_eq!(last_error(&output[3..]), None);
    }

    #[test]
    fn a_usage_explains_nothing() {
        let grep = "grep: unrecognized option '--bad'\nUsage: grep [OPTION]...\nTry 'grep --help' for more information.";
        assert_eq!(explanation(grep), "grep: unrecognized option '--bad'");
        let go = "flag provided but not defined: -bad\nUsage of app:\n  -port int\n    \tport to listen on";
        assert_eq!(explanation(go), "flag provided but not defined: -bad");
    }

    #[test]
    fn the_hint_of_mount_explains_nothing() {
        let mount = "mount: /srv: special device data does not exist.\n       dmesg(1) may have more information";
        assert_eq!(
            explanation(mount),
            "mount: /srv: special device data does not exist."
        );
    }
}
