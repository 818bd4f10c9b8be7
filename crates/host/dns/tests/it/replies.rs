//! The messages with which the server replies.

use std::net::Ipv4Addr;

use dns::{Query, Role, Transport, resolv_conf};
use domain::base::Message;
use domain::base::iana::{Rcode, Rtype};
use model::names::Zone;
use testkit::Rng;

use crate::cluster::{run, three_machines};

const LOCAL: Transport = Transport::Udp(std::net::IpAddr::V4(Ipv4Addr::LOCALHOST));
const REMOTE: Transport = Transport::Udp(std::net::IpAddr::V4(Ipv4Addr::new(10, 0, 0, 9)));

/// Builds a query. `size` is what it announces with EDNS.
pub(crate) fn query(name: &str, kind: Rtype, size: Option<u16>) -> Vec<u8> {
    let mut bytes = vec![
        0x12,
        0x34,
        1,
        0,
        0,
        1,
        0,
        0,
        0,
        0,
        0,
        u8::from(size.is_some()),
    ];
    for label in name.split('.').chain([""]) {
        bytes.push(label.len().try_into().unwrap());
        bytes.extend(label.bytes());
    }
    bytes.extend([kind.to_int().to_be_bytes(), [0, 1]].concat());
    if let Some(size) = size {
        bytes.extend([&[0, 0, 41][..], &size.to_be_bytes(), &[0; 6]].concat());
    }
    bytes
}

fn zone_with_instances(count: usize) -> Zone {
    let mut cluster = three_machines();
    for number in 1..=count {
        let machine = format!("m{}", number % 2 + 1);
        run(
            &mut cluster,
            &format!("web@{number}.service"),
            &machine,
            "Port=http:1%i",
        );
    }
    Zone::of(&cluster)
}

fn reply(zone: Option<&Zone>, query: &[u8], transport: Transport) -> Message<Vec<u8>> {
    let query = Query::parse(query, transport, Role::Authority).unwrap();
    assert!(!query.must_be_forwarded());
    Message::from_octets(query.reply(zone, None, 0).unwrap()).unwrap()
}

#[test]
fn replies_tell_missing_records_from_missing_names() {
    let zone = zone_with_instances(2);
    // the numbers of records in the three sections
    for (name, kind, rcode, counts) in [
        ("WEB.Fleet.Internal", Rtype::A, Rcode::NOERROR, [2, 0, 0]),
        ("web.fleet.internal", Rtype::AAAA, Rcode::NOERROR, [0, 1, 0]),
        (
            "n3.member.fleet.internal",
            Rtype::AAAA,
            Rcode::NOERROR,
            [1, 0, 0],
        ),
        (
            "_http._tcp.web.fleet.internal",
            Rtype::SRV,
            Rcode::NOERROR,
            [2, 0, 2],
        ),
        ("db.fleet.internal", Rtype::A, Rcode::NXDOMAIN, [0, 1, 0]),
        ("fleet.internal", Rtype::SOA, Rcode::NOERROR, [1, 0, 0]),
        ("fleet.internal", Rtype::AXFR, Rcode::REFUSED, [0, 0, 0]),
        ("web.myfleet.internal", Rtype::A, Rcode::REFUSED, [0, 0, 0]),
    ] {
        let reply = reply(Some(&zone), &query(name, kind, None), LOCAL);
        let found = reply.header_counts();
        let found = [found.ancount(), found.nscount(), found.arcount()];
        assert_eq!(
            (reply.header().rcode(), found),
            (rcode, counts),
            "{name} {kind}"
        );
    }
    let before_first_zone = reply(None, &query("web.fleet.internal", Rtype::A, None), LOCAL);
    assert_eq!(before_first_zone.header().rcode(), Rcode::SERVFAIL);
}

#[test]
fn a_large_reply_is_cut_to_the_size_that_the_client_accepts() {
    let zone = zone_with_instances(500);
    for (transport, size, limit) in [
        (LOCAL, None, 512),
        (LOCAL, Some(8192), 8192),
        (REMOTE, Some(8192), 1232),
    ] {
        let query = query("_http._tcp.web.fleet.internal", Rtype::SRV, size);
        let reply = reply(Some(&zone), &query, transport);
        assert!((limit - 60..=limit).contains(&reply.as_slice().len()));
        assert!(reply.header().tc());
        assert_eq!(reply.for_slice_ref().opt().is_some(), size.is_some());
    }
    let query = query("_http._tcp.web.fleet.internal", Rtype::SRV, None);
    let reply = reply(Some(&zone), &query, Transport::Tcp);
    let counts = reply.header_counts();
    assert_eq!(
        (counts.ancount(), counts.arcount(), reply.header().tc()),
        (500, 500, false)
    );
}

/// Changes, inserts and removes a few bytes.
fn damaged(rng: &mut Rng, mut bytes: Vec<u8>) -> Vec<u8> {
    for _ in 0..rng.range(1..=4) {
        let (place, any) = (rng.below(bytes.len()), rng.next_u64().to_le_bytes()[0]);
        let byte = rng.pick(&[any, 0, 0xc0, 12, b'.', b'%', b'\n']);
        match rng.below(4) {
            0 => bytes.insert(place, byte),
            1 => bytes.truncate(place + 1),
            _ => bytes[place] = byte,
        }
    }
    bytes
}

#[test]
fn damaged_input_gets_a_valid_reply_or_none() {
    let (zone, mut rng) = (zone_with_instances(30), Rng::new(1));
    for _ in 0..20_000 {
        let name = rng.pick(&[
            "web.fleet.internal",
            "_http._tcp.1.web.fleet.internal",
            "a.test",
        ]);
        let valid = query(
            name,
            rng.pick(&[Rtype::A, Rtype::SRV]),
            rng.pick(&[None, Some(1232)]),
        );
        let bytes = damaged(&mut rng, valid);
        let query = Query::parse(&bytes, REMOTE, Role::Authority);
        if let Some(reply) = query.and_then(|query| query.reply(Some(&zone), None, 7)) {
            let message = Message::from_octets(reply.as_slice()).unwrap();
            assert!(
                reply.len() <= 1232 && message.iter().all(|it| it.is_ok()),
                "{bytes:?}"
            );
            assert!(
                Query::parse(&reply, REMOTE, Role::Authority).is_none(),
                "{bytes:?}"
            );
        }
        let file = damaged(
            &mut rng,
            b"search a.test\nnameserver fe80::1%1\nnameserver ::1\n".to_vec(),
        );
        assert!(resolv_conf::name_servers(&file).len() <= 3);
        let replaced = resolv_conf::with_servers(&file, &[[192, 0, 2, 1].into()]);
        assert_eq!(resolv_conf::name_servers(replaced.as_bytes()).len(), 1);
    }
}
