//! `fleetctl cluster alarms`: sends the cluster's problems to a webhook.

use anyhow::{Context, Result};
use api_types::v2::{AlarmStatus, AlarmTarget};
use clap::{Args, Subcommand};
use client::Client;
use terminal::output;

/// Send problems to a webhook when they begin and end
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Without a command, fleetctl shows the status.
    #[command(subcommand)]
    command: Option<Command>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Show where alarms go, and the problems that are open
    Status,
    /// Send a test message, and keep the webhook if it arrives
    Enable {
        /// URL of the webhook; - reads it from standard input
        url: String,
        /// What the webhook expects
        #[arg(long, default_value = "json", value_parser = ["json", "slack", "ntfy"])]
        format: String,
        /// What the messages call this cluster
        #[arg(long, default_value = "Flotilla")]
        name: String,
        /// URL that gets a request every minute; - reads it from standard input
        #[arg(long, value_name = "URL")]
        heartbeat: Option<String>,
    },
    /// Send a test message
    Test,
    /// Forget the webhook and the heartbeat
    Disable,
}

const HELP: &str = "\
Alarms report all that \"fleetctl cluster status\" warns of, and also offline machines, full disks,
failed deployments and jobs, and units that fail, are unhealthy or find no machine. The cluster
stores the URLs encrypted, and shows only their host names.

Examples:
  fleetctl cluster alarms enable --format ntfy https://ntfy.example.com/TOPIC
  fleetctl cluster alarms enable --format slack - <webhook.txt";

pub(super) async fn run(client: &Client, options: &Options) -> Result<()> {
    match options.command.as_ref().unwrap_or(&Command::Status) {
        Command::Status => output::print(&describe(
            &client.alarms().await.context("Unable to get the alarms")?,
        )),
        Command::Enable {
            url,
            format,
            name,
            heartbeat,
        } => {
            let target = AlarmTarget {
                url: secret(url)?,
                format: serde_json::from_value(format.as_str().into())?,
                name: name.clone(),
                heartbeat: secret(heartbeat.as_deref().unwrap_or_default())?,
            };
            client
                .set_alarms(Some(&target))
                .await
                .context("Unable to enable the alarms")?;
            output::print("Test message sent; alarms enabled");
        }
        Command::Test => {
            client
                .test_alarms()
                .await
                .context("Unable to send a test message")?;
            output::print("Test message sent");
        }
        Command::Disable => {
            client
                .set_alarms(None)
                .await
                .context("Unable to disable the alarms")?;
            output::print("Alarms disabled");
        }
    }
    Ok(())
}

/// Returns the argument, or the next line of standard input if the argument is `-`.
fn secret(argument: &str) -> Result<String> {
    if argument != "-" {
        return Ok(argument.to_owned());
    }
    Ok(std::io::stdin()
        .lines()
        .next()
        .context("expected a URL on standard input")??
        .trim()
        .to_owned())
}

fn describe(
    AlarmStatus {
        webhook,
        heartbeat,
        open,
        failure,
    }: &AlarmStatus,
) -> String {
    if webhook.is_empty() {
        return "The cluster sends no alarms; \"fleetctl cluster alarms enable URL\" names a webhook".to_owned();
    }
    let lines = [
        ("Alarms go to", webhook),
        ("The heartbeat goes to", heartbeat),
        ("The latest message has not arrived:", failure),
    ];
    let lines = lines
        .into_iter()
        .chain(open.iter().map(|problem| ("Open:", problem)))
        .filter(|(_, value)| !value.is_empty());
    lines
        .map(|(label, text)| format!("{label} {}\n", model::escape::cell(text)))
        .collect()
}
