//! `fleetctl cluster front set HOST --web-ui`: each front passes a host name to the fleetd beside it.

use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

use anyhow::{Context, Result, bail, ensure};
use api_types::v2::{FrontStatus, SiteChange, WebUi};
use client::Client;
use model::domain::standard_spelling;

/// Returns the directives of `front set`: the `given` ones, and the web UI's line if it is `wanted` or
/// was there before. Empty directives remove that line too.
pub(super) async fn directives(
    given: Option<String>,
    wanted: bool,
    client: &Client,
    front: &FrontStatus,
    host: &str,
) -> Result<Option<String>> {
    let line = if wanted {
        check_unused(front, host)?;
        Some(directive(front.web_ui.as_ref(), host)? + WebUi::MARK)
    } else if front.web_ui.is_some() && given.as_ref().is_some_and(|it| !it.is_empty()) {
        None
    } else {
        return Ok(given);
    };
    // an empty change only reads the directives
    let present = client.change_site(host, &SiteChange::default()).await?;
    let present = present.directives.unwrap_or_default();
    Ok(Some(merge(&present, given.as_deref(), line.as_deref())))
}

fn merge(present: &str, given: Option<&str>, line: Option<&str>) -> String {
    let is_marked = |line: &&str| WebUi::is_in(line);
    let others = given.unwrap_or(present);
    let Some(line) = line.or(others.lines().chain(present.lines()).find(is_marked)) else {
        return others.to_owned();
    };
    let others = others.lines().filter(|it| !is_marked(it));
    Vec::from_iter(others.chain([line])).join("\n")
}

/// The web UI would answer in place of the units.
fn check_unused(front: &FrontStatus, host: &str) -> Result<()> {
    let host = standard_spelling(host).to_ascii_lowercase();
    let mut domains = front
        .domains
        .iter()
        .filter(|it| super::host_of_url(&it.url) == Some(&host));
    match domains.find_map(|domain| domain.units.keys().next()) {
        Some(unit) => bail!("{unit} serves {host}: give the web UI a host name of its own"),
        None => Ok(()),
    }
}

fn directive(web_ui: Option<&WebUi>, host: &str) -> Result<String> {
    let name = standard_spelling(host).to_ascii_lowercase();
    let WebUi { listen, .. } = web_ui.filter(|it| it.is_at(&name)).with_context(|| {
        format!(
            "The web UI is not at {host}: set web_url=https://{name} in /etc/fleet/fleet.conf of every \
             machine, and restart fleet"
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
    fn there_is_one_line_for_the_web_ui_and_other_directives_keep_it() {
        let (old, new) = ("proxy 1 # web UI", "proxy 2 # web UI");
        let present = format!("a\n{old}");
        assert_eq!(merge(&present, None, Some(new)), format!("a\n{new}"));
        assert_eq!(merge(&present, Some("b"), None), format!("b\n{old}"));
        assert_eq!(merge(&present, Some(&present), None), present);
        assert_eq!(merge("a", Some("b\r\nc"), None), "b\r\nc");
    }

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
