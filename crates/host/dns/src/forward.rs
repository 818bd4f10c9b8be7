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
/// # Errors
/// No server has replied. The error is [`TimedOut`](io::ErrorKind::TimedOut) if one was silent.
#[boxed::future]
pub async fn forward(
    query: &[u8],
    transport: Transport,
    servers: &[SocketAddr],
) -> io::Result<Vec<u8>> {
    let (mut servers, mut asked) = (servers.iter(), FuturesUnordered::new());
    let (mut deadline, mut last) = (Instant::now(), Err(io::ErrorKind::NotFound.into()));
    loop {
        let next = servers.next();
        if let Some(server) = next {
            asked.push(ask(*server, query, transport));
            deadline = Instant::now()
                + if servers.len() > 0 {
                    HEAD_START
                } else {
                    TIMEOUT
                };
        }
        match timeout_at(deadline, asked.next()).await {
            Ok(Some(Ok(reply))) if is_conclusive(&reply) => return Ok(reply),
            Ok(Some(Ok(reply))) => last = Ok(reply),
            Ok(Some(Err(error))) => last = last.or(Err(error)),
            Ok(None) => return last,
            Err(_) if next.is_some() => {}
            Err(_) => return last.or(Err(io::ErrorKind::TimedOut.into())),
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
