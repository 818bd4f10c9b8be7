//! Other names reach the machine's name servers.

use std::net::{Ipv4Addr, SocketAddr};

use dns::{Transport, forward, resolv_conf};
use domain::base::iana::{Rcode, Rtype};
use tokio::net::UdpSocket;

use crate::replies::query;

/// Starts a server that replies with this code, or never.
async fn server(rcode: Option<Rcode>) -> SocketAddr {
    let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0)).await.unwrap();
    let address = socket.local_addr().unwrap();
    tokio::spawn(async move {
        let mut buffer = [0; 512];
        while let Ok((length, client)) = socket.recv_from(&mut buffer).await {
            if let Some(rcode) = rcode {
                (buffer[2], buffer[3]) = (0x81, rcode.to_int());
                socket.send_to(&buffer[..length], client).await.unwrap();
            }
        }
    });
    address
}

#[tokio::test]
async fn the_next_server_is_asked_after_a_failure_or_silence() {
    let (silent, refusing) = (server(None).await, server(Some(Rcode::REFUSED)).await);
    let working = server(Some(Rcode::NXDOMAIN)).await;
    let rcode = async |servers: &[SocketAddr]| {
        let (query, client) = (query("a.test", Rtype::A, None), Ipv4Addr::LOCALHOST.into());
        let reply = forward(&query, Transport::Udp(client), servers).await;
        reply.ok().map(|reply| Rcode::masked_from_int(reply[3]))
    };
    assert_eq!(
        rcode(&[silent, refusing, working]).await,
        Some(Rcode::NXDOMAIN)
    );
    assert_eq!(rcode(&[refusing]).await, Some(Rcode::REFUSED));
    assert_eq!(rcode(&[]).await, None);
}

#[test]
fn services_keep_the_search_domains_and_options_of_the_machine() {
    let file =
        b"# by DHCP\nnameserver 10.0.0.53\nsearch corp.test\nnameserver fe80::1%2\noptions ndots:2";
    let servers = ["10.0.0.53:53", "[fe80::1%2]:53"].map(|it| it.parse().unwrap());
    assert_eq!(resolv_conf::name_servers(file), servers);
    let expected = "\nnameserver 127.0.0.153\nsearch corp.test\noptions ndots:2\n";
    let own = resolv_conf::with_servers(file, &["127.0.0.153".parse().unwrap()]);
    assert!(own.ends_with(expected));
    assert_eq!(
        resolv_conf::name_servers(b""),
        ["127.0.0.1:53".parse().unwrap()]
    );
}
