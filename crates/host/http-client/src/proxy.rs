//! Requests through the HTTP proxy that the environment names.

use std::net::IpAddr;
use std::sync::Arc;

use anyhow::{Context, Result};
use http::header::{HOST, PROXY_AUTHORIZATION};
use http::{HeaderMap, Request, Response, Uri};
use http_body_util::Full;
use hyper::body::{Bytes, Incoming};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::{HttpConnector, proxy::Tunnel};
use hyper_util::rt::{TokioExecutor, TokioIo};
use rustls::ClientConfig;
use tokio::net::TcpStream;

/// Hosts that a proxy would take for itself.
const LOOPBACK: &str = "localhost,127.0.0.0/8,::1";

/// Returns the proxy for a URL; `None` for a direct connection.
pub(crate) fn for_url(url: &Uri) -> Result<Option<Uri>> {
    let name = format!("{}_proxy", url.scheme_str().unwrap_or_default());
    let proxy = variable(&name);
    if proxy.is_empty() || is_listed(url, LOOPBACK) || is_listed(url, &variable("no_proxy")) {
        return Ok(None);
    }
    let address = Some(proxy.trim_start_matches("http://")).filter(|rest| !rest.contains("://"));
    let proxy = address.and_then(|address| format!("http://{address}").parse().ok());
    proxy
        .map(Some)
        .with_context(|| format!("invalid {name}: expected http://HOST:PORT"))
}

fn variable(name: &str) -> String {
    std::env::var(name)
        .or_else(|_| std::env::var(name.to_uppercase()))
        .unwrap_or_default()
}

fn host(url: &Uri) -> &str {
    url.host().unwrap_or_default().trim_matches(['[', ']'])
}

/// Whether a list of domains, addresses and networks contains the host of a URL.
fn is_listed(url: &Uri, list: &str) -> bool {
    let host = host(url).to_lowercase();
    list.to_lowercase()
        .split([',', ' '])
        .filter(|entry| !entry.is_empty())
        .any(|entry| match host.parse() {
            _ if entry == "*" => true,
            Ok(address) => is_in_network(address, entry) == Some(true),
            Err(_) => {
                format!(".{host}").ends_with(&format!(".{}", entry.trim_start_matches(['*', '.'])))
            }
        })
}

/// Whether `network`, such as `10.0.0.0/8` or `10.0.0.1`, contains the address. `None` for a range
/// that is malformed or of the other IP version.
fn is_in_network(address: IpAddr, network: &str) -> Option<bool> {
    let Some((base, length)) = network.split_once('/') else {
        return Some(network.parse() == Ok(address));
    };
    let common_bits = match (address, base.parse().ok()?) {
        (IpAddr::V4(address), IpAddr::V4(base)) => {
            (address.to_bits() ^ base.to_bits()).leading_zeros()
        }
        (IpAddr::V6(address), IpAddr::V6(base)) => {
            (address.to_bits() ^ base.to_bits()).leading_zeros()
        }
        _ => return None,
    };
    Some(common_bits >= length.parse::<u32>().ok()?)
}

/// Sends `https://` through a tunnel. `http://` goes to the proxy itself: most allow tunnels only to
/// port 443.
pub(crate) async fn send(
    proxy: &Uri,
    tls: Arc<ClientConfig>,
    mut request: Request<Full<Bytes>>,
) -> Result<Response<Incoming>> {
    let login: HeaderMap = crate::basic_login(proxy)
        .map(|login| (PROXY_AUTHORIZATION, login))
        .into_iter()
        .collect();
    let url = request.uri().clone();
    if url.scheme_str() == Some("https") {
        let tunnel = Tunnel::new(proxy.clone(), HttpConnector::new()).with_headers(login);
        let client =
            Client::builder(TokioExecutor::new()).build(HttpsConnector::from((tunnel, tls)));
        return Ok(client.request(request).await?);
    }
    let server = url
        .authority()
        .and_then(|authority| authority.as_str().rsplit('@').next())
        .unwrap_or_default();
    let path = url.path_and_query().map_or("/", |path| path.as_str());
    *request.uri_mut() = format!("http://{server}{path}").parse()?;
    request.headers_mut().insert(HOST, server.try_into()?);
    request.headers_mut().extend(login);
    let stream = TcpStream::connect((host(proxy), proxy.port_u16().unwrap_or(80))).await?;
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    tokio::spawn(connection);
    Ok(sender.send_request(request).await?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_proxy_has_domains_addresses_and_networks() {
        for (url, expected) in [
            ("https://Example.com/a", true),
            ("https://hooks.example.com:8443", true),
            ("https://badexample.com", false),
            ("http://10.2.3.4", true),
            ("http://11.2.3.4", false),
            ("http://[fd00::1]:80", true),
        ] {
            let is_listed = is_listed(&Uri::from_static(url), ".example.com, 10.0.0.0/8,fd00::1,");
            assert_eq!(is_listed, expected, "{url}");
        }
    }
}
