//! Why the cluster refuses an `[X-Fleet]` section.

use unitfile::quote::quoted;

use super::ExpressionError;
use crate::fence::FenceError;
use crate::files::PathError;
use crate::limits::LimitExceeded;
use crate::namespace::Namespace;

/// Why an `[X-Fleet]` section is invalid.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequirementsError {
    /// The unit file is too large.
    #[error(transparent)]
    TooLarge(#[from] LimitExceeded),
    /// A unit in `MachineOf=` matches a pattern in `Conflicts=`.
    #[error(
        "unresolvable requirements: peer {} matches conflict {}",
        quoted(_0),
        quoted(_1)
    )]
    PeerConflicts(String, String),
    /// A unit in `MachineOf=` matches a pattern in `Replaces=`.
    #[error(
        "unresolvable requirements: peer {} matches replace {}",
        quoted(_0),
        quoted(_1)
    )]
    PeerReplaced(String, String),
    /// Two options that exclude each other.
    #[error("{0} cannot be used with {1}")]
    Combination(&'static str, &'static str),
    /// An option that does not exist.
    #[error("unrecognized requirement in [X-Fleet] section: {}", quoted(_0))]
    UnknownOption(String),
    /// A malformed pattern.
    #[error("invalid pattern {}: syntax error", quoted(_0))]
    Pattern(String),
    /// A malformed expression in `Constraint=`, `Prefer=` or `Avoid=`.
    #[error("invalid {option} {}: {error}", quoted(value))]
    Expression {
        /// The option.
        option: &'static str,
        /// The value of the option.
        value: String,
        /// The syntax error.
        error: ExpressionError,
    },
    /// Too many values or expressions.
    #[error("[X-Fleet] section has {count} {what}: at most {limit} are allowed")]
    TooMany {
        /// What there are too many of.
        what: &'static str,
        /// The number of them.
        count: usize,
        /// The maximum number.
        limit: usize,
    },
    /// An option of templates in another unit.
    #[error("{0} can only be used in a template such as web@.service")]
    NotTemplate(&'static str),
    /// `UpdateMode=reload` in a unit that systemd cannot reload.
    #[error("UpdateMode=reload needs ExecReload= or Type=notify-reload in [Service]")]
    NoReloadCommand,
    /// An option of services in a job, or in a unit of another type.
    #[error("{0} can only be used in a service that keeps running")]
    NotService(&'static str),
    /// An `UpdateOrder=` with a stand-in, in a unit that cannot run twice.
    #[error("UpdateOrder={0} cannot be used: {1}")]
    NoStandIn(&'static str, String),
    /// An option without something that it needs.
    #[error("{0}= needs {1}")]
    Needs(&'static str, &'static str),
    /// `Port=auto` in a unit that has no environment.
    #[error("only a service can have Port=auto: it gets the number in its environment")]
    AutoPort,
    /// `Namespace=` in a unit whose name lacks the prefix.
    #[error("Namespace={0} is written by \"fleetctl --namespace {0}\": remove it from the file")]
    Namespace(Namespace),
    /// `Fence=` in a unit that cannot be fenced.
    #[error(transparent)]
    Fence(#[from] FenceError),
    /// `Files=` that the unit cannot have.
    #[error(transparent)]
    Files(#[from] FilesError),
    /// Options about volumes that do not fit the unit.
    #[error(transparent)]
    Volume(#[from] VolumeError),
    /// A value that the option does not accept.
    #[error("invalid {option} {}: expected {expected}", quoted(value))]
    Value {
        /// The option.
        option: &'static str,
        /// The value of the option.
        value: String,
        /// What the option accepts.
        expected: &'static str,
    },
}

/// Why a unit cannot have its `Files=`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FilesError {
    /// The unit would share its directory with the service of the same name.
    #[error("Files= can only be used in a service")]
    NotService,
    /// fleetd has directories of its own with such names.
    #[error("Files= cannot be used in a unit whose name begins with a dot")]
    HiddenUnit,
    /// A path is not allowed.
    #[error("invalid Files {}: {}", quoted(_0), _1)]
    Path(String, PathError),
    /// The unit would run without its files.
    #[error("Files= needs the files themselves: submit the unit with fleetctl 1.2 or later")]
    NoVersion,
}

/// Options about volumes that do not fit the unit.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum VolumeError {
    /// The unit has no volume.
    #[error(
        "{0}= needs a volume: StateDirectory=, VolumePath=, or a container's named volume or relative \
         directory"
    )]
    NoVolume(&'static str),
    /// The instances of a template would share a managed volume.
    #[error("all instances would share one volume and its machine: add %i to its name")]
    CommonToInstances,
    /// An option that needs another one.
    #[error("{0}= needs {1}")]
    Needs(&'static str, &'static str),
    /// The replicas of several volumes would be of different times.
    #[error("VolumeMode=replicate takes one volume, and the unit has {0}: put its data into one")]
    SeveralVolumes(usize),
}
