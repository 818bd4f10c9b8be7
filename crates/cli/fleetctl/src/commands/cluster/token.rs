//! `fleetctl cluster token`: prints the command with which machines join.

use std::process::ExitCode;

use anyhow::Context;
use api_types::v2::{Token, TokenRequest};
use clap::Args;
use client::Client;
use identity::JoinToken;
use model::format_time_span;
use terminal::output;

use crate::args::{OutputFormat, values};
use crate::json_result::JsonResult;

/// Print the command with which machines join
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Time for which machines can join with the token, e.g. 10min
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = values::time_span_seconds)]
    valid: u64,
    /// Revoke all tokens, and print none
    #[arg(long, conflicts_with = "valid")]
    revoke: bool,
    /// Output format: text or json
    #[arg(short = 'o', long, value_enum, default_value = "text")]
    #[arg(hide_possible_values = true)]
    output: OutputFormat,
}

const HELP: &str = "\
Any number of machines can join with a token until it expires.

Examples:
  fleetctl cluster token --valid 1h
  fleetctl cluster token --output json | jq -r .token";

/// How long the token of `fleetctl cluster init` is valid, in seconds.
pub(super) const DEFAULT_VALIDITY: u64 = 24 * 60 * 60;

pub(super) async fn run(client: anyhow::Result<Client>, options: &Options) -> anyhow::Result<()> {
    let json = JsonResult::begin(options.output);
    let created = async { change(&client?, options).await }.await;
    if let Some(json) = json {
        json.print(
            created.as_ref().map(|_| &ExitCode::SUCCESS),
            created.as_ref().ok(),
        )?;
    }
    created.map(drop)
}

/// Revokes all tokens, or creates one. Returns the new token only for `--output json`; otherwise
/// prints the result.
async fn change(client: &Client, options: &Options) -> anyhow::Result<Option<Token>> {
    if options.revoke {
        client
            .revoke_tokens()
            .await
            .context("Unable to revoke the join tokens")?;
        output::print("All join tokens revoked");
    } else if options.output == OutputFormat::Json {
        // the join command would bring the secret to stderr, and into logs
        return create(client, options.valid, None).await.map(Some);
    } else {
        print_join_command(client, options.valid, None).await?;
    }
    Ok(None)
}

/// Creates a join token or activates the chosen one, and prints the command that uses it as the only
/// line on stdout.
///
/// # Errors
/// If the request fails.
pub(super) async fn print_join_command(
    client: &Client,
    valid_seconds: u64,
    chosen: Option<&JoinToken>,
) -> anyhow::Result<()> {
    let created = create(client, valid_seconds, chosen).await?;
    output::eprint(&format!(
        "Run this command on each machine that is to join, within {}:",
        format_time_span(valid_seconds)
    ));
    // hide a token that the user has chosen: provisioning tools write this output to logs
    let token = chosen.map_or(created.token.as_str(), |_| "TOKEN");
    output::print(&format!(
        "fleetctl cluster join {} {token}",
        created.address
    ));
    Ok(())
}

async fn create(
    client: &Client,
    valid_seconds: u64,
    chosen: Option<&JoinToken>,
) -> anyhow::Result<Token> {
    let token = chosen.map(JoinToken::to_string);
    let created = client.new_token(&TokenRequest {
        valid_seconds,
        token,
    });
    created.await.context("Unable to create a join token")
}
