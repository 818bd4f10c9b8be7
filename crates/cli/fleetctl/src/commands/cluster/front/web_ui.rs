//! `fleetctl cluster front set HOST --web-ui`: each front passes a host name to the fleetd beside it.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use anyhow::{Context, Result, ensure};
use api_types::v2::{FrontStatus, SiteChange, WebUi};
use client::Client;

/// Adds the directive for the web UI to the `given` ones, or else to those that the host name has.
pub(super) async fn add_to(
    given: Option<String>,
    client: &Client,
    front: &FrontStatus,
    host: &str,
) -> Result<String> {
    let proxy = directive(front.web_ui.as_ref(), host)?;
    let others = if let Some(given) = given {
        given
    } else {
        // an empty change only reads the directives
        let present = client.change_site(host, &SiteChange::default()).await?;
        present.directives.unwrap_or_default()
    };
    let others = others.lines().filter(|line| *line != proxy);
    Ok(Vec::from_iter(others.chain([proxy.as_str()])).join("\n"))
}

fn directive(web_ui: Option<&WebUi>, host: &str) -> Result<String> {
    let expected = format!("https://{}", model::domain::standard_spelling(host));
    let is_at_host = |web_ui: &&WebUi| {
        let port = web_ui.url.strip_prefix(&expected);
        port.is_some_and(|port| port.is_empty() || port.starts_with(':'))
    };
    let WebUi { listen, .. } = web_ui.filter(is_at_host).with_context(|| {
        format!(
            "The web UI is not at {host}: set web_url={expected} in /etc/fleet/fleet.conf of every \
             machine, and restart fleet; this needs Flotilla 1.7.0"
        )
    })?;
    let ip = match listen {
        SocketAddr::V4(any) if any.ip().is_unspecified() => Ipv4Addr::LOCALHOST.into(),
        SocketAddr::V6(any) if any.ip().is_unspecified() => Ipv6Addr::LOCALHOST.into(),
        _ => listen.ip(),
    };
    // all fronts get the same directive, and it must not send sessions over the network without TLS
    ensure!(
        ip.is_loopback(),
        "The front reaches the web UI only on loopback: remove web_listen={listen} from fleet.conf"
    );
    Ok(format!(
        "reverse_proxy {}",
        SocketAddr::new(ip, listen.port())
    ))
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::*;

    #[test]
    fn the_web_ui_must_be_at_the_host_name_and_on_loopback() {
        for (url, listen, expected) in [
            (
                "https://ui.example.com",
                "127.0.0.1:7444",
                Some("127.0.0.1:7444"),
            ),
            ("https://ui.example.com:8443", "[::]:81", Some("[::1]:81")),
            ("https://ui.example.com", "10.0.0.1:7444", None),
            ("https://ui.example.com.au", "127.0.0.1:7444", None),
            ("http://ui.example.com", "127.0.0.1:7444", None),
        ] {
            let (url, listen) = (url.to_owned(), listen.parse().unwrap());
            let found = directive(Some(&WebUi { url, listen }), "ui.example.com");
            assert_eq!(found.ok(), expected.map(|it| format!("reverse_proxy {it}")));
        }
    }
}
