//! The machine arguments of commands for several machines. One failing machine does not keep the
//! command from handling the others.

use anyhow::Context;
use clap::Args;
use client::{Client, ClientError};
use terminal::output;

use crate::machines::{self, MachineRef};

/// The machine arguments of a command.
#[derive(Debug, Args)]
pub(crate) struct MachineArguments {
    /// Machines: name, ID prefix, address, or metadata such as zone=a
    #[arg(required = true, value_name = "MACHINE")]
    machines: Vec<String>,
}

impl From<Vec<String>> for MachineArguments {
    fn from(machines: Vec<String>) -> Self {
        MachineArguments { machines }
    }
}

/// The machines that arguments select.
pub(crate) struct Selection {
    /// Each machine once, in the order of the arguments.
    pub(crate) machines: Vec<MachineRef>,
    /// Whether every argument matches a machine.
    pub(crate) complete: bool,
}

/// Finds the machines for all arguments, and reports arguments that match none. An argument
/// `KEY=VALUE` selects machines by metadata, any other is passed to `find`.
///
/// # Errors
/// If a request fails.
pub(crate) async fn select(
    client: &Client,
    arguments: &MachineArguments,
    command: &str,
    find: impl AsyncFn(&Client, &str) -> anyhow::Result<MachineRef>,
) -> anyhow::Result<Selection> {
    let mut selection = Selection {
        machines: Vec::new(),
        complete: true,
    };
    for argument in &arguments.machines {
        let found = match machines::find_by_metadata(client, argument).await {
            Some(found) => found,
            None => find(client, argument).await.map(|machine| vec![machine]),
        };
        match found.with_context(|| format!("Unable to {command}")) {
            Ok(found) => {
                for machine in found {
                    if !selection.machines.contains(&machine) {
                        selection.machines.push(machine);
                    }
                }
            }
            Err(error) if client_error(&error).is_some() => return Err(error),
            Err(error) => {
                output::eprint(&format!("{error:#}"));
                selection.complete = false;
            }
        }
    }
    Ok(selection)
}

/// Reports a failure for one machine. Returns `None` in that case.
///
/// # Errors
/// If the server cannot be reached: all other machines would fail, too.
pub(crate) fn report_failure<T>(result: anyhow::Result<T>) -> anyhow::Result<Option<T>> {
    match result {
        Ok(value) => Ok(Some(value)),
        Err(error) if client_error(&error).is_some_and(|cause| cause.remedy().is_some()) => {
            Err(error)
        }
        Err(error) => {
            output::eprint(&format!("{error:#}"));
            Ok(None)
        }
    }
}

fn client_error(error: &anyhow::Error) -> Option<&ClientError> {
    error.chain().find_map(|cause| cause.downcast_ref())
}
