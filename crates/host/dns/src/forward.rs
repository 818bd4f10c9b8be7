//! Passes a query to the machine's name servers. Neither the query nor its reply is changed or cached.

use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::time::Duration;

use domain::base::Message;
use domain::base::iana::Rcode;
use futures_util::stream::{FuturesUnordered, StreamExt as _};
use tokio::io::Interest;
use tokio::net::{TcpStream, UdpSocket};
use tokio::time::{Instant, timeout_at};

use crate::reply::Transport;
use crate::stream::{read_message, write_message};

/// How long a server has before the next one is asked as well.
const HEAD_START: Duration = Duration::from_secs(1);
/// How long the last server has: as long as the C library can be told to wait.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Asks the servers in their order. Returns the first conclusive reply, or else the last one.
///
/// The next server is asked as soon as one fails, or after a second of silence. Earlier queries
/// stay open: a reply of the first server after 1.5 s still counts.
///
/// # Errors
/// No server has replied. The error is [`TimedOut`](io::ErrorKind::TimedOut) if one was silent.
#[boxed::future]
pub async fn forward(
    query: &[u8],
    transport: Transport,
    servers: &[SocketAddr],
) -> io::Result<Vec<u8>> {
    let mut unasked = servers.iter();
    let mut open_queries = FuturesUnordered::new();
    let mut deadline = Instant::now();
    // the latest inconclusive reply, or else the latest error
    let mut fallback = Err(io::ErrorKind::NotFound.into());
    loop {
        let next_server = unasked.next();
        if let Some(server) = next_server {
            open_queries.push(ask(*server, query, transport));
            let is_last = unasked.as_slice().is_empty();
            deadline = Instant::now() + if is_last { TIMEOUT } else { HEAD_START };
        }
        let Ok(finished) = timeout_at(deadline, open_queries.next()).await else {
            if next_server.is_some() {
                continue;
            }
            return fallback.or(Err(io::ErrorKind::TimedOut.into()));
        };
        match finished {
            Some(Ok(reply)) if is_conclusive(&reply) => return Ok(reply),
            Some(Ok(reply)) => fallback = Ok(reply),
            Some(Err(error)) => fallback = fallback.or(Err(error)),
            None => return fallback,
        }
    }
}

async fn ask(server: SocketAddr, query: &[u8], transport: Transport) -> io::Result<Vec<u8>> {
    if transport == Transport::Tcp {
        let mut stream = TcpStream::connect(server).await?;
        write_message(&mut stream, query).await?;
        return read_message(&mut stream).await;
    }
    let any: IpAddr = match server {
        SocketAddr::V4(_) => Ipv4Addr::UNSPECIFIED.into(),
        SocketAddr::V6(_) => Ipv6Addr::UNSPECIFIED.into(),
    };
    // each query has a random port of its own, which makes replies hard to forge (RFC 5452)
    let socket = UdpSocket::bind((any, 0)).await?;
    socket.connect(server).await?;
    socket.send(query).await?;
    loop {
        // allocate the buffer only when a reply is there: thousands of queries may wait for a dead
        // server
        socket.ready(Interest::READABLE | Interest::ERROR).await?;
        let mut reply = Vec::with_capacity(u16::MAX.into());
        socket.recv_buf(&mut reply).await?;
        // compare only the IDs; the client checks the question
        if reply.get(..2) == query.get(..2) {
            return Ok(reply);
        }
    }
}

/// Whether the C library would accept a reply, instead of asking the next server.
fn is_conclusive(reply: &[u8]) -> bool {
    let failures = [Rcode::SERVFAIL, Rcode::NOTIMP, Rcode::REFUSED];
    Message::from_slice(reply).is_ok_and(|it| !failures.contains(&it.header().rcode()))
}
