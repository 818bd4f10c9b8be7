//! `fleetctl cluster user renew`: gives a user a new certificate, without a moment in which none works.

use std::path::PathBuf;

use anyhow::Context;
use api_types::v2::RenewalRequest;
use clap::Args;
use client::Client;
use identity::{KeyPair, check_user_name};
use terminal::output;

use super::file;
use crate::args::{GlobalOptions, values};

#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// Name of the user
    name: String,
    /// Time after which the new certificate expires, e.g. 90d; needed for a user who expires
    #[arg(long, value_name = "TIME", value_parser = values::time_span_seconds)]
    expires: Option<u64>,
    /// File to write [default: NAME.json, or the file with which you are logged in as NAME]
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
}

const HELP: &str = "\
The user keeps the role, the namespaces and the sessions in the web UI. The previous file works
until either file expires, or until the next renewal. If a file has leaked, remove the user instead.

Example:
  fleetctl cluster user renew alice --expires 90d";

pub(super) async fn run(
    client: &Client,
    global: &GlobalOptions,
    options: &Options,
) -> anyhow::Result<()> {
    let name = &options.name;
    check_user_name(name)?;
    let (own_file, own_path) = file::own_login(global, name)?.unzip();
    let path = options.file.clone().or_else(|| own_path.clone());
    let path = path.unwrap_or_else(|| format!("{name}.json").into());
    // write through a link, as to a file in a directory of dotfiles
    let target = path.canonicalize().unwrap_or_else(|_| path.clone());
    let is_login = own_path.is_some_and(|own| own.canonicalize().is_ok_and(|it| it == target));
    if is_login {
        file::check_replaceable(&target)?;
    } else {
        file::check_new(&path)?;
    }

    let key_pair = KeyPair::generate()?;
    let request = RenewalRequest {
        certificate_request: key_pair.certificate_request,
        valid_seconds: options.expires,
        certificate_in_use: own_file.map(|file| file.certificate),
    };
    let renewed = client.renew_user(name, &request).await;
    let renewed = renewed.with_context(|| format!("Unable to renew user {name}"))?;
    let expires = renewed.expires;
    let file = file::compose(name, renewed, key_pair.key);
    if is_login {
        file.save_as_successor(&target, &target)?;
    } else {
        file.save(&target, false)?;
    }
    output::print(&format!(
        "User {name} renewed; {} has the new certificate",
        path.display()
    ));
    file::print_expiry(expires);
    Ok(())
}
