//! `fleetctl cluster token`: prints the command with which machines join.

use anyhow::Context;
use api_types::v2::TokenRequest;
use clap::Args;
use client::Client;
use identity::JoinToken;
use model::format_time_span;
use terminal::output;

use crate::args::values;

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
}

const HELP: &str = "\
Any number of machines can join with a token until it expires.

Example:
  fleetctl cluster token --valid 1h";

/// How long the token of `fleetctl cluster init` is valid, in seconds.
pub(super) const DEFAULT_VALIDITY: u64 = 24 * 60 * 60;

pub(super) async fn run(client: &Client, options: &Options) -> anyhow::Result<()> {
    if options.revoke {
        client
            .revoke_tokens()
            .await
            .context("Unable to revoke the join tokens")?;
        output::print("All join tokens revoked");
        return Ok(());
    }
    print_join_command(client, options.valid, None).await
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
    let token = chosen.map(JoinToken::to_string);
    let response = client
        .new_token(&TokenRequest {
            valid_seconds,
            token,
        })
        .await;
    let created = response.context("Unable to create a join token")?;
    output::eprint(&format!(
        "Run this command on each machine that is to join, within {}:",
        format_time_span(valid_seconds)
    ));
    // the output of a provisioning tool goes to logs and consoles
    let token = chosen.map_or(created.token.as_str(), |_| "TOKEN");
    output::print(&format!(
        "fleetctl cluster join {} {token}",
        created.address
    ));
    Ok(())
}
