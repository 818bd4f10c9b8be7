//! Connects to the cluster that the global options select.

use std::io::IsTerminal;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail};
use client::{
    Client, ClientError, ClientOptions, Connector, Credentials, Direct, Endpoint, Strict, TlsError,
};
use ssh::Ssh;
use terminal::{format, output, warnings};
use tokio::time::timeout;

use crate::args::GlobalOptions;
use crate::known_members;
use crate::server_selection::Servers;

/// Maximum time to read the names of the machines.
const NAMES_TIMEOUT: Duration = Duration::from_secs(2);

/// Access to the API of a cluster and to its machines.
pub(crate) struct Connection {
    /// The API client.
    pub(crate) client: Client,
    /// SSH connections to the machines.
    pub(crate) ssh: Arc<Ssh>,
}

/// Creates the API client, and logs in to the bastion of `--tunnel`.
///
/// # Errors
/// If options are invalid, or the bastion cannot be reached.
pub(crate) async fn connect(global: &GlobalOptions) -> anyhow::Result<Connection> {
    try_connect(global)
        .await
        .context("Unable to initialize client")
}

async fn try_connect(global: &GlobalOptions) -> anyhow::Result<Connection> {
    check_driver(&global.legacy.driver)?;
    let ssh = Arc::new(Ssh::new(global.ssh.to_login())?);
    let servers = Servers::select(global)?;
    let known_members = servers.known_members.clone();
    let client = new_client(global, servers, ssh.clone())?;
    crate::namespace::warn_if_empty(&client);
    if let Some(known_members) = known_members {
        known_members::update_later(&client, known_members);
    }
    ssh.tunnel()
        .await
        .context("failed initializing SSH client")?;
    // a script pays for this request only when a deployment or a rollout needs it
    if std::io::stdout().is_terminal() {
        read_machine_names(&client).await;
    }
    Ok(Connection { client, ssh })
}

/// Reads the names of the machines, unless they are known. If that fails, the output has IDs.
pub(crate) async fn read_machine_names(client: &Client) {
    if format::has_machine_names() {
        return;
    }
    if let Ok(Ok(machines)) = timeout(NAMES_TIMEOUT, client.machine_summaries()).await {
        format::use_machine_names(&machines);
    }
}

/// Creates a client for the first of these members that answers.
pub(crate) fn connect_to_members(
    global: &GlobalOptions,
    members: &[Endpoint],
    tls: rustls::ClientConfig,
) -> Result<Client, TlsError> {
    let servers = Servers {
        endpoints: members.to_vec(),
        credentials: Credentials::Cluster(Arc::new(tls)),
        known_members: None,
        user_file: None,
    };
    new_client(global, servers, Arc::new(Direct))
}

/// Creates a client. It connects on the first request.
///
/// # Errors
/// If the certificates are invalid.
pub(crate) fn new_client(
    global: &GlobalOptions,
    servers: Servers,
    connector: Arc<dyn Connector>,
) -> Result<Client, TlsError> {
    Client::new(ClientOptions {
        endpoints: servers.endpoints,
        credentials: servers.credentials,
        timeout: Duration::from_secs_f64(global.request_timeout),
        connector,
        namespace: global.namespace.clone().unwrap_or_default(),
        user_agent: concat!("fleetctl/", env!("CARGO_PKG_VERSION")),
        strict: Some(Strict {
            policy: warnings::policy().clone(),
            is_refused: warnings::is_refused,
        }),
        on_warnings: warnings::warn_of_response,
        on_connection_lost: report_connection_lost,
    })
}

fn report_connection_lost(error: &ClientError, retry_limit: Duration) {
    let seconds = retry_limit.as_secs();
    let causes = output::error_chain(error);
    output::eprint(&format!(
        "Connection lost; trying to reconnect for {seconds}s: {causes}"
    ));
}

/// Refuses the drivers of fleet 1.0 that no longer exist.
fn check_driver(driver: &str) -> anyhow::Result<()> {
    match driver {
        "API" => Ok(()),
        "etcd" => bail!(
            "--driver=etcd is not supported: only fleetd connects to etcd; \
             select a fleetd with --endpoint, such as unix:///var/run/fleet.sock or http://HOST:49153"
        ),
        other => bail!("unrecognized driver {other:?}"),
    }
}
