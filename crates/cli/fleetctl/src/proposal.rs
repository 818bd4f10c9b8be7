//! Asks for the warnings of a command before its first change.
//!
//! The server also checks each request that changes something, but that is not enough. A dry run
//! sends no such request. And `drain m1 m2` sends two, of which `--strict` must refuse both or
//! neither.

use anyhow::Context;
use api_types::v2::Proposal;
use client::Client;
use terminal::warnings;

/// Prints the warnings that these changes get.
///
/// # Errors
/// If they are beyond the user's limits, or if a strict command cannot learn the warnings. Any other
/// command continues; if the server is down, its next request says so.
pub(crate) async fn warn(client: &Client, changes: &Proposal) -> anyhow::Result<()> {
    match client.warnings(changes).if_supported().await {
        // fleet 1.0 has no warnings
        Ok(found) => found.iter().flatten().for_each(warnings::warn),
        Err(error) if error.code() == Some(403) => return Err(error.into()),
        Err(error) if warnings::policy().strict => {
            return Err(error).context("Unable to check the change");
        }
        Err(_) => {}
    }
    warnings::apply_cluster_policy(client).await;
    Ok(())
}

/// As [`warn`], for a command that replaces the data of a unit.
pub(crate) async fn warn_of_replacing(client: &Client, unit: &str) -> anyhow::Result<()> {
    warn(
        client,
        &Proposal {
            replace_data: vec![unit.to_owned()],
            ..Proposal::default()
        },
    )
    .await
}
