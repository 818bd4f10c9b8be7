//! `fleetctl cluster user ...`: adds, removes and lists the users of the cluster.

pub(super) mod file;
mod renew;

use std::path::PathBuf;

use anyhow::{Context, ensure};
use api_types::v2::{Role, User, UserRequest};
use api_types::warning::{WarningKind, lost_login};
use clap::{Args, Subcommand, ValueEnum};
use client::Client;
use identity::{KeyPair, check_user_name};
use terminal::{output, table, warnings};

use crate::args::{GlobalOptions, OutputFormat, values};
use crate::timestamp;

/// Manage the people who may use the cluster from elsewhere
#[derive(Debug, Args)]
#[command(infer_subcommands = true, after_help = HELP)]
pub(crate) struct Options {
    /// Without a command, fleetctl lists the users.
    #[command(subcommand)]
    command: Option<UserCommand>,
}

/// The commands below `cluster user`.
#[derive(Debug, Subcommand)]
pub(crate) enum UserCommand {
    /// Add a user, and write the file with which the user connects
    #[command(after_help = ADD_HELP)]
    Add(UserAdd),
    /// Give a user a new certificate, and write the user's file
    Renew(renew::Options),
    /// Remove a user and revoke the user's certificate
    Remove {
        /// Name of the user
        name: String,
    },
    /// Print a link with which a user signs in to the web UI
    #[command(after_help = SIGN_IN_HELP)]
    SignIn {
        /// Name of the user
        name: String,
        /// Time after which the link expires, at most 7d
        #[arg(long, value_name = "TIME", default_value = "15min", value_parser = values::time_span_seconds)]
        expires: u64,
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
    name: String,
    /// What the user may do
    #[arg(long, value_enum)]
    role: RoleName,
    /// Limit a viewer or operator to these namespaces [default: the whole cluster]
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    namespaces: Vec<model::Namespace>,
    /// Time after which the certificate expires, e.g. 90d [default: never]
    #[arg(long, value_name = "TIME", value_parser = values::time_span_seconds)]
    expires: Option<u64>,
    /// File to write [default: NAME.json]
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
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

const ADD_HELP: &str = "\
The file contains the user's private key. fleetctl uses it with --cluster FILE, or without an option
if it is the only file in ~/.config/fleetctl/. Removing the user revokes the file.
\"fleetctl cluster user renew\" replaces a certificate that expires.

Units run as root, so an operator can take over the cluster: roles and --namespaces prevent
mistakes, not attacks.

Examples:
  fleetctl cluster user add alice --role operator
  fleetctl cluster user add ci --role operator --namespaces staging
  fleetctl --cluster alice.json list-units";

const SIGN_IN_HELP: &str = "\
The web UI needs a permanent address: web_url in fleet.conf. The link admits one browser, with the
user's role, for 14 days or until the user is removed. Admins create links for any user, and other
users for themselves.

Example:
  fleetctl cluster user sign-in alice --expires 1d";

const HELP: &str = "\
Examples:
  fleetctl cluster user add alice --role operator
  fleetctl cluster user list
  fleetctl cluster user remove alice";

pub(super) async fn run(
    client: &Client,
    global: &GlobalOptions,
    options: &Options,
) -> anyhow::Result<()> {
    match &options.command {
        Some(UserCommand::Add(options)) => add(client, options).await,
        Some(UserCommand::Renew(options)) => renew::run(client, global, options).await,
        Some(UserCommand::Remove { name }) => remove(client, global, name).await,
        Some(UserCommand::SignIn { name, expires }) => sign_in(client, name, *expires).await,
        Some(UserCommand::List { output }) => list(client, *output).await,
        None => list(client, OutputFormat::Text).await,
    }
}

async fn add(client: &Client, options: &UserAdd) -> anyhow::Result<()> {
    let name = &options.name;
    check_user_name(name)?;
    let default_path = || PathBuf::from(format!("{name}.json"));
    let path = options.file.clone().unwrap_or_else(default_path);
    file::check_new(&path)?;
    let users = client.users().await.context("Unable to list the users")?;
    ensure!(
        users
            .iter()
            .all(|user| user.name != *name || user.needs_certificate),
        "user {name} exists: remove it first with \"fleetctl cluster user remove {name}\", or \
         \"renew\" its certificate"
    );
    if let Some(namespace) = client.namespace().get()
        && options.namespaces.is_empty()
    {
        warnings::warn(&WarningKind::OutsideNamespace.says(format!(
            "{name} gets the whole cluster; to limit the user, add --namespaces {namespace}"
        )));
    }
    warnings::apply_cluster_policy(client).await;
    warnings::check(&[])?;
    let key_pair = KeyPair::generate()?;
    let request = UserRequest {
        role: options.role.into(),
        certificate_request: key_pair.certificate_request,
        valid_seconds: options.expires,
        namespaces: options.namespaces.clone(),
    };
    let created = client
        .put_user(name, &request)
        .await
        .with_context(|| format!("Unable to add user {name}"))?;
    let (expires, replace) = (created.expires, false);
    file::compose(name, created, key_pair.key).save(&path, replace)?;
    output::print(&format!(
        "User {name} added; fleetctl connects with {}: use --cluster, or copy it to ~/.config/fleetctl/",
        path.display()
    ));
    file::print_expiry(expires);
    Ok(())
}

/// The command that gives a user a new certificate.
pub(super) fn add_command(user: &User) -> String {
    let (name, role) = (&user.name, role_name(user.role));
    let expires = user.expires.map_or("", |_| " --expires TIME");
    let limit = namespaces(user)
        .map(|names| format!(" --namespaces {names}"))
        .unwrap_or_default();
    format!("fleetctl cluster user add {name} --role {role}{limit}{expires}")
}

fn namespaces(user: &User) -> Option<String> {
    let names = Vec::from_iter(user.namespaces.iter().map(ToString::to_string));
    (!names.is_empty()).then(|| names.join(","))
}

async fn remove(client: &Client, global: &GlobalOptions, name: &str) -> anyhow::Result<()> {
    let is_own = file::own_login(global, name)?.is_some();
    if is_own {
        warnings::warn(&lost_login(name));
        warnings::apply_cluster_policy(client).await;
        warnings::check(&[])?;
    }
    if let Err(error) = client.remove_user(name).await {
        // the server closes the connections of a revoked user, sometimes before it has answered
        let is_revoked = is_own
            && error.code().is_none()
            && client
                .users()
                .await
                .is_err_and(|it| matches!(it.code(), Some(401 | 403)));
        if !is_revoked {
            return Err(error).context(format!("Unable to remove user {name}"));
        }
    }
    output::print(&format!("User {name} removed; the certificate is revoked"));
    Ok(())
}

async fn sign_in(client: &Client, name: &str, valid_seconds: u64) -> anyhow::Result<()> {
    let link = client.sign_in_link(name, valid_seconds).await;
    let link = link.with_context(|| format!("Unable to create a link for {name}"))?;
    let time = timestamp::format(link.expires, false);
    output::eprint(&format!(
        "This link admits one browser as {name}, until {time}:"
    ));
    output::print(&link.url);
    Ok(())
}

async fn list(client: &Client, format: OutputFormat) -> anyhow::Result<()> {
    let users = client.users().await.context("Unable to list the users")?;
    if format == OutputFormat::Json {
        output::print_json(&users)?;
        return Ok(());
    }
    let mut rows = vec![["USER", "ROLE", "EXPIRES"].map(str::to_owned).to_vec()];
    rows.extend(users.iter().map(|user| {
        vec![
            user.name.clone(),
            role_name(user.role).to_owned(),
            expiry(user),
        ]
    }));
    if users.iter().any(|user| !user.namespaces.is_empty()) {
        let cells = users
            .iter()
            .map(|user| namespaces(user).unwrap_or_else(|| "*".to_owned()));
        for (row, cell) in rows
            .iter_mut()
            .zip(["NAMESPACES".to_owned()].into_iter().chain(cells))
        {
            row.push(cell);
        }
    }
    output::print(&table::render(&rows));
    Ok(())
}

fn expiry(user: &User) -> String {
    let now = timestamp::now();
    match (user.expires, user.needs_certificate) {
        (Some(time), true) if time <= now => {
            format!("{} (expired)", timestamp::format(time, false))
        }
        (_, true) => "ended with the old CA".to_owned(),
        (Some(time), false) => timestamp::format(time, false),
        (None, false) => "never".to_owned(),
    }
}

fn role_name(role: Role) -> &'static str {
    match role {
        Role::Viewer => "viewer",
        Role::Operator => "operator",
        Role::Admin => "admin",
    }
}
