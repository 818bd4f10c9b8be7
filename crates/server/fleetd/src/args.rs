//! The command line: `fleetd [--config FILE] [--check-config] [--version]`, and a few commands.

use std::net::IpAddr;
use std::path::PathBuf;

use dns::Role;

use crate::store_transfer::Direction;

/// What the command line requests.
#[derive(Debug, PartialEq, Eq)]
pub enum Command {
    /// Run the daemon.
    Run {
        /// The value of `--config`.
        config: Option<PathBuf>,
    },
    /// Check the configuration.
    CheckConfig {
        /// The value of `--config`.
        config: Option<PathBuf>,
    },
    /// Copy the cluster's records to another store.
    CopyStore {
        /// The value of `--config`.
        config: Option<PathBuf>,
        /// Which store gets the records.
        direction: Direction,
    },
    /// Give this machine an address. Only systemd runs this command, for units with `Address=`.
    HoldAddress {
        /// The directory with the addresses that this machine may have.
        directory: PathBuf,
        /// The address.
        ip: IpAddr,
    },
    /// End fenced units when the machine's lease has ended. Only systemd runs this command. The
    /// paths are the directories of the units' tokens and of their drop-ins.
    GuardLease(PathBuf, PathBuf),
    /// Keep the machine's lease while fleetd restarts. Only systemd runs this command.
    KeepLease,
    /// Keep this machine in the cluster's network. Only systemd runs this command.
    RunNetwork,
    /// Run while the routes of the front in this directory are valid. Only systemd runs this command.
    GuardFront(PathBuf),
    /// Answer DNS queries. Only systemd runs this command.
    ServeNames {
        /// The directory with the zone.
        directory: PathBuf,
        /// What becomes of queries for other names.
        role: Role,
    },
    /// Stop the services that end with the package. Only its scripts run this command.
    StopServices,
    /// Carry out the task that fleetd offers. Only systemd runs this command.
    RunTask {
        /// Where fleetd offers the task.
        socket: PathBuf,
        /// The program through which a command runs, with its arguments; may be empty.
        wrapper: Vec<String>,
    },
    /// End the connections to superseded units. Only fleetd runs this command, with these arguments.
    EndConnections(Vec<String>),
    /// Attach or stop the containers of a service. Only systemd runs this command, with these arguments.
    Containers(Vec<String>),
    /// Work on a volume. Only fleetd runs this command, with these arguments.
    Volume(Vec<String>),
    /// Lead units to the relay of DNS queries, or past it. Only systemd runs this command.
    LinkRelay {
        /// The directory with the zone.
        directory: PathBuf,
        /// Whether the link is to be up.
        is_up: bool,
    },
    /// Print the version.
    Version,
    /// Print the usage.
    Help,
}

/// An invalid command line. The messages are those of fleet 1.0.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum UsageError {
    /// An argument that is not a flag.
    #[error("{0} takes no arguments. Did you mean to invoke fleetctl instead?\n{usage}", usage = usage(.0))]
    Argument(String),
    /// An unknown flag.
    #[error("flag provided but not defined: -{flag}\n{usage}", usage = usage(.program))]
    UnknownFlag {
        /// The flag, without dashes.
        flag: String,
        /// The name of the program.
        program: String,
    },
    /// `--config` without a value.
    #[error("flag needs an argument: -config\n{usage}", usage = usage(.0))]
    MissingValue(String),
    /// A flag with a value that is not a boolean.
    #[error("invalid boolean value {value:?} for -{flag}: expected true or false\n{usage}", usage = usage(.program))]
    InvalidBoolean {
        /// The flag, without dashes.
        flag: &'static str,
        /// The value.
        value: String,
        /// The name of the program.
        program: String,
    },
}

impl UsageError {
    /// The exit code: 2 for an invalid flag, otherwise 1.
    pub fn exit_code(&self) -> u8 {
        match self {
            UsageError::Argument(_) => 1,
            _ => 2,
        }
    }
}

/// Returns the usage.
pub fn usage(program: &str) -> String {
    format!(
        "Usage of {program}:\n  \
         -check-config\n    \tCheck the config file, print its problems and exit\n  \
         -config string\n    \tPath to the config file (default {DEFAULT_CONFIG}, if it exists)\n  \
         -version\n    \tPrint the version and exit\n\n\
         Commands that move a cluster to the etcd in the config file, and back:\n  \
         copy-to-etcd\n    \tWrite the records of a backup on standard input to the etcd\n  \
         copy-from-etcd\n    \tCreate an embedded store with the records of the etcd\n\n\
         Environment variables override the config file: FLEET_PUBLIC_IP sets the option public_ip."
    )
}

/// The configuration file that is used without `--config`, if it exists.
pub const DEFAULT_CONFIG: &str = "/etc/fleet/fleet.conf";

/// Parses the command line, which starts with the name of the program.
///
/// # Errors
/// An argument or a flag is invalid.
pub fn parse(arguments: impl IntoIterator<Item = String>) -> Result<Command, UsageError> {
    let mut arguments = arguments.into_iter();
    let program = arguments.next().unwrap_or_else(|| "fleetd".into());
    let (mut config, mut check, mut version) = (String::new(), false, false);
    let mut direction = None;
    while let Some(argument) = arguments.next() {
        if let Some(named) = copy_direction(&argument) {
            direction = Some(named);
            continue;
        }
        let Some((flag, value)) = split_flag(&argument) else {
            return subcommand(&argument, arguments).ok_or(UsageError::Argument(program));
        };
        match (flag, value.map(str::to_owned)) {
            ("config", value) => match value.or_else(|| arguments.next()) {
                Some(path) => config = path,
                None => return Err(UsageError::MissingValue(program)),
            },
            ("check-config", value) => {
                check = boolean("check-config", value.as_deref(), &program)?;
            }
            ("version", value) => version = boolean("version", value.as_deref(), &program)?,
            ("h" | "help", _) => return Ok(Command::Help),
            (flag, _) => {
                return Err(UsageError::UnknownFlag {
                    flag: flag.into(),
                    program,
                });
            }
        }
    }
    let config = Some(config)
        .filter(|path| !path.is_empty())
        .map(PathBuf::from);
    Ok(if version {
        Command::Version
    } else if check {
        Command::CheckConfig { config }
    } else if let Some(direction) = direction {
        Command::CopyStore { config, direction }
    } else {
        Command::Run { config }
    })
}

fn copy_direction(argument: &str) -> Option<Direction> {
    match argument {
        "copy-to-etcd" => Some(Direction::ToEtcd),
        "copy-from-etcd" => Some(Direction::FromEtcd),
        _ => None,
    }
}

/// Parses a command that takes no flags. `None` if it is unknown, or an argument is missing or
/// invalid.
fn subcommand(name: &str, mut arguments: impl Iterator<Item = String>) -> Option<Command> {
    let serve_names = |directory: String, role| Command::ServeNames {
        directory: directory.into(),
        role,
    };
    Some(match name {
        "version" => Command::Version,
        "volume" => Command::Volume(arguments.collect()),
        connections::COMMAND => Command::EndConnections(arguments.collect()),
        agent::container_commands::COMMAND => Command::Containers(arguments.collect()),
        "guard-lease" => {
            let (tokens, drop_ins) = (arguments.next()?, arguments.next()?);
            Command::GuardLease(tokens.into(), drop_ins.into())
        }
        "keep-lease" => Command::KeepLease,
        "run-network" => Command::RunNetwork,
        "stop-services" => Command::StopServices,
        "run-task" => Command::RunTask {
            socket: arguments.next()?.into(),
            wrapper: arguments.collect(),
        },
        "guard-front" => Command::GuardFront(arguments.next()?.into()),
        "hold-address" => Command::HoldAddress {
            directory: arguments.next()?.into(),
            ip: arguments.next()?.parse().ok()?,
        },
        "serve-names" => serve_names(arguments.next()?, Role::Authority),
        "resolve-names" => serve_names(arguments.next()?, Role::Resolver),
        "relay-names" => serve_names(arguments.next()?, Role::Relay),
        "connect-relay" | "disconnect-relay" => Command::LinkRelay {
            directory: arguments.next()?.into(),
            is_up: name == "connect-relay",
        },
        _ => return None,
    })
}

/// Splits `--name=value` or `-name=value`. Returns `None` for arguments that are not flags.
fn split_flag(argument: &str) -> Option<(&str, Option<&str>)> {
    let flag = argument
        .strip_prefix("--")
        .or_else(|| argument.strip_prefix('-'))?;
    Some(match flag.split_once('=') {
        Some((name, value)) => (name, Some(value)),
        None => (flag, None),
    })
}

fn boolean(flag: &'static str, value: Option<&str>, program: &str) -> Result<bool, UsageError> {
    match value {
        None | Some("true" | "1" | "t") => Ok(true),
        Some("false" | "0" | "f") => Ok(false),
        Some(value) => Err(UsageError::InvalidBoolean {
            flag,
            value: value.into(),
            program: program.into(),
        }),
    }
}

/// Returns [`DEFAULT_CONFIG`] if that file exists.
pub fn default_config_file() -> Option<PathBuf> {
    let path = PathBuf::from(DEFAULT_CONFIG);
    path.exists().then_some(path)
}
