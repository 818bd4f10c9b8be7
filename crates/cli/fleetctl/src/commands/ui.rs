//! `fleetctl ui`: passes the web UI of the cluster on to a browser, at a port on the loopback interface.

use std::io::ErrorKind;
use std::net::Ipv4Addr;
use std::process::{ExitCode, Stdio};
use std::sync::Arc;

use anyhow::{Context, bail};
use clap::Args;
use client::Client;
use hyper::{StatusCode, Uri};
use os::program::Run;
use terminal::output;
use tokio::net::TcpListener;
use tokio::process::Command;

use crate::web_proxy::{Audience, Proxy};

/// The port that is tried first. It is fixed so that users can send each other addresses of views.
const DEFAULT_PORT: u16 = 7480;

const HELP: &str = "\
Serves the page at 127.0.0.1 until you press Ctrl-C, with your permissions: viewers get no actions.
The printed link admits one browser. $BROWSER names the program that opens the page.

Examples:
  fleetctl ui
  fleetctl --cluster alice ui web@1            open the view of a unit
  ssh -tL 7480:127.0.0.1:7480 n1 fleetctl ui   run it on a machine, and open the printed link here";

/// Open the web UI of the cluster in a browser
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// View to open: a unit, a path such as /machines/n1, or an address from a browser
    #[arg(default_value = "/", hide_default_value = true, value_parser = parse_view)]
    view: String,
    /// Port at 127.0.0.1 [default: 7480 if it is free, otherwise any]
    #[arg(long)]
    port: Option<u16>,
    /// Only print the link
    #[arg(long)]
    no_browser: bool,
}

/// The path of the views of units.
const UNITS: &str = "/units/";

pub(crate) async fn run(client: Client, options: &Options) -> anyhow::Result<ExitCode> {
    check_server(&client)
        .await
        .context("Unable to open the web UI")?;
    let listener = listen(options.port).await?;
    let view = match (client.namespace().get(), options.view.strip_prefix(UNITS)) {
        (Some(namespace), Some(unit)) => format!("{UNITS}{}", namespace.qualify(unit)),
        (Some(namespace), None) if options.view == "/" => format!("/sets?namespace={namespace}"),
        _ => options.view.clone(),
    };
    let proxy = Arc::new(Proxy::new(client, listener.local_addr()?, view));
    output::eprint("Serving the web UI until you press Ctrl-C. This link admits one browser:");
    output::print(&proxy.link(Audience::Anyone));
    if !options.no_browser
        && let Some(browser) = browser()
    {
        // limit this link to the present user, because others can read the browser's arguments
        let link = proxy.link(Audience::User(crate::web_proxy::this_user()));
        os::task::spawn(open(browser, link));
    }
    tokio::select! {
        () = proxy.serve(listener) => {}
        interrupted = tokio::signal::ctrl_c() => interrupted?,
    }
    Ok(ExitCode::SUCCESS)
}

/// Returns the path and query of a view. `web@1` becomes `/units/web@1`, and
/// `http://127.0.0.1:7480/sets` becomes `/sets`.
fn parse_view(text: &str) -> Result<String, &'static str> {
    let address = if text.contains('/') {
        text.to_owned()
    } else {
        format!("{UNITS}{text}")
    };
    let address: Option<Uri> = address.replace('\\', "%5C").parse().ok();
    let view = address.and_then(|address| Some(address.path_and_query()?.to_string()));
    view.filter(|view| crate::web_proxy::is_local_path(view))
        .ok_or("expected a unit, or a path such as /machines/n1")
}

/// Fails unless fleetd serves the page to this user, so that the error appears on the terminal
/// instead of in the browser.
async fn check_server(client: &Client) -> anyhow::Result<()> {
    match client.page("/icon.svg", None).await?.status() {
        StatusCode::OK => Ok(()),
        StatusCode::NOT_FOUND => {
            bail!("this fleetd has none; upgrade it, or select another machine with --endpoint")
        }
        StatusCode::UNAUTHORIZED => {
            bail!("no valid certificate; an admin creates one with \"fleetctl cluster user add\"")
        }
        status => bail!("fleetd has answered {status}"),
    }
}

async fn listen(port: Option<u16>) -> anyhow::Result<TcpListener> {
    let bind = |port| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let wanted = port.unwrap_or(DEFAULT_PORT);
    let bound = match bind(wanted).await {
        Err(error) if port.is_none() && error.kind() == ErrorKind::AddrInUse => {
            output::eprint(&format!(
                "Port {wanted} is in use; taking another. Through SSH, choose one and forward it: \
                 ssh -tL 7481:127.0.0.1:7481 MACHINE fleetctl ui --port 7481"
            ));
            bind(0).await
        }
        bound => bound,
    };
    bound.map_err(|error| {
        anyhow::anyhow!(
            "cannot listen on 127.0.0.1:{wanted}: {error}; select another port with --port"
        )
    })
}

/// The program that opens links. `None` without a desktop.
fn browser() -> Option<String> {
    let variable = |name| std::env::var(name).ok().filter(|value| !value.is_empty());
    let desktop = variable("DISPLAY").or_else(|| variable("WAYLAND_DISPLAY"));
    variable("BROWSER").or(desktop.map(|_| "xdg-open".to_owned()))
}

async fn open(browser: String, link: String) {
    let mut command = Command::new(&browser);
    // Ctrl-C must not end the browser
    command.arg(link).process_group(0);
    command
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    let status = async { command.start_interactive()?.wait().await };
    let problem = match status.await {
        Ok(status) if status.success() => return,
        Ok(status) => format!("cannot run {browser}: {status}"),
        Err(error) => error.to_string(),
    };
    output::eprint(&format!("{problem}; open the link yourself"));
}

#[cfg(test)]
mod tests {
    use super::parse_view;

    #[test]
    fn a_view_is_a_unit_a_path_or_an_address() {
        for (text, view) in [
            ("web@1", Some("/units/web@1")),
            (r"a\x2db.mount", Some("/units/a%5Cx2db.mount")),
            ("/machines/n1", Some("/machines/n1")),
            ("http://127.0.0.1:7481/units?q=a", Some("/units?q=a")),
            ("//other.example/", None),
            ("two words", None),
        ] {
            assert_eq!(parse_view(text).ok().as_deref(), view, "{text}");
        }
    }
}
