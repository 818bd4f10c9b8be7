//! Options of `fleetctl cluster` and its commands.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use fleet::v2::Role;
use identity::JoinToken;

use super::{OutputFormat, help, values};

/// Options of `cluster`.
#[derive(Debug, Args)]
pub(crate) struct ClusterOptions {
    /// Without a command, fleetctl prints the help of `cluster`.
    #[command(subcommand)]
    pub(crate) command: Option<ClusterCommand>,
}

/// The commands below `cluster`.
#[derive(Debug, Subcommand)]
pub(crate) enum ClusterCommand {
    /// Create a cluster with this machine as its first member
    #[command(after_help = help::INIT_HELP)]
    Init(Init),
    /// Make this machine a member of a cluster
    #[command(after_help = help::JOIN_HELP)]
    Join(Join),
    /// Print the command with which machines join
    #[command(after_help = help::TOKEN_HELP)]
    Token(Token),
    /// Show the members, and which of them may fail
    #[command(after_help = help::CLUSTER_STATUS_HELP)]
    Status(Status),
    /// Remove a machine from the cluster and revoke its certificate
    #[command(after_help = help::REMOVE_HELP)]
    Remove(RemoveMember),
    /// Manage the people who may use the cluster from elsewhere
    #[command(infer_subcommands = true, after_help = help::USER_HELP)]
    User(User),
    /// Write the cluster's store to a file
    #[command(after_help = help::BACKUP_HELP)]
    Backup(Backup),
    /// Replace the cluster's store with a backup
    #[command(after_help = help::RESTORE_HELP)]
    Restore(Restore),
    /// Continue with this machine alone after most members were lost for good
    #[command(after_help = help::RECOVER_HELP)]
    Recover(Recover),
}

/// Options of `cluster init`.
#[derive(Debug, Args)]
pub(crate) struct Init {
    /// Join token that the other machines have already, from `openssl rand -hex 32`
    #[arg(long, value_parser = chosen_token)]
    pub(crate) token: Option<JoinToken>,
    /// Where fleetd keeps its files.
    #[command(flatten)]
    pub(crate) paths: LocalPaths,
}

fn chosen_token(text: &str) -> Result<JoinToken, &'static str> {
    let token = text
        .parse()
        .ok()
        .filter(|token: &JoinToken| token.ca.is_none());
    token.ok_or("expected 64 random hexadecimal digits, as \"openssl rand -hex 32\" prints them")
}

/// Options of `cluster join`.
#[derive(Debug, Args)]
pub(crate) struct Join {
    /// Address of any member, with a port if it is not 7443; several are separated by commas
    pub(crate) address: String,
    /// Join token, from `fleetctl cluster token` on a member; a machine that is a member needs none
    pub(crate) token: Option<String>,
    /// Time to wait for a member that does not answer yet, e.g. 10min
    #[arg(long, value_name = "TIME", default_value = "0", value_parser = values::time_span)]
    pub(crate) wait: Duration,
    /// Where fleetd keeps its files.
    #[command(flatten)]
    pub(crate) paths: LocalPaths,
}

/// Where fleetd keeps its files on this machine.
#[derive(Debug, Args)]
pub(crate) struct LocalPaths {
    /// Directory of fleetd's state
    #[arg(
        long,
        value_name = "DIR",
        default_value = "/var/lib/fleet",
        hide = true
    )]
    pub(crate) state_directory: PathBuf,
    /// Configuration of fleetd
    #[arg(
        long,
        value_name = "FILE",
        default_value = "/etc/fleet/fleet.conf",
        hide = true
    )]
    pub(crate) config: PathBuf,
    /// File with the ID of the machine
    #[arg(
        long,
        value_name = "FILE",
        default_value = "/etc/machine-id",
        hide = true
    )]
    pub(crate) machine_id: PathBuf,
}

/// Options of `cluster token`.
#[derive(Debug, Args)]
pub(crate) struct Token {
    /// Time for which machines can join with the token, e.g. 10min
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = values::time_span_seconds)]
    pub(crate) valid: u64,
    /// Revoke all tokens, and print none
    #[arg(long, conflicts_with = "valid")]
    pub(crate) revoke: bool,
}

/// Options of `cluster status`.
#[derive(Debug, Args)]
pub(crate) struct Status {
    /// Output format
    #[arg(short = 'o', long, value_enum, default_value = "text")]
    pub(crate) output: OutputFormat,
    /// Do not shorten machine IDs
    #[arg(short = 'l', long, alias = "l")]
    pub(crate) full: bool,
}

/// Options of `cluster remove`.
#[derive(Debug, Args)]
pub(crate) struct RemoveMember {
    /// Machine: ID prefix or address
    pub(crate) machine: String,
    /// Also remove a machine that is online; its units may run twice until it is off
    #[arg(long)]
    pub(crate) force: bool,
}

/// Options of `cluster user`.
#[derive(Debug, Args)]
pub(crate) struct User {
    /// Without a command, fleetctl lists the users.
    #[command(subcommand)]
    pub(crate) command: Option<UserCommand>,
}

/// The commands below `cluster user`.
#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// Add a user, and write the file with which the user connects
    #[command(after_help = help::USER_ADD_HELP)]
    Add(UserAdd),
    /// Remove a user and revoke the user's certificate
    Remove {
        /// Name of the user
        name: String,
    },
    /// List the users
    List {
        /// Output format
        #[arg(short = 'o', long, value_enum, default_value = "text")]
        output: OutputFormat,
    },
}

/// Options of `cluster user add`.
#[derive(Debug, Args)]
pub(crate) struct UserAdd {
    /// Name of the user
    pub(crate) name: String,
    /// What the user may do
    #[arg(long, value_enum)]
    pub(crate) role: RoleName,
    /// File to write [default: NAME.json]
    #[arg(long, value_name = "FILE")]
    pub(crate) file: Option<PathBuf>,
}

/// The name of a role.
#[derive(Debug, Clone, Copy, ValueEnum)]
pub(crate) enum RoleName {
    /// Reads units, machines and events
    Viewer,
    /// Also changes units and machines
    Operator,
    /// Also manages members and users
    Admin,
}

impl From<RoleName> for Role {
    fn from(name: RoleName) -> Self {
        match name {
            RoleName::Viewer => Role::Viewer,
            RoleName::Operator => Role::Operator,
            RoleName::Admin => Role::Admin,
        }
    }
}

/// Options of `cluster backup`.
#[derive(Debug, Args)]
pub(crate) struct Backup {
    /// File to write
    pub(crate) file: PathBuf,
    /// Replace an existing file
    #[arg(long)]
    pub(crate) force: bool,
}

/// Options of `cluster restore`.
#[derive(Debug, Args)]
pub(crate) struct Restore {
    /// Backup to restore
    pub(crate) file: PathBuf,
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    pub(crate) yes: bool,
}

/// Options of `cluster recover`.
#[derive(Debug, Args)]
pub(crate) struct Recover {
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    pub(crate) yes: bool,
}
