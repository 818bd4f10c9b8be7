//! The limits of the cluster, in one place: fleetctl checks them before it changes anything, and
//! fleetd refuses what exceeds them. `docs/reference/limits.md` shows [`ALL`].

use unitfile::UnitFile;

/// The greatest size or number of something.
#[derive(Debug, PartialEq, Eq)]
pub struct Limit {
    /// What is limited, such as "the unit file".
    pub subject: &'static str,
    /// The greatest value that is allowed.
    pub max: usize,
    /// What `max` counts, such as "bytes".
    pub unit: &'static str,
    /// What else to know about the limit, for the documentation.
    pub note: &'static str,
}

/// Something exceeds a limit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{subject} has {actual} {unit}: at most {max} are allowed")]
pub struct LimitExceeded {
    subject: String,
    actual: usize,
    unit: &'static str,
    max: usize,
}

macro_rules! limits {
    ($($(#[$doc:meta])* $name:ident: $subject:literal, $max:expr, $unit:literal, $note:literal;)+) => {
        $($(#[$doc])* pub const $name: Limit = Limit {
            subject: $subject,
            max: $max,
            unit: $unit,
            note: $note,
        };)+

        /// All limits, in the order of the documentation.
        pub const ALL: &[Limit] = &[$($name),+];
    };
}

limits! {
    /// The text of a unit file.
    UNIT_FILE: "the unit file", 1 << 20, "bytes", "with its drop-ins";
    /// A unit file in the records. etcd accepts requests of 1.5 MiB.
    UNIT_FILE_AS_JSON: "the unit file as JSON", 1_500_000, "bytes",
        "line breaks, quotes and backslashes take two bytes";
    /// The values of an `[X-Fleet]` section. The cost of validating and of scheduling a unit grows
    /// with their number, in part quadratically.
    REQUIREMENTS: "the `[X-Fleet]` section", 256, "values", "";
    /// The instances that `Instances=` may ask for.
    INSTANCES: "a template", 10_000, "instances", "as `Instances=` and `fleetctl scale` start them";
    /// The units of a rollout, and the machines of its global units.
    ROLLOUT: "a rollout", 20_000, "units and machines", "";
    /// The record of a rollout. The new unit files are part of the same request to the store.
    ROLLOUT_RECORD: "the record of a rollout", 1_000_000, "bytes",
        "an instance takes its name, or about 150 bytes if its unit file differs from the others";
    /// A credential.
    CREDENTIAL: "a credential", 1 << 20, "bytes", "a unit can use it only if its name fits in, too";
    /// What systemd passes to one unit.
    CREDENTIALS: "a unit", 1 << 20, "bytes of credentials",
        "names and values together, as systemd counts them; from systemd 254 and Linux 6.3 on, each value \
         takes a multiple of 4,096 bytes";
    /// The name of a credential.
    CREDENTIAL_NAME: "the name of a credential", 128, "bytes", "";
    /// The entries of a manifest.
    FILES: "a unit", 200_000, "files", "in `Files=`, including directories and links";
    /// One file of a unit.
    FILE: "a file of a unit", (16_usize << 20).saturating_mul(1024), "bytes", "";
    /// The text of a manifest.
    MANIFEST: "the list of a unit's files", 32 << 20, "bytes", "a file takes its path and about 75 bytes";
    /// The name of a set of units.
    SET_NAME: "the name of a set", 255, "bytes", "";
    /// The units of a deployment. The record of the set has a byte for each service.
    SET_UNITS: "a set", 100_000, "units", "including those that a deployment removes";
    /// The deployments that a set keeps.
    DEPLOYMENTS: "the history of a set", 20, "deployments",
        "the oldest one is deleted, unless it is the last that succeeded";
    /// The message of a deployment.
    MESSAGE: "the message of a deployment", 1024, "bytes", "";
    /// The variables that a set remembers.
    VARIABLE_NAMES: "a set", 256 << 10, "bytes of names of variables", "`apply --prune` forgets unused ones";
    /// What an administrator gives to the front.
    SITE: "a setting of the front", 256 << 10, "bytes", "such as the directives of a host name";
    /// The reason of a cordon or a drain.
    CORDON_REASON: "the reason of a cordon", 4096, "bytes", "a longer one is cut off";
    /// A key of a machine's metadata that the API sets.
    METADATA_KEY: "the key of metadata", 64 << 10, "bytes", "a longer one can be removed";
    /// A value of a machine's metadata that the API sets.
    METADATA_VALUE: "the value of metadata", 64 << 10, "bytes", "";
    /// The body of a request.
    REQUEST_BODY: "the body of a request", 4 << 20, "bytes", "apart from backups and directories";
    /// The body of a request that carries a directory.
    DIRECTORY_REQUEST: "a request to apply a directory", 256 << 20, "bytes",
        "without `Files=`";
    /// The entries of that request. An empty one takes 3 bytes there, and 100 in memory.
    DIRECTORY_ENTRIES: "a request to apply a directory", 2_000_000, "files and variables", "";
    /// The unit files of a directory, in the memory of the fleetd that plans its deployment.
    DIRECTORY: "a directory", 64 << 20, "bytes of unit files",
        "each instance counts, and each option takes 32 bytes more";
    /// The units whose journals one request reads.
    JOURNAL_UNITS: "a request for journals", 4_000, "units", "";
    /// The units whose status one request follows.
    WATCHED_UNITS: "a request to watch units", 50_000, "units", "";
    /// The unit files that systemd checks in one request.
    CHECKED_FILES: "a request to check unit files", 2_000, "files", "";
    /// The connections of a client to one machine.
    CONNECTIONS: "a client", 512, "open connections", "";
    /// The connections of a user of the machine to its unix socket.
    LOCAL_CONNECTIONS: "a client at the unix socket", 2_048, "open connections", "";
    /// The unfinished requests of a client to one machine.
    REQUESTS: "a client", 2_048, "unfinished requests", "those that follow events or journals are unfinished";
    /// The memory that the requests and responses of a client take on one machine.
    MEMORY: "a client", 64 << 20, "bytes of requests and unread responses", "further requests wait for 10 s";
    /// The journals of one machine that a client reads.
    JOURNALS: "a client", 64, "journals of a machine that are being read", "";
}

impl Limit {
    /// Checks a size or a number.
    ///
    /// # Errors
    /// It exceeds the limit.
    pub fn check(&self, actual: usize) -> Result<(), LimitExceeded> {
        self.check_of(self.subject, actual)
    }

    /// As [`check`](Self::check), with another name of what is limited in the error.
    ///
    /// # Errors
    /// It exceeds the limit.
    pub fn check_of(&self, subject: &str, actual: usize) -> Result<(), LimitExceeded> {
        if actual <= self.max {
            return Ok(());
        }
        Err(LimitExceeded {
            subject: subject.to_owned(),
            actual,
            unit: self.unit,
            max: self.max,
        })
    }
}

/// Shorter texts need not be examined: they fit, whatever they contain.
const SMALL: usize = 64 << 10;

/// How much JSON surrounds the section, the name and the value of an option in a request.
const OPTION_AS_JSON: usize = 40;

/// Checks that the cluster can store a unit file.
///
/// # Errors
/// It exceeds a limit.
pub fn check_unit_file(file: &UnitFile) -> Result<(), LimitExceeded> {
    let text = file.to_string();
    if text.len() <= SMALL {
        return Ok(());
    }
    UNIT_FILE.check(text.len())?;
    UNIT_FILE_AS_JSON.check(json_length(&text))?;
    let options = file.options().iter();
    let in_request = options.map(|option| {
        let texts = [&option.section, &option.name, &option.value];
        OPTION_AS_JSON + texts.map(|text| json_length(text)).iter().sum::<usize>()
    });
    REQUEST_BODY.check_of("the request for the unit file", in_request.sum())
}

/// The length of a text in JSON, without the quotes around it.
fn json_length(text: &str) -> usize {
    let length = |byte| match byte {
        b'"' | b'\\' | b'\n' | b'\r' | b'\t' | 8 | 12 => 2,
        0..=0x1f => 6,
        _ => 1,
    };
    text.bytes().map(length).sum()
}

/// Divides items into requests of at most `max_count` items and `max_size` in all. An item that is larger
/// gets a request of its own.
pub fn batches<T>(
    items: &[T],
    max_count: usize,
    max_size: usize,
    size: impl Fn(&T) -> usize,
) -> Vec<&[T]> {
    let mut batches = Vec::new();
    let (mut start, mut total) = (0, 0_usize);
    for (index, item) in items.iter().enumerate() {
        let size = size(item);
        let is_full = index - start == max_count || total.saturating_add(size) > max_size;
        if is_full && index > start {
            batches.push(&items[start..index]);
            (start, total) = (index, 0);
        }
        total = total.saturating_add(size);
    }
    if start < items.len() {
        batches.push(&items[start..]);
    }
    batches
}

/// Checks that the cluster can store a file of a unit.
///
/// # Errors
/// It exceeds the limit.
pub fn check_file(path: &str, size: u64) -> Result<(), LimitExceeded> {
    FILE.check_of(path, usize::try_from(size).unwrap_or(usize::MAX))
}

/// Checks that the cluster can store a credential.
///
/// # Errors
/// It exceeds the limit.
pub fn check_credential(name: &str, size: usize) -> Result<(), LimitExceeded> {
    CREDENTIAL.check_of(&format!("credential {name}"), size)
}

/// Checks that systemd can pass credentials to one unit, given by name and size. systemd counts their
/// names as well.
///
/// # Errors
/// They exceed the limit.
pub fn check_credentials<'a>(
    unit: &str,
    credentials: impl Iterator<Item = (&'a str, usize)>,
) -> Result<(), LimitExceeded> {
    let sizes = credentials.map(|(name, size)| name.len() + size);
    CREDENTIALS.check_of(unit, sizes.sum())
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    fn file(value: &str, options: usize) -> UnitFile {
        let lines = format!("A={value}\n").repeat(options);
        UnitFile::parse(format!("[Service]\n{lines}").as_bytes()).unwrap()
    }

    #[test]
    fn unit_files_must_fit_into_records_and_requests() {
        let error = |file| check_unit_file(&file).unwrap_err().to_string();
        assert_eq!(check_unit_file(&file(&"x".repeat(1_000_000), 1)), Ok(()));
        assert_eq!(
            error(file(&"x".repeat(600_000), 2)),
            "the unit file has 1200016 bytes: at most 1048576 are allowed"
        );
        assert!(error(file(&"\"".repeat(800_000), 1)).starts_with("the unit file as JSON has"));
        assert!(error(file("", 200_000)).starts_with("the request for the unit file has"));
    }

    /// These are the results of systemd 252.
    #[test]
    fn names_of_credentials_count() {
        let check = |sizes: &[(&'static str, usize)]| {
            check_credentials("web.service", sizes.iter().copied()).is_ok()
        };
        assert!(check(&[("a", (1 << 20) - 1)]));
        assert!(!check(&[("a", 1 << 20)]));
        assert!(check(&[("abcd", (1 << 20) - 4)]));
        assert!(!check(&[("abcd", (1 << 20) - 3)]));
        assert!(check(&[("a", (1 << 19) - 1), ("b", (1 << 19) - 1)]));
        assert!(!check(&[("a", (1 << 19) - 1), ("b", 1 << 19)]));
    }
}
