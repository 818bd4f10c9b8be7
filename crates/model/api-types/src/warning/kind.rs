//! The table of warnings. `UPDATE=1 cargo test -p api-types` copies it to the reference.

macro_rules! kinds {
    ($(#[doc = $help:literal] $kind:ident = $name:literal,)*) => {
        /// What a warning is about. Scripts depend on the names, so a released name stays.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
        pub enum WarningKind {
            $(#[doc = $help] $kind,)*
        }

        impl WarningKind {
            /// All kinds, by name.
            pub const ALL: &[Self] = &[$(Self::$kind),*];

            /// The name for `--allow`.
            pub fn name(self) -> &'static str {
                match self {
                    $(Self::$kind => $name,)*
                }
            }

            /// When the warning is given.
            pub fn help(self) -> &'static str {
                match self {
                    $(Self::$kind => $help.trim_start(),)*
                }
            }
        }
    };
}

kinds! {
    /// a backup of the cluster lacks files, members or data
    BackupIncomplete = "backup-incomplete",
    /// a backup whose name ends in `.age` is not encrypted
    BackupUnencrypted = "backup-unencrypted",
    /// `cluster status` or `why` has found a problem of the machines
    ClusterProblem = "cluster-problem",
    /// a file is ignored, because its credential has a value from elsewhere
    CredentialIgnored = "credential-ignored",
    /// a deployment replaces a value from `fleetctl credential set`
    CredentialReplaced = "credential-replaced",
    /// `undo` returns a credential to an earlier value
    CredentialReturns = "credential-returns",
    /// a volume has a problem, or its only copy is on a machine that leaves
    DataAtRisk = "data-at-risk",
    /// this command separates a unit from its data
    DataLeftBehind = "data-left-behind",
    /// an option or a field of fleet 1.0 has no effect, or has a successor
    Deprecated = "deprecated",
    /// a machine of an earlier release keeps the command from giving all its guarantees
    EarlierRelease = "earlier-release",
    /// `--namespace` or its variable is empty, so the command acts outside of all namespaces
    EmptyNamespace = "empty-namespace",
    /// a secret is empty, or still has the form `$NAME`
    EmptySecret = "empty-secret",
    /// a variable that had a value is empty
    EmptyVariable = "empty-variable",
    /// a deployed service has failed some of its health checks
    FailedChecks = "failed-checks",
    /// a local unit file differs from the cluster's, and is not submitted
    FileDiffers = "file-differs",
    /// the files of a unit (`Files=`) seem to contain a secret
    FilesSecret = "files-secret",
    /// a script among the files of a unit may not work on the machines
    FilesUnusable = "files-unusable",
    /// a project's file that git ignores is shipped, or could get into its image
    GitIgnored = "git-ignored",
    /// `{{NAME}}` stays in a file, because no variable is given
    LiteralPlaceholder = "literal-placeholder",
    /// a unit would leave its data behind in a move: it has no `VolumeMode=`
    LocalData = "local-data",
    /// a set is destroyed with its credentials
    LostCredential = "lost-credential",
    /// a unit needs one that is removed
    LostDependency = "lost-dependency",
    /// no unit has a `Domain=` any more that is served now
    LostDomain = "lost-domain",
    /// a user removes the login with which the command runs
    LostLogin = "lost-login",
    /// a deployment removes a variable from the environment of a unit
    LostVariable = "lost-variable",
    /// a unit names a credential that does not exist yet
    MissingCredential = "missing-credential",
    /// `apply` accepts the directory only with `--prune`
    NeedsPrune = "needs-prune",
    /// a new password may lock out a client that lacks `LogsInTo=`
    NewPassword = "new-password",
    /// a volume has no backup to return to, or its backups cannot be listed
    NoBackup = "no-backup",
    /// a warning from a fleetd of another release, without a name that this release knows
    Other = "other",
    /// the set was applied from another directory with the same name
    OtherDirectory = "other-directory",
    /// the command ends a process that writes to a volume outside of its units
    OtherWriter = "other-writer",
    /// a `Procfile` or `app.json` has changed since `fleetctl convert`
    OutdatedConversion = "outdated-conversion",
    /// `.env` has changes that the deployment does not include
    OutdatedEnv = "outdated-env",
    /// an instance that systemd has started keeps its version
    OutdatedInstance = "outdated-instance",
    /// a unit or a command uses or changes something outside of its namespace
    OutsideNamespace = "outside-namespace",
    /// a machine's own drop-in overrides a unit file
    Override = "override",
    /// a pattern without a type passes over timers or other units that are no services
    PartialPattern = "partial-pattern",
    /// a unit depends on one that may run on another machine
    SeparatedUnits = "separated-units",
    /// two sets have the same container name, alias or volume
    SharedResource = "shared-resource",
    /// a site that worked before a deployment answers with an error after it
    SiteError = "site-error",
    /// the directory has an older value of a variable than the cluster
    StaleVariable = "stale-variable",
    /// a unit writes to a place that a restart or a later version deletes
    TemporaryData = "temporary-data",
    /// systemd has not checked the unit files
    Unchecked = "unchecked",
    /// a line of a unit file has no effect, or not the one that it suggests
    UnitFile = "unit-file",
    /// a unit, a DNS name or a state is named that does not exist
    UnknownName = "unknown-name",
    /// this computer lacks the image of `ImageFrom=`, so the unit keeps the one that it has
    KeptImage = "kept-image",
    /// an image gets no digest, so machines may run different versions
    UnpinnedImage = "unpinned-image",
    /// `undo` returns to a deployment that has not succeeded
    UnprovedDeployment = "unproved-deployment",
    /// no unit uses the credential that is set, whose name resembles another
    UnusedCredential = "unused-credential",
    /// a file of the directory has no effect
    UnusedFile = "unused-file",
    /// no file uses a variable of `--var`
    UnusedVariable = "unused-variable",
    /// a value does not reach the program as it was typed
    VariableSyntax = "variable-syntax",
    /// a machine cannot provide a `VolumeSize=`
    VolumeSize = "volume-size",
    /// a credential named `*.store-login` is too short to work as a login
    WeakLogin = "weak-login",
}

impl WarningKind {
    /// The kinds that a strict cluster refuses: the command loses or exposes something, and `undo`
    /// does not bring it back.
    pub const OF_DATA: &[Self] = &[
        Self::BackupUnencrypted,
        Self::DataAtRisk,
        Self::DataLeftBehind,
        Self::FilesSecret,
        Self::LostCredential,
        Self::LostLogin,
        Self::OtherDirectory,
        Self::OutsideNamespace,
        Self::SharedResource,
    ];
}
