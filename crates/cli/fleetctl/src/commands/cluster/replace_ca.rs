//! `fleetctl cluster replace-ca`: gives the cluster a new CA, and each machine a new key.
//!
//! The caller's own certificate ends with the old CA. Its successor is saved beside the user file
//! as `FILE.new`, and replaces that file when the cluster has finished.

use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use api_types::v2::{ClusterStatus, FrontStatus, RenewedUser, ReplaceCaRequest, User};
use clap::Args;
use client::{Client, ClientError};
use identity::KeyPair;
use model::ca_replacement::Phase;
use terminal::{confirm, format, output};
use tokio::time::{Instant, sleep};

use super::user::{add_command, file};
use crate::args::GlobalOptions;
use crate::connect::{connect, new_client};
use crate::server_selection::Servers;

/// Replace the CA and the keys of all machines, after a backup or a disk has leaked
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Do not ask for confirmation
    #[arg(short = 'y', long)]
    yes: bool,
}

const HELP: &str = "\
No unit stops. Credentials are encrypted again, and join tokens are revoked. The cluster finishes
even if fleetctl is interrupted; \"fleetctl cluster status\" shows what is left. Afterwards the
front gets a new ACME account, and orders its certificates again with new keys.

Machines that are off must join again with a token. If you connect with a user file, fleetctl
replaces it; all other users must be added again. Remove a machine whose disk has leaked first:
until the end, its key gives full control.

Example:
  fleetctl cluster replace-ca";

const CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How long a phase may take before fleetctl prints which machines it waits for.
const PATIENCE: Duration = Duration::from_secs(10);
/// Time without an answer after which fleetctl no longer waits.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

pub(super) async fn run(global: &GlobalOptions, options: &Options) -> anyhow::Result<()> {
    let connection = connect(global).await?;
    let (client, user_file) = (connection.client, Servers::select(global)?.user_file);
    // resolve symbolic links, so that the final rename replaces the file and not a link to it
    let user_file = user_file.map(std::fs::canonicalize).transpose()?;
    user_file
        .as_deref()
        .map(file::check_replaceable)
        .transpose()?;
    let status = client.cluster_status().await;
    let status = status.context("Unable to get the state of the cluster")?;
    let replacement = status.ca_replacement.as_ref();
    if !options.yes && replacement.is_none_or(|replacement| replacement.phase == Phase::Finished) {
        ask(&status)?;
    }
    let key_pair = KeyPair::generate()?;
    let certificate_request = key_pair.certificate_request;
    let request = ReplaceCaRequest {
        certificate_request,
    };
    let begun = client.replace_ca(&request).await;
    let begun = begun.context("Unable to replace the CA")?;
    let new_file = match begun.user {
        Some(user) => Some(save_new_file(user, key_pair.key, user_file.as_deref())?),
        // an interrupted command has left it
        None => user_file
            .as_deref()
            .map(new_path)
            .filter(|path| path.exists()),
    };
    // Use both certificates: a machine accepts the old one until it switches to the new CA, and the
    // new one from then on.
    let mut clients = vec![client];
    if let Some(path) = &new_file {
        let servers = Servers::of_user_file(path)?;
        clients.insert(0, new_client(global, servers, connection.ssh)?);
    }
    let status = follow(&clients, begun.generation).await?;
    output::print("CA replaced; machines have new keys, and credentials are encrypted again");
    if let (Some(new), Some(old)) = (&new_file, &user_file) {
        std::fs::rename(new, old).with_context(|| format!("cannot replace {}", old.display()))?;
        output::print(&format!("{} has your new certificate", old.display()));
    }
    let users = clients[0].users().await;
    // ignore an error, which only leaves out the advice about the front
    let front = clients[0].front().await.unwrap_or_default();
    print_what_is_left(&status, &users.context("Unable to list the users")?, &front);
    Ok(())
}

fn ask(status: &ClusterStatus) -> anyhow::Result<()> {
    let offline = status
        .members
        .iter()
        .filter(|member| member.online == Some(false));
    let offline: Vec<String> = offline.map(|member| name(&member.machine_id)).collect();
    if !offline.is_empty() && status.etcd_servers.is_empty() {
        let offline = offline.join(", ");
        output::eprint(&format!("Off, and must join again afterwards: {offline}"));
    }
    confirm::ask("Replace the CA? All other users lose their access until they are added again.")
}

fn name(machine_id: &str) -> String {
    format::short_id(machine_id).to_owned()
}

/// Where the new user file is while the old one is still needed.
fn new_path(user_file: &Path) -> PathBuf {
    let mut path = user_file.as_os_str().to_owned();
    path.push(".new");
    path.into()
}

fn save_new_file(user: RenewedUser, key: String, old: Option<&Path>) -> anyhow::Result<PathBuf> {
    let RenewedUser { name, identity } = user;
    let default = PathBuf::from(format!("{name}.json"));
    let old = old.unwrap_or(&default);
    let path = new_path(old);
    let remedy = format!(
        "the CA is being replaced, but you will have no certificate: run \"fleetctl cluster user \
         remove {name}\" and \"add\" on a member"
    );
    let file = file::compose(&name, identity, key);
    file.save_as_successor(&path, old).context(remedy)?;
    output::eprint(&format!(
        "Your new user file is {}; use it from now on if this command is interrupted",
        path.display()
    ));
    Ok(path)
}

/// Prints the progress until the replacement has finished.
async fn follow(clients: &[Client], generation: u32) -> anyhow::Result<ClusterStatus> {
    let (mut answered, mut phase) = (Instant::now(), None);
    let mut explain_at = None;
    loop {
        sleep(CHECK_INTERVAL).await;
        let status = match first_status(clients).await {
            Ok(status) => status,
            Err(_) if answered.elapsed() < ANSWER_TIMEOUT => continue,
            Err(error) => bail!(
                "no answer: {}; the cluster continues to replace its CA, see \"fleetctl cluster \
                 status\" on a member",
                output::error_chain(&error)
            ),
        };
        answered = Instant::now();
        let replacement = status.ca_replacement.as_ref();
        let Some(replacement) =
            replacement.filter(|replacement| replacement.generation >= generation)
        else {
            continue;
        };
        let Some(activity) = replacement.activity() else {
            return Ok(status);
        };
        if phase < Some(replacement.phase) {
            output::eprint(&format!("Replacing the CA: {activity}"));
            (phase, explain_at) = (Some(replacement.phase), Some(answered + PATIENCE));
        } else if explain_at.take_if(|time| *time <= answered).is_some() {
            output::eprint(&status.describe_ca_replacement(name).unwrap_or_default());
        }
    }
}

/// The status from the first client that gets an answer, or the error of the last.
async fn first_status(clients: &[Client]) -> Result<ClusterStatus, ClientError> {
    let mut status = clients[0].cluster_status().await;
    for client in &clients[1..] {
        if status.is_err() {
            status = client.cluster_status().await;
        }
    }
    status
}

fn print_what_is_left(status: &ClusterStatus, users: &[User], front: &FrontStatus) {
    let mut tasks = Vec::from_iter(status.describe_ca_replacement(name));
    for user in users.iter().filter(|user| user.needs_certificate) {
        let command = add_command(user);
        tasks.push(format!("Give {} a new file: {command}", user.name));
    }
    tasks.push("Change the secrets that have leaked: fleetctl credential set NAME".to_owned());
    if front.domains.iter().any(|domain| domain.expires.is_some()) {
        tasks.push("The front now orders its certificates again, with a new ACME account and new keys. Have the old certificates revoked, and replace those that you have added yourself.".to_owned());
    }
    tasks.push("Copy a new backup elsewhere: the older ones have the old CA.".to_owned());
    output::print(&format!("\nLeft to do:\n- {}", tasks.join("\n- ")));
}
