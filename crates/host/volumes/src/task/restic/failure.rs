//! Why restic has failed. 0.14 exits with 1 for every cause; since 0.17, some have a code of their own.

use std::fmt;

/// restic prints this before each line of ssh, including those of a server's banner.
const FROM_SSH: &str = "subprocess ";

/// Parts of the errors of ssh. restic may lose its last lines, so their position does not tell them
/// from a banner.
const SSH_ERRORS: [&str; 5] = [
    "Host key verification",
    "Permission denied",
    "ssh: ",
    "Connection ",
    "Received disconnect",
];
const NO_LOGIN: &str = "cannot log in with ssh";

const MAX_CHARACTERS: usize = 400;

/// The exit codes of restic since 0.17.
const EXIT_NO_REPOSITORY: i32 = 10;
const EXIT_LOCKED: i32 = 11;
const EXIT_WRONG_KEY: i32 = 12;

/// A part of a message in lower case, and what an operator can do about it.
const REMEDIES: [(&str, &str); 11] = [
    (
        "wrong password",
        "pass the key of these backups to \"fleetctl volume target\" with --key-file",
    ),
    (
        "unknown authority",
        "pass the certificate of the server's CA to \"fleetctl volume target\" with --ca-file",
    ),
    (
        NO_LOGIN,
        "on every machine, root needs an SSH key that the server accepts, and the server in ~/.ssh/known_hosts",
    ),
    (
        "remove(<lock",
        "the target must allow deletions in the directories \"locks\"",
    ),
    (
        "already locked",
        "the lock ends with its process, or 30 minutes after its machine was lost",
    ),
    ("access key", CREDENTIALS),
    ("signature", CREDENTIALS),
    ("access denied", CREDENTIALS),
    ("no credentials", CREDENTIALS),
    ("no space left", FULL),
    ("ssh_fx_failure", FULL),
];
const CREDENTIALS: &str =
    "check the credentials in --env-file of \"fleetctl volume target\", and their rights";
const FULL: &str = "check the free space";

/// A run of restic that has failed.
#[derive(Debug)]
pub(in crate::task) struct Failure {
    kind: Kind,
    message: String,
}

/// The causes that Flotilla tells apart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::task) enum Kind {
    NoRepository,
    WrongKey,
    Locked,
    /// The repository does not allow deletions.
    AppendOnly,
    Other,
}

impl Kind {
    /// Classifies a failure by its exit code or, for restic before 0.17, by its message.
    fn classify(code: Option<i32>, message: &str) -> Kind {
        let text = message.to_lowercase();
        let has_any = |parts: &[&str]| parts.iter().any(|part| text.contains(part));
        // S3 also says "does not exist" about a wrong access key
        let lacks_config = has_any(&["config file", "stat(<config/>)"])
            && has_any(&["does not exist", "no such file", "not found"])
            && !text.contains("access key");
        if code == Some(EXIT_NO_REPOSITORY) || lacks_config {
            Kind::NoRepository
        } else if code == Some(EXIT_LOCKED) || text.contains("already locked") {
            Kind::Locked
        } else if code == Some(EXIT_WRONG_KEY) || text.contains("wrong password") {
            Kind::WrongKey
        } else if is_refused_removal(message) && !text.contains("<lock") {
            Kind::AppendOnly
        } else {
            Kind::Other
        }
    }

    /// The cause of a result, if restic has failed.
    pub(in crate::task) fn of<T>(result: &anyhow::Result<T>) -> Option<Kind> {
        Some(result.as_ref().err()?.downcast_ref::<Failure>()?.kind)
    }
}

impl Failure {
    /// Finds the cause in the lines of restic's standard error.
    pub(super) fn new(code: Option<i32>, lines: &[String]) -> Failure {
        let message = summarize(lines);
        let kind = Kind::classify(code, &message);
        Failure { kind, message }
    }

    /// The process and the host in "already locked by PID 7 on n1 by root".
    pub(super) fn lock_holder(&self) -> Option<(u32, &str)> {
        let mut words = self.message.split_once("by PID ")?.1.split(' ');
        Some((words.next()?.parse().ok()?, words.nth(1)?))
    }
}

/// Joins restic's first line and its fatal line. If no sftp session has started, ssh's error
/// replaces them.
fn summarize(lines: &[String]) -> String {
    let (of_ssh, of_restic): (Vec<_>, Vec<_>) =
        lines.iter().partition(|line| line.starts_with(FROM_SSH));
    let of_restic = Vec::from_iter(of_restic.into_iter().map(|line| text_of(line)));
    let fatal = of_restic
        .iter()
        .find(|line| line.contains("Fatal: ") || line.contains("already locked"));
    let first_and_fatal = of_restic.first().into_iter().chain(fatal);
    let mut parts = Vec::from_iter(first_and_fatal.map(String::as_str));
    parts.dedup();
    if let Some(&sftp_error) = parts
        .iter()
        .find(|line| line.contains("unable to start the sftp session"))
    {
        parts = explain_sftp_error(sftp_error, &of_ssh);
    }
    let parts = parts
        .iter()
        .map(|part| part.trim().trim_end_matches('.').replace("Fatal: ", ""));
    Vec::from_iter(parts).join("; ")
}

/// Returns the parts of a message that says why no sftp session has started.
fn explain_sftp_error<'a>(sftp_error: &'a str, ssh_lines: &[&'a String]) -> Vec<&'a str> {
    let mut messages = ssh_lines
        .iter()
        .filter_map(|&line| Some(line.split_once(": ")?.1));
    let is_within_cluster = sftp_error.contains(super::DIRECTORY);
    if is_within_cluster {
        // between machines, fleetd takes the place of ssh, and its last line is the cause
        return vec![messages.next_back().unwrap_or(sftp_error)];
    }
    let cause = messages.rfind(|line| SSH_ERRORS.iter().any(|error| line.contains(error)));
    [NO_LOGIN].into_iter().chain(cause).collect()
}

/// Whether a line reports a failure that restic would retry in vain.
pub(super) fn is_permanent(line: &str) -> bool {
    let causes = [
        "bucket does not exist",
        "x509: ",
        "Access Key Id",
        "request signature",
    ];
    is_refused_removal(line)
        || retried(line)
            .is_some_and(|(_, cause)| causes.iter().any(|permanent| cause.contains(permanent)))
}

fn is_refused_removal(line: &str) -> bool {
    let refusals = ["forbidden", "denied", "not permitted"];
    line.starts_with("Remove(<")
        && refusals
            .iter()
            .any(|refusal| line.to_lowercase().contains(refusal))
}

/// The first line of a message, which may be in JSON.
fn text_of(line: &str) -> String {
    let json: serde_json::Value = serde_json::from_str(line).unwrap_or_default();
    let text = match (json["message"].as_str(), json["item"].as_str()) {
        (Some(message), _) => message.to_owned(),
        // 0.14 prints no text of the error
        (None, Some(item)) => format!(
            "{item}: {}",
            json["error"]["message"]
                .as_str()
                .unwrap_or("cannot be read")
        ),
        (None, None) => line.to_owned(),
    };
    let text = text.lines().next().unwrap_or_default();
    match retried(text) {
        Some((request, cause)) => format!("{request}: {cause}"),
        None => text.to_owned(),
    }
}

/// The request and the cause in "Save(<data/1f>) returned error, retrying after 1s: CAUSE".
pub(super) fn retried(line: &str) -> Option<(&str, &str)> {
    let (request, rest) = line.split_once(" returned error, retrying after ")?;
    Some((request, rest.split_once(": ")?.1))
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "restic: {:.MAX_CHARACTERS$}", self.message)?;
        if self.kind == Kind::AppendOnly {
            return write!(f, "; the target is append-only");
        }
        let text = self.message.to_lowercase();
        match REMEDIES.iter().find(|(part, _)| text.contains(part)) {
            Some((_, remedy)) => write!(f, "; {remedy}"),
            None => Ok(()),
        }
    }
}

impl std::error::Error for Failure {}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(text: &str) -> Failure {
        Failure::new(Some(1), &Vec::from_iter(text.lines().map(str::to_owned)))
    }

    #[test]
    fn a_banner_is_never_the_cause() {
        let banner = "subprocess ssh: A wrong password is logged.\nsubprocess ssh: Welcome.\n";
        let missing = "Fatal: unable to open config file: Lstat: file does not exist";
        assert_eq!(
            failure(&format!("{banner}{missing}")).kind,
            Kind::NoRepository
        );
        let refused = "subprocess ssh: Permission denied (publickey).\nFatal: unable to start the sftp session";
        let text = failure(&format!("{banner}{refused}")).to_string();
        assert!(
            text.starts_with("restic: cannot log in with ssh; Permission denied (publickey); on"),
            "{text}"
        );
    }

    #[test]
    fn a_lock_names_its_holder() {
        let locked = failure(r#"{"message":"already locked by PID 7 on n1 by root\nmore"}"#);
        assert_eq!(
            (locked.kind, locked.lock_holder()),
            (Kind::Locked, Some((7, "n1")))
        );
    }
}
