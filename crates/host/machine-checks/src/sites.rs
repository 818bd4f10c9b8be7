//! Finds out whether a program answers behind the open port of a site.
//!
//! An open port proves little. podman, for one, holds a socket on each published port that accepts
//! nothing, and gets the connections if the firewall has lost podman's rules.

use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::time::Duration;

use model::condition::{Cause, Condition, SiteCheck, SiteRequest};
use os::command;
use os::program::Run;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::ports;

/// How long the rest of a response is read. Servers log an error if a client leaves in the middle of one.
const BODY_TIME: Duration = Duration::from_millis(250);

/// The ages, in milliseconds, at which a connection that no program has accepted counts as ignored.
/// Older connections prove nothing, because they stay in the queue even after a repair.
const IGNORED_REQUEST_AGE: Range<u64> = 5_000..60_000;

/// What a client of HTTP/2 sends first, with empty settings (RFC 9113, section 3.4).
const HTTP2_PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\0\0\0\x04\0\0\0\0\0";
const PREFACE_LIMIT: Duration = Duration::from_secs(10);

const COMMAND_LIMIT: Duration = Duration::from_secs(2);

/// Checks a site with the request of the unit's health check. If there is no such request, the
/// unit's own machine looks for connections that no program accepts, and the check passes on all
/// other machines.
pub(crate) async fn check(site: &SiteCheck) -> Condition {
    let answers = match &site.request {
        Some(request) => Ok(responds(site.address, request).await.unwrap_or(false)),
        None if ports::is_own(site.address) => ignores_visitors(site.address.port())
            .await
            .map(|ignores| !ignores),
        None => Ok(true),
    };
    condition(answers)
}

fn condition(answers: io::Result<bool>) -> Condition {
    match answers {
        Ok(true) => Condition::passed(),
        Ok(false) => Condition::caused_by(Cause::Unanswered),
        Err(error) => Condition::unknown(format!("cannot list its connections: {error}")),
    }
}

/// Whether the program answers in the expected protocol. Any HTTP status counts, because a program
/// may allow the request of its health check only from its own machine.
async fn responds(address: SocketAddr, request: &SiteRequest) -> io::Result<bool> {
    match request {
        SiteRequest::Get {
            seconds,
            host,
            path,
        } => {
            let text = format!(
                "GET {path} HTTP/1.1\r\nHost: {host}\r\nUser-Agent: fleetd-health-check\r\nAccept: */*\r\nConnection: close\r\n\r\n"
            );
            let limit = Duration::from_secs(*seconds);
            Ok(exchange(address, text.as_bytes(), limit).await? == *b"HTTP/")
        }
        SiteRequest::Http2Preface => {
            // a server begins with its settings: a frame of the type 4, without flags
            let frame = exchange(address, HTTP2_PREFACE, PREFACE_LIMIT).await?;
            Ok(matches!(frame, [_, _, _, 4, 0]))
        }
    }
}

/// Sends a request, and returns the first bytes of the response.
async fn exchange(address: SocketAddr, request: &[u8], limit: Duration) -> io::Result<[u8; 5]> {
    let mut beginning = [0; 5];
    let exchange = async {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(request).await?;
        stream.read_exact(&mut beginning).await.map(|_| stream)
    };
    let mut stream = timeout(limit, exchange).await??;
    _ = timeout(
        BODY_TIME,
        tokio::io::copy(&mut stream, &mut tokio::io::sink()),
    )
    .await;
    Ok(beginning)
}

/// Whether a connection to a local port has been waiting for seconds without being accepted.
async fn ignores_visitors(port: u16) -> io::Result<bool> {
    if !network::has_queued_connections(port)? {
        return Ok(false);
    }
    let filter = format!("sport = :{port}");
    let mut list = command!(
        "ss",
        "-HOtnie",
        "state",
        "established",
        "state",
        "close-wait",
        &filter
    );
    Ok(list.run(COMMAND_LIMIT).await?.lines().any(is_ignored))
}

/// Reads a line of `ss -ie`. A connection has no inode until a program accepts it.
fn is_ignored(connection: &str) -> bool {
    let field = |name| {
        connection
            .split_whitespace()
            .find_map(|word| word.strip_prefix(name))
    };
    let age = field("lastrcv:").and_then(|age| age.parse().ok());
    field("ino:") == Some("0") && age.is_some_and(|age| IGNORED_REQUEST_AGE.contains(&age))
}

#[cfg(test)]
mod tests {
    use tokio::net::TcpListener;

    use super::*;

    #[tokio::test]
    async fn a_connection_is_queued_at_its_own_port_until_it_is_accepted() -> io::Result<()> {
        let (busy, idle) = (
            TcpListener::bind("127.0.0.1:0").await?,
            TcpListener::bind("127.0.0.1:0").await?,
        );
        let is_queued =
            |listener: &TcpListener| network::has_queued_connections(listener.local_addr()?.port());
        let _client = std::net::TcpStream::connect(busy.local_addr()?)?;
        assert!(is_queued(&busy)? && !is_queued(&idle)?);
        busy.accept().await?;
        assert!(!is_queued(&busy)?);
        Ok(())
    }

    #[tokio::test]
    async fn any_response_counts_and_an_open_port_does_not() -> io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let request = |seconds| SiteRequest::Get {
            seconds,
            host: "localhost".to_owned(),
            path: "/".to_owned(),
        };
        let (address, patient) = (listener.local_addr()?, request(600));
        let forbid = async {
            let (mut client, _) = listener.accept().await?;
            client
                .write_all(b"HTTP/1.1 403 No\r\n\r\n")
                .await
                .map(|()| client)
        };
        assert!(tokio::try_join!(responds(address, &patient), forbid)?.0);
        assert!(responds(address, &request(1)).await.is_err());
        Ok(())
    }

    #[tokio::test]
    async fn a_site_for_grpc_must_answer_in_http2() -> io::Result<()> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let answers: [(&[u8], _); 2] = [
            (b"\0\0\0\x04\0\0\0\0\0", true),
            (b"HTTP/1.1 400 Bad Request\r\n\r\n", false),
        ];
        for (answer, counts) in answers {
            let serve = async {
                let (mut client, _) = listener.accept().await?;
                client.write_all(answer).await.map(|()| client)
            };
            let check = responds(listener.local_addr()?, &SiteRequest::Http2Preface);
            assert_eq!(tokio::try_join!(check, serve)?.0, counts);
        }
        Ok(())
    }

    #[test]
    fn a_failure_of_ss_neither_passes_nor_fails_the_check() {
        let found = condition(Err(io::ErrorKind::NotFound.into()));
        assert!(!found.is_true() && !found.is_false(), "{found:?}");
    }

    #[test]
    fn only_a_recent_connection_that_waits_in_the_queue_counts() {
        let line = |inode, age| {
            format!("CLOSE-WAIT 79 0 10.0.0.1:80 10.0.0.2:4000 ino:{inode} sk:1 lastrcv:{age}")
        };
        let lines = [
            line(0, 12_000),
            line(77, 12_000),
            line(0, 40),
            line(0, 90_000),
        ];
        assert_eq!(
            lines.map(|line| is_ignored(&line)),
            [true, false, false, false]
        );
    }
}
