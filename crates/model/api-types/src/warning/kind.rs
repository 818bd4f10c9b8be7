//! The table of warnings. `UPDATE=1 cargo test -p api-types` copies it to the reference.

macro_rules! kinds {
    ($(#[doc = $help:literal] $kind:ident = $name:literal, remedy: $remedy:literal;)*) => {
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

            /// What to do about the warning, in Markdown with links from the reference.
            pub fn remedy(self) -> &'static str {
                match self {
                    $(Self::$kind => $remedy,)*
                }
            }
        }
    };
}

kinds! {
    /// a backup of the cluster lacks files, members or data
    BackupIncomplete = "backup-incomplete",
        remedy: "Start the machines that are offline, and back up again. After a restore, follow the message.";
    /// a backup whose name ends in `.age` is not encrypted
    BackupUnencrypted = "backup-unencrypted",
        remedy: "Add `--recipient` with a public key.";
    /// `cluster status` or `why` has found a problem of the machines
    ClusterProblem = "cluster-problem",
        remedy: "Follow the message, or see [Troubleshooting](../troubleshooting.md).";
    /// a file is ignored, because its credential has a value from elsewhere
    CredentialIgnored = "credential-ignored",
        remedy: "Delete the file, or use its value with `--take-over`.";
    /// a deployment replaces a value from `fleetctl credential set`
    CredentialReplaced = "credential-replaced",
        remedy: "Delete the file in `credentials/`, or add `--keep-credentials`.";
    /// `undo` returns a credential to an earlier value
    CredentialReturns = "credential-returns",
        remedy: "Add `--keep-credentials` to keep the present value.";
    /// a volume has a problem, or its only copy is on a machine that leaves
    DataAtRisk = "data-at-risk",
        remedy: "Look at `fleetctl volume list`. Move or back up the data before its machine leaves.";
    /// this command separates a unit from its data
    DataLeftBehind = "data-left-behind",
        remedy: "Give a unit that moves `VolumeMode=follow`. If you remove the unit, [delete its data](../guides/volumes.md#delete-data) later.";
    /// an option or a field of fleet 1.0 has no effect, or has a successor
    Deprecated = "deprecated",
        remedy: "Use the successor that the message names, or leave the option out.";
    /// a machine of an earlier release keeps the command from giving all its guarantees
    EarlierRelease = "earlier-release",
        remedy: "[Upgrade](../guides/upgrade.md) all machines.";
    /// `--namespace` or its variable is empty, so the command acts outside of all namespaces
    EmptyNamespace = "empty-namespace",
        remedy: "Name the namespace, or write `default`.";
    /// a secret is empty, or still has the form `$NAME`
    EmptySecret = "empty-secret",
        remedy: "Give it a value; let the shell replace `$NAME`.";
    /// a variable that had a value is empty
    EmptyVariable = "empty-variable",
        remedy: "Give it a value, or add `--allow-empty`.";
    /// a deployed service has failed some of its health checks
    FailedChecks = "failed-checks",
        remedy: "Compare the versions with `fleetctl why`, and undo the deployment if the new one is worse.";
    /// a local unit file differs from the cluster's, and is not submitted
    FileDiffers = "file-differs",
        remedy: "Add `--replace`.";
    /// the files of a unit (`Files=`) seem to contain a secret
    FilesSecret = "files-secret",
        remedy: "List the file in `.fleetignore`, or move it to `credentials/`.";
    /// a script among the files of a unit may not work on the machines
    FilesUnusable = "files-unusable",
        remedy: "Correct the script as the message says, for example with `chmod +x` or `dos2unix`.";
    /// a project's file that git ignores is shipped, or could get into its image
    GitIgnored = "git-ignored",
        remedy: "List the path in `.fleetignore` or `.dockerignore`, with a `!` if it is needed.";
    /// `{{NAME}}` stays in a file, because no variable is given
    LiteralPlaceholder = "literal-placeholder",
        remedy: "Add `--var NAME=VALUE`.";
    /// a unit would leave its data behind in a move: it has no `VolumeMode=`
    LocalData = "local-data",
        remedy: "Set `VolumeMode=follow` or `replicate`, or `scratch` if the data does not matter.";
    /// a set is destroyed with its credentials
    LostCredential = "lost-credential",
        remedy: "Make sure that you have the values elsewhere, including variables that you have set by command.";
    /// a unit needs one that is removed
    LostDependency = "lost-dependency",
        remedy: "Keep that unit, or remove the dependency first.";
    /// no unit has a `Domain=` any more that is served now
    LostDomain = "lost-domain",
        remedy: "Restore the line `Domain=`, unless you meant to remove it.";
    /// a user removes the login with which the command runs
    LostLogin = "lost-login",
        remedy: "Run the command as another admin, or as root on a machine.";
    /// a deployment removes a variable from the environment of a unit
    LostVariable = "lost-variable",
        remedy: "Restore the variable, unless you meant to remove it.";
    /// a unit names a credential that does not exist yet
    MissingCredential = "missing-credential",
        remedy: "Put its file into `credentials/`, or run `fleetctl credential set`.";
    /// `apply` accepts the directory only with `--prune`
    NeedsPrune = "needs-prune",
        remedy: "Apply with `--prune`.";
    /// a new password may lock out a client that lacks `LogsInTo=`
    NewPassword = "new-password",
        remedy: "Give the client [`LogsInTo=`](unit-options.md#a-new-password-of-a-server).";
    /// a volume has no backup to return to, or its backups cannot be listed
    NoBackup = "no-backup",
        remedy: "Set `VolumeBackup=deployment` for next time, or make the backups available again.";
    /// a warning from a fleetd of another release, without a name that this release knows
    Other = "other",
        remedy: "Install the fleetctl of the cluster's release.";
    /// the set was applied from another directory with the same name
    OtherDirectory = "other-directory",
        remedy: "Confirm with `--set NAME` that it is the same application, or give it its own names.";
    /// the command ends a process that writes to a volume outside of its units
    OtherWriter = "other-writer",
        remedy: "Stop that process cleanly first.";
    /// a `Procfile` or `app.json` has changed since `fleetctl convert`
    OutdatedConversion = "outdated-conversion",
        remedy: "[Convert again](../guides/procfile.md#convert-again).";
    /// `.env` has changes that the deployment does not include
    OutdatedEnv = "outdated-env",
        remedy: "[Set the variable](../guides/variables.md#apply-a-directory-afterwards), and convert again.";
    /// an instance that systemd has started keeps its version
    OutdatedInstance = "outdated-instance",
        remedy: "Add `PartOf=` to its template, and restart the unit that has started it.";
    /// a unit or a command uses or changes something outside of its namespace
    OutsideNamespace = "outside-namespace",
        remedy: "Give each namespace its own value with `--var`, or add `--allow-shared`.";
    /// a machine's own drop-in overrides a unit file
    Override = "override",
        remedy: "Remove the drop-in that the message names, or move its options into the unit file.";
    /// a pattern without a type passes over timers or other units that are no services
    PartialPattern = "partial-pattern",
        remedy: "Add a type, as in `'web*.timer'`, or use `--set`.";
    /// a unit depends on one that may run on another machine
    SeparatedUnits = "separated-units",
        remedy: "Add `MachineOf=`, or remove the dependency and [connect by name](../guides/connect-services.md).";
    /// two sets have the same container name, alias or volume
    SharedResource = "shared-resource",
        remedy: "Rename it in one of the sets.";
    /// a site that worked before a deployment answers with an error after it
    SiteError = "site-error",
        remedy: "Ask `fleetctl status`, and correct or undo the deployment.";
    /// the directory has an older value of a variable than the cluster
    StaleVariable = "stale-variable",
        remedy: "[Update the file, or delete it](../guides/variables.md#apply-a-directory-afterwards).";
    /// a unit writes to a place that a restart or a later version deletes
    TemporaryData = "temporary-data",
        remedy: "Write to a `StateDirectory=`, or to a `Volume=` of the container.";
    /// systemd has not checked the unit files
    Unchecked = "unchecked",
        remedy: "Remove the cause that the message names, such as a missing `systemd-analyze`.";
    /// a line of a unit file has no effect, or not the one that it suggests
    UnitFile = "unit-file",
        remedy: "Correct the line as the message says.";
    /// a unit, a DNS name or a state is named that does not exist
    UnknownName = "unknown-name",
        remedy: "Check the spelling, or deploy the missing unit first.";
    /// this computer lacks the image of `ImageFrom=`, so the unit keeps the one that it has
    KeptImage = "kept-image",
        remedy: "Build or pull the image here if you meant to update it.";
    /// an image gets no digest, so machines may run different versions
    UnpinnedImage = "unpinned-image",
        remedy: "Remove the cause that the message names, or put a digest into `Image=`.";
    /// `undo` returns to a deployment that has not succeeded
    UnprovedDeployment = "unproved-deployment",
        remedy: "Choose another deployment from `fleetctl history`, with `--to`.";
    /// no unit uses the credential that is set, whose name resembles another
    UnusedCredential = "unused-credential",
        remedy: "Check the spelling, and delete the wrong credential.";
    /// a file of the directory has no effect
    UnusedFile = "unused-file",
        remedy: "Correct its name, or delete it.";
    /// no file uses a variable of `--var`
    UnusedVariable = "unused-variable",
        remedy: "Check the spelling, or leave the variable out.";
    /// a value does not reach the program as it was typed
    VariableSyntax = "variable-syntax",
        remedy: "Write the value as the message says.";
    /// a machine cannot provide a `VolumeSize=`
    VolumeSize = "volume-size",
        remedy: "Free space on that machine, or choose a size that it can provide.";
    /// a credential named `*.store-login` is too short to work as a login
    WeakLogin = "weak-login",
        remedy: "Use at least 32 characters.";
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
