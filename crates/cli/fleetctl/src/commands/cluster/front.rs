//! `fleetctl cluster front`: runs Caddy for the domains of units.

mod web_ui;

use std::path::PathBuf;

use anyhow::{Context, Result, bail, ensure};
use api_types::v2::{FrontMachine, FrontSettings, FrontStatus, SiteChange};
use clap::{Args, Subcommand};
use client::Client;
use model::address::IpNetwork;
use model::domain::{Domain, standard_spelling};
use terminal::{confirm, format, output, table};

use crate::domains;

/// Serve the domains of units with HTTPS
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Without a command, fleetctl shows the status.
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show the machines that serve the domains
    Status,
    /// Turn on HTTPS for units with Domain=, or change its settings
    Enable(Settings),
    /// Stop serving the domains; the cluster keeps their certificates
    Disable {
        /// Do not ask
        #[arg(short = 'y', long)]
        yes: bool,
    },
    /// Give a host name its own Caddy directives, certificate, access log or error page
    Set {
        /// Host name
        host: String,
        /// Directives of a Caddyfile, applied before a request reaches the units; /dev/null removes them
        #[arg(long, value_name = "FILE", required_unless_present_any = ["certificate", "access_log", "error_page", "web_ui"])]
        directives: Option<PathBuf>,
        /// Files with the certificate, its chain and its private key (PEM); /dev/null removes them
        #[arg(long, value_name = "FILE", num_args = 1..)]
        certificate: Vec<PathBuf>,
        /// Log its requests for "fleetctl journal --domain"
        #[arg(long, value_name = "yes|no", value_parser = clap::builder::BoolishValueParser::new(), hide_possible_values = true)]
        access_log: Option<bool>,
        /// HTML to show when no instance answers; /dev/null removes it
        #[arg(long, value_name = "FILE")]
        error_page: Option<PathBuf>,
        /// Serve the web UI at this host name, which must be that of web_url in fleet.conf
        #[arg(long)]
        web_ui: bool,
    },
    /// Print the directives of a host name
    Cat {
        /// Host name
        host: String,
    },
    /// Order a certificate now, for example after correcting a DNS record
    Renew {
        /// Host name
        host: String,
    },
}

/// An empty value returns to the default.
#[derive(Debug, Default, Args)]
pub(super) struct Settings {
    /// Machines that run Caddy, as in Constraint= [default: all]
    #[arg(long, value_name = "EXPRESSION")]
    machines: Option<String>,
    /// ACME directory of the certificate authority [default: Let's Encrypt]
    #[arg(long, value_name = "URL")]
    authority: Option<String>,
    /// CA certificate of the ACME server, if the machines do not trust it
    #[arg(long, value_name = "FILE")]
    authority_ca: Option<PathBuf>,
    /// Networks of load balancers whose X-Forwarded-For and X-Forwarded-Proto are trusted
    #[arg(long, value_name = "NETWORK", num_args = 0.., value_delimiter = ',')]
    trusted_proxies: Option<Vec<IpNetwork>>,
    /// Log each request to the machine's journal [default: no]
    #[arg(long, value_name = "yes|no", value_parser = clap::builder::BoolishValueParser::new(), hide_possible_values = true)]
    access_log: Option<bool>,
    /// Port for HTTP, such as behind another web server [default: 80]
    #[arg(long, value_name = "PORT")]
    http_port: Option<u16>,
    /// Port for HTTPS [default: 443]
    #[arg(long, value_name = "PORT")]
    https_port: Option<u16>,
}

impl Settings {
    /// The defaults, apart from the certificate authority.
    pub(super) fn with_authority(authority: Option<String>, authority_ca: Option<PathBuf>) -> Self {
        Settings {
            authority,
            authority_ca,
            ..Settings::default()
        }
    }
}

/// Whether the cluster has a front.
pub(super) async fn is_enabled(client: &Client) -> Result<bool> {
    let front = client.front().await;
    let front = front.context("Unable to find out whether the cluster has a front")?;
    Ok(front.settings.enabled)
}

const HELP: &str = "\
Each machine of the front serves every Domain= on its ports 80 and 443, and needs the package caddy.
By enabling the front, you accept the terms of the certificate authority.

Examples:
  fleetctl cluster front enable
  fleetctl cluster front set shop.example.com --directives shop.caddy
  fleetctl list-domains";

pub(super) async fn run(client: &Client, options: &Options) -> Result<()> {
    let front = client
        .front()
        .await
        .context("Unable to get the state of the front")?;
    match options.command.as_ref().unwrap_or(&Command::Status) {
        Command::Status => output::print(&describe(&front)),
        Command::Enable(settings) => enable(client, settings).await?,
        Command::Disable { yes } => {
            if !yes && !front.domains.is_empty() {
                confirm::ask("All domains stop answering. Continue?")?;
            }
            client
                .set_front(&FrontSettings {
                    enabled: false,
                    ..front.settings
                })
                .await
                .context("Unable to disable the front")?;
            output::print("Front disabled");
        }
        Command::Set {
            host,
            directives,
            certificate,
            access_log,
            error_page,
            web_ui,
        } => {
            let host = &host_name(host)?;
            let given = read(directives.as_slice())?;
            let directives = web_ui::directives(given, *web_ui, client, &front, host).await?;
            let change = SiteChange {
                directives,
                certificate: read(certificate)?,
                access_log: *access_log,
                error_page: read(error_page.as_slice())?,
            };
            ensure!(
                change != SiteChange::default(),
                "Nothing to change; \"--directives /dev/null\" removes the web UI"
            );
            client
                .change_site(host, &change)
                .await
                .with_context(|| format!("Unable to change {host}"))?;
            let front = crate::front::settled(client, None, |domain| {
                host_of_url(&domain.url) == Some(host)
            })
            .await?;
            output::print(&format!("Site {host} changed"));
            output::eprint(&domains::problem_lines(&front));
        }
        // an empty change only reads the directives
        Command::Cat { host } => output::print(
            &client
                .change_site(&host_name(host)?, &SiteChange::default())
                .await?
                .directives
                .unwrap_or_default(),
        ),
        Command::Renew { host } => {
            let host = &host_name(host)?;
            client
                .renew_certificate(host)
                .await
                .with_context(|| format!("Unable to renew {host}"))?;
            output::print(&format!(
                "Certificate of {host} requested; \"fleetctl list-domains\" shows the outcome"
            ));
            let mut front = client.front().await?;
            front
                .domains
                .retain(|domain| host_of_url(&domain.url) == Some(host));
            output::eprint(&domains::problem_lines(&front));
        }
    }
    Ok(())
}

/// Returns `shop.example.com` for `https://shop.example.com/api`.
fn host_of_url(url: &str) -> Option<&str> {
    url.split('/').nth(2)
}

/// Returns the host name in an argument, which may have a scheme as in `Domain=http://HOST`.
///
/// A slash must not reach the server. It would answer that it has no such route, which the client
/// takes for the answer of fleet 1.0.
fn host_name(argument: &str) -> Result<String> {
    if !argument.contains('/') {
        return Ok(argument.to_owned());
    }
    match Domain::parse(&standard_spelling(argument)) {
        Some(domain) if domain.path().is_empty() => Ok(domain.host().to_owned()),
        _ => bail!("Invalid host name {argument:?}: expected a name such as shop.example.com"),
    }
}

/// Enables the front or changes its settings, and waits until all its machines serve.
pub(super) async fn enable(client: &Client, new: &Settings) -> Result<()> {
    let old = client.front().await?.settings;
    let settings = FrontSettings {
        enabled: true,
        machines: new.machines.clone().unwrap_or(old.machines),
        authority: new.authority.clone().unwrap_or(old.authority),
        authority_ca: read(new.authority_ca.as_slice())?.unwrap_or(old.authority_ca),
        trusted_proxies: new.trusted_proxies.clone().unwrap_or(old.trusted_proxies),
        access_log: new.access_log.unwrap_or(old.access_log),
        http_port: new.http_port.or(old.http_port).filter(|port| *port != 80),
        https_port: new
            .https_port
            .or(old.https_port)
            .filter(|port| *port != 443),
    };
    client
        .set_front(&settings)
        .await
        .context("Unable to enable the front")?;
    let front = crate::front::settled(client, None, |_| false).await?;
    output::print(&describe(&front));
    ensure!(
        front
            .machines
            .iter()
            .all(|machine| !machine.changing && machine.problem.is_empty()),
        "The front is enabled, but not all of its machines serve; they keep trying"
    );
    Ok(())
}

/// Returns the texts of the files, joined with newlines. `None` if `paths` is empty.
fn read(paths: &[PathBuf]) -> Result<Option<String>> {
    let texts = paths.iter().map(|path| {
        std::fs::read(path)
            .map(|bytes| unitfile::decode_lossy(&bytes))
            .with_context(|| format!("cannot read {}", path.display()))
    });
    let joined = texts.collect::<Result<Vec<_>>>()?.join("\n");
    Ok((!paths.is_empty()).then(|| joined.trim_end().to_owned()))
}

fn describe(front: &FrontStatus) -> String {
    if !front.settings.enabled {
        return "The cluster has no front; \"fleetctl cluster front enable\" starts one".to_owned();
    }
    let row = |machine: &FrontMachine| {
        let state = match machine {
            _ if !machine.problem.is_empty() => "failed",
            FrontMachine { changing: true, .. } => "changing",
            _ => "serving",
        };
        [
            format::short_machine(&machine.machine_id),
            machine.address.clone(),
            state.to_owned(),
        ]
    };
    let authority = Some(front.settings.authority.as_str())
        .filter(|url| !url.is_empty())
        .unwrap_or("Let's Encrypt");
    let machines = table::with_header(
        ["MACHINE", "ADDRESS", "FRONT"],
        front.machines.iter().map(row),
    );
    format!(
        "{machines}Certificates come from {authority}\n{}",
        domains::problem_lines(front)
    )
}

#[cfg(test)]
mod tests {
    use super::host_name;

    #[test]
    fn a_host_may_have_a_scheme_but_no_path() {
        for (argument, expected) in [
            ("example.com", Some("example.com")),
            ("https://example.com/", Some("example.com")),
            ("http://192.0.2.1", None),
            ("example.com/shop", None),
        ] {
            assert_eq!(host_name(argument).ok().as_deref(), expected);
        }
    }
}
