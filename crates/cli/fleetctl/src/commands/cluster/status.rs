//! `fleetctl cluster status`: shows the members, and which of them may fail.

use anyhow::Context;
use api_types::v2::{ClusterStatus, Member, Problem, StoreRole};
use api_types::warning::WarningKind;
use clap::Args;
use client::Client;
use terminal::{format, output, table, warnings};

use super::releases;
use crate::args::OutputFormat;

/// Show the members, and which of them may fail
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Output format
    #[arg(short = 'o', long, value_enum, default_value = "text")]
    output: OutputFormat,
    /// Do not shorten machine IDs
    #[arg(short = 'l', long, alias = "l")]
    full: bool,
}

const HELP: &str = "\
The members test their disks, clocks and links, and the programs, ports and backups of the units.
Faults are printed as warnings, and tests that could not run as notes. The command works even when
the cluster has no leader.

Roles:
  leader, voter   their votes count: most of them must be online
  standby         has a copy of the cluster's store, and replaces a voter that fails
  joining         is receiving its copy
  client          has no copy, and takes one when a machine with a copy fails

Example:
  fleetctl cluster status";

pub(super) async fn run(client: &Client, options: &Options) -> anyhow::Result<()> {
    let status = client
        .diagnose_cluster()
        .await
        .context("Unable to get the state of the cluster")?;
    // without a leader this is the only source of the names
    format::use_machine_names(&Vec::from_iter(status.members.iter().map(Member::summary)));
    output::print(&match options.output {
        OutputFormat::Json => serde_json::to_string_pretty(&status)?,
        OutputFormat::Text => describe(&status, options.full),
    });
    if matches!(options.output, OutputFormat::Text) && has_records(&status) {
        output::eprint(&crate::volumes::describe_set_aside(client).await);
    }
    if let Some(warning) = releases::warn_of_later(&status.members) {
        warnings::warn(&WarningKind::EarlierRelease.with_line(warning.trim_end().to_owned()));
    }
    Ok(())
}

/// Whether the server could read the registry, which needs a leader. The versions of the members
/// show that, because they are unknown otherwise.
fn has_records(status: &ClusterStatus) -> bool {
    status
        .members
        .iter()
        .any(|member| !member.version.is_empty())
}

fn describe(status: &ClusterStatus, full: bool) -> String {
    let version = table::title_if(has_records(status), "VERSION");
    let header = ["MACHINE", "ADDRESS", "ROLE", "ONLINE", "LAG", version];
    let rows = status.members.iter().map(|member| {
        [
            format::machine_id(&member.machine_id, full),
            format::or_dash(&member.address),
            role(member).to_owned(),
            online(member).to_owned(),
            lag(member),
            format::or_dash(&member.version),
        ]
    });
    let name = |id: &str| format::short_id(id).to_owned();
    let lines = |problems: &[Problem]| format::with_names(&crate::problems::lines(problems), full);
    let mut notes = status.diagnosis.clone();
    notes.retain(|problem| !problem.is_fault());
    let mut remarks = lines(&notes);
    if status.strict {
        remarks += &format!("{}\n", super::strict::describe(status.strict));
    }
    // scripts take the verdict of a cluster without faults from the last line
    let mut text = format!(
        "{}\n{}{}\n{}",
        table::with_header(header, rows),
        remarks,
        diagnosis::status::verdict(status, name),
        lines(&diagnosis::status::faults(status, name))
    );
    text.extend(status.members.iter().flat_map(describe_clones));
    text.extend(status.members.iter().filter_map(describe_instability));
    if let Some(note) = releases::describe_mixture(&status.members) {
        text += &format!("{note}\n");
    }
    if !status.previous_records.is_empty() {
        text.push_str(&format!(
            "\nThis machine has joined again, because the cluster's store was restored or recovered on another \
             one. Its previous store is in {}.\n",
            status.previous_records
        ));
    }
    text
}

/// One line for each machine that is kept out because it has the ID of a member.
fn describe_clones(member: &Member) -> impl Iterator<Item = String> {
    let (id, original) = (format::short_id(&member.machine_id), &member.address);
    member.copies.iter().map(move |copy| {
        warnings::line(&WarningKind::ClusterProblem.says(format!(
            "{copy} is a copy of member {id} at {original}, and is kept out. Switch it off, or run \
             \"systemd-id128 new > /etc/machine-id\" and \"fleetctl cluster join\" with a token on it."
        )))
    })
}

fn describe_instability(member: &Member) -> Option<String> {
    let text = member
        .unstable?
        .describe(format::short_id(&member.machine_id));
    Some(warnings::line(
        &WarningKind::ClusterProblem.says(format!("{text}.")),
    ))
}

fn role(member: &Member) -> &'static str {
    match member.store_role {
        Some(StoreRole::Voter) if member.leader => "leader",
        Some(StoreRole::Voter) => "voter",
        Some(StoreRole::Standby) => "standby",
        Some(StoreRole::Joining) => "joining",
        None if member.store_client => "client",
        None => "-",
    }
}

fn online(member: &Member) -> &'static str {
    match member.online {
        Some(true) => "yes",
        Some(false) => "no",
        None => "-",
    }
}

/// How many writes the machine's copy is behind the leader.
fn lag(member: &Member) -> String {
    match (member.store_role, member.online) {
        (Some(_), Some(_)) => member.lag.to_string(),
        _ => "-".to_owned(),
    }
}
