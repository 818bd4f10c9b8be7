//! The cluster's TLS port: who gets in, and what attackers cannot do.

mod users;

use std::time::Duration;

use api::Api;
use api::Listener;
use api_types::v2::{ClusterStatus, JoinResponse, Role};
use hyper_util::rt::TokioIo;
use identity::{Authority, Fingerprint, JoinToken, KeyPair, MachineIdentity, Subject};
use members::ThisMember;
use model::MachineId;
use store::Store;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;
use tokio_rustls::rustls::ClientConfig;
use tokio_util::sync::CancellationToken;
use tonic::Code;
use tonic::transport::{Channel, Endpoint, Uri};

use crate::http;
use crate::test_cluster::connect;
use crate::test_member::{Credentials, TestMember, connect_to, decode, join_request};

/// A time that no working request takes.
const TIMEOUT: Duration = Duration::from_secs(120);

const JOIN: &str = "POST /fleet/v2/cluster/join";
const UNITS: &str = "GET /fleet/v1/units";
const ETCD_STATUS: &str = "/etcdserverpb.Maintenance/Status";

#[tokio::test]
async fn machine_joins_with_a_token() {
    let member = TestMember::init().await;
    let (token, key_pair) = (member.token().await, KeyPair::generate().unwrap());
    let (_, request) = join_request("m2", &token, &key_pair).await;
    let first: JoinResponse = decode(&member.join(&token, &request).await);
    assert_eq!(first.ca, member.ca);
    assert_eq!(first.address, "127.0.0.1");
    assert_eq!(first.members[0], format!("127.0.0.1:{}", member.port));

    // the response was lost: the machine asks again, with the same key
    let second: JoinResponse = decode(&member.join(&token, &request).await);
    assert_eq!(second.certificate, first.certificate);

    // another machine with the same ID
    let (_, request) = join_request("m2", &token, &KeyPair::generate().unwrap()).await;
    let response = member.join(&token, &request).await;
    assert_eq!(response.status, 409, "{response:?}");
    assert!(response.body.contains("cluster remove"), "{response:?}");

    member
        .wait_for_access(|list| list.members.contains_key("m2"))
        .await;
    let credentials = Credentials {
        certificate: first.certificate,
        key: key_pair.key,
    };
    let response = member
        .send(Some(&credentials), "GET /fleet/v2/cluster")
        .await;
    let status: ClusterStatus = decode(&response);
    let ids: Vec<&str> = status.members.iter().map(|m| &*m.machine_id).collect();
    assert_eq!(ids, ["m1", "m2"]);
}

#[tokio::test]
async fn ca_key_is_only_in_the_records_after_the_first_start() {
    let member = TestMember::init().await;
    let authority = member.records().await.authority().await.unwrap().unwrap();
    assert_eq!(authority.certificate, member.ca);
    let directory = member.machine.dir.path().join("identity");
    let deleted = async {
        while std::fs::read_dir(&directory).unwrap().any(|file| {
            match std::fs::read_to_string(file.unwrap().path()) {
                // fleetd has deleted or renamed the file since the listing
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => false,
                text => text.unwrap() == authority.key,
            }
        }) {
            tokio::task::yield_now().await;
        }
    };
    timeout(TIMEOUT, deleted).await.unwrap();
}

#[tokio::test]
async fn invalid_tokens_admit_nobody() {
    let member = TestMember::init().await;
    let key_pair = KeyPair::generate().unwrap();
    let expect_refusal = async |token: &JoinToken| {
        let (_, request) = join_request("m2", token, &key_pair).await;
        let response = member.join(token, &request).await;
        assert_eq!(response.status, 403, "{response:?}");
    };
    let ca = Fingerprint::of_pem(&member.ca).unwrap();
    let unknown = JoinToken::new(ca).unwrap();
    expect_refusal(&unknown).await;

    let expired = JoinToken::new(ca).unwrap();
    let (hash, second) = (expired.secret_hash(), Duration::from_secs(1));
    let records = member.records().await;
    records.add_token(&hash, second, second * 2).await.unwrap();
    expect_refusal(&expired).await;

    let withdrawn = member.token().await;
    let response = member.local("DELETE /fleet/v2/cluster/tokens", &()).await;
    assert_eq!(response.status, 204);
    expect_refusal(&withdrawn).await;
}

#[tokio::test]
async fn machine_with_a_blocked_port_does_not_join() {
    let member = TestMember::init().await;
    let (token, key_pair) = (member.token().await, KeyPair::generate().unwrap());
    let (answering, mut request) = join_request("m2", &token, &key_pair).await;
    request.probe = "a text that the port does not send".to_owned();
    let response = member.join(&token, &request).await;
    assert!(response.body.contains("another program"), "{response:?}");

    answering.abort();
    let _ = answering.await;
    let response = member.join(&token, &request).await;
    assert_eq!(response.status, 400, "{response:?}");
    let port = format!("cannot connect to port {}", request.port);
    assert!(response.body.contains(&port), "{response:?}");
    let joined = member.records().await.read_access_list().await.unwrap();
    assert!(!joined.members.contains_key("m2"));
}

#[tokio::test]
async fn without_a_certificate_only_join_is_answered() {
    let member = TestMember::init().await;
    for line in [
        UNITS,
        "PUT /fleet/v1/units/a.service",
        "GET /fleet/v2/cluster",
        "GET /fleet/v2/cluster/join",
        "POST /fleet/v2/cluster/tokens",
        "POST //fleet/v2/cluster/join",
        "GET /metrics",
        "GET /livez",
        "GET /",
        "GET /unknown",
    ] {
        assert_eq!(member.send(None, line).await.status, 401, "{line}");
    }
    assert_eq!(member.send(None, JOIN).await.status, 400);
    assert_eq!(
        call(&member, None, ETCD_STATUS).await,
        Code::Unauthenticated
    );
}

/// A user's certificate must not work as that of a member.
#[tokio::test]
async fn only_machines_call_the_services_between_members() {
    let member = TestMember::init().await;
    let admin = member.add_user("alice", Role::Admin).await;
    let machine = member.add_machine("m2").await;
    let path = "/peerpb.Peer/Send";
    let as_user = call(&member, Some(&admin), path).await;
    assert_eq!(as_user, Code::PermissionDenied);
    // today the store has no such service
    assert_eq!(
        call(&member, Some(&machine), path).await,
        Code::Unimplemented
    );
}

#[tokio::test]
async fn removed_machine_and_user_lose_access_at_once() {
    let member = TestMember::init().await;
    let machine = member.add_machine("m2").await;
    let user = member.add_user("alice", Role::Admin).await;
    for (credentials, removal) in [
        (machine, "DELETE /fleet/v2/cluster/members/m2"),
        (user, "DELETE /fleet/v2/cluster/users/alice"),
    ] {
        let config = member.config(Some(&credentials), &[]);
        let mut open = member.connect(config).await.unwrap();
        let request = b"GET /livez HTTP/1.1\r\nHost: fleet\r\n\r\n";
        open.write_all(request).await.unwrap();
        let mut bytes = [0; 12];
        open.read_exact(&mut bytes).await.unwrap();
        assert_eq!(&bytes, b"HTTP/1.1 200");

        let response = member.local(removal, &()).await;
        assert_eq!(response.status, 204, "{response:?}");
        let closed = timeout(TIMEOUT, open.read_to_end(&mut Vec::new())).await;
        assert!(closed.is_ok(), "the connection is still open");
        assert_eq!(member.send(Some(&credentials), UNITS).await.status, 401);
        let again = member.local(removal, &()).await;
        assert_eq!(again.status, 404, "{again:?}");
    }
}

#[tokio::test]
async fn certificate_of_another_ca_is_refused() {
    let member = TestMember::init().await;
    let (authority, key_pair) = (Authority::create().unwrap(), KeyPair::generate().unwrap());
    let subject = Subject::Machine(member.machine.id.clone());
    let forged = Credentials {
        certificate: authority
            .sign(&key_pair.certificate_request, &subject)
            .unwrap(),
        key: key_pair.key,
    };
    // with TLS 1.3 the client learns it from the first response
    let refused = async {
        let mut stream = member.connect(member.config(Some(&forged), &[])).await?;
        stream.write_all(b"GET /livez HTTP/1.1\r\n\r\n").await?;
        stream.read_u8().await
    };
    assert!(refused.await.is_err());
}

#[tokio::test]
async fn oversized_and_deeply_nested_requests_are_refused() {
    let member = TestMember::init().await;
    let send = async |body: Vec<u8>| {
        let stream = member.connect(member.config(None, &[])).await.unwrap();
        http::send_on(stream, JOIN, &[], &body).await.status
    };
    assert_eq!(send(vec![b' '; 100_000]).await, 413);
    assert_eq!(send(vec![b'['; 60_000]).await, 400);
    let nested = [b"{\"secret\":".repeat(6_000), b"1".to_vec()].concat();
    assert_eq!(send(nested).await, 400);
}

#[tokio::test]
async fn half_open_connections_do_not_keep_others_out() {
    let member = TestMember::init().await;
    let machine = member.add_machine("m2").await;
    let mut open = Vec::new();
    for i in 0..700 {
        let mut stream = TcpStream::connect(("127.0.0.1", member.port))
            .await
            .unwrap();
        if i % 2 == 0 {
            // the beginning of a handshake
            stream.write_all(&[22, 3, 1, 2, 0, 1]).await.unwrap();
        }
        open.push(stream);
    }
    let response = timeout(TIMEOUT, member.send(Some(&machine), UNITS)).await;
    assert_eq!(response.unwrap().status, 200);
    // the oldest ones have made room
    let closed = timeout(TIMEOUT, open[0].read(&mut [0])).await.unwrap();
    assert!(closed.is_err() || closed.is_ok_and(|length| length == 0));
}

#[tokio::test]
async fn plain_http_is_told_to_use_tls() {
    let member = TestMember::init().await;
    let mut stream = TcpStream::connect(("127.0.0.1", member.port))
        .await
        .unwrap();
    stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    assert!(response.starts_with("HTTP/1.0 400 "), "{response}");
    assert!(response.contains("only TLS"), "{response}");
}

/// A port of `fleet.socket` has no authentication, as in fleet 1.0, but does not admit machines.
#[tokio::test]
async fn plain_port_does_not_manage_the_cluster() {
    let registry = connect(&Store::in_memory().await.unwrap()).await;
    let api = Api::new(registry, 100, || true, CancellationToken::new());
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(api.serve(Listener::Tcp(listener)));
    for (line, status) in [
        (UNITS, 200),
        ("DELETE /fleet/v1/units/a.service", 404),
        // this machine has no identity
        ("GET /fleet/v2/cluster", 409),
        (JOIN, 403),
        ("POST /fleet/v2/cluster/tokens", 403),
        ("GET /fleet/v2/cluster/users", 403),
    ] {
        let stream = TcpStream::connect(address).await.unwrap();
        let response = http::send_on(stream, line, &[], b"{}").await;
        assert_eq!(response.status, status, "{line}: {response:?}");
    }
}

#[tokio::test]
async fn members_are_accepted_and_listed_while_the_store_is_down() {
    let mut member = TestMember::init().await;
    let machine = member.add_machine("m2").await;
    member.saved_access_list("m2").await;
    member.store.close().await.unwrap();
    // the port of a fleetd that starts now
    let this_member = member.machine.member.take().unwrap();
    let directory = this_member.directory.clone();
    let id = &member.machine.id;
    let restarted = ThisMember::open(&directory, id, None, 0);
    let restarted = restarted.unwrap().unwrap();
    let port = restarted.port.number();
    let answer = call_at(port, &member, Some(&machine), ETCD_STATUS).await;
    assert_eq!(answer, Code::Unavailable);
    let answer = call_at(port, &member, None, ETCD_STATUS).await;
    assert_eq!(answer, Code::Unauthenticated);
    let response = member.send(Some(&machine), "GET /fleet/v2/cluster").await;
    let status: ClusterStatus = decode(&response);
    assert_eq!((status.members.len(), status.writable), (2, false));
}

/// A machine was off while another one joined, which leads the store when the machine is back.
#[tokio::test]
async fn machine_with_an_outdated_list_accepts_new_members() {
    let member = TestMember::init().await;
    let old = member.add_machine("m2").await;
    // the machine m2 with the list as of now, and no access to the records
    let dir = tempfile::tempdir().unwrap();
    let directory = dir.path().join("identity");
    let identity = MachineIdentity {
        ca: member.ca.clone(),
        certificate: old.certificate.clone(),
        key: old.key.clone(),
        members: Vec::new(),
        new_authority_key: None,
        is_new_member: false,
    };
    identity.save(&directory).unwrap();
    let list = member.saved_access_list("m2").await;
    std::fs::copy(&list, directory.join(list.file_name().unwrap())).unwrap();
    let id = MachineId::parse("m2").unwrap();
    let m2 = ThisMember::open(&directory, &id, None, 0).unwrap().unwrap();

    let new = member.add_machine("m3").await;
    let removed = member.add_machine("m4").await;
    let removal = member.local("DELETE /fleet/v2/cluster/members/m4", &());
    assert_eq!(removal.await.status, 204);
    member
        .wait_for_access(|list| !list.members.contains_key("m4"))
        .await;
    let port = m2.port.number();
    // m2 asks the first member about the unknown machine, and may know it before it answers
    let first_answer = call_at(port, &member, Some(&new), ETCD_STATUS).await;
    let expected = [Code::Unauthenticated, Code::Unavailable];
    assert!(expected.contains(&first_answer), "{first_answer}");
    let mut list = m2.access_list.subscribe();
    let refreshed = list.wait_for(|list| list.members.contains_key("m3"));
    timeout(TIMEOUT, refreshed).await.unwrap().unwrap();
    // it has no store yet
    let answer = call_at(port, &member, Some(&new), ETCD_STATUS).await;
    assert_eq!(answer, Code::Unavailable);
    let answer = call_at(port, &member, Some(&removed), ETCD_STATUS).await;
    assert_eq!(answer, Code::Unauthenticated);
}

/// After a change of addresses, members find each other through those that they still reach.
#[tokio::test]
async fn members_tell_each_other_their_addresses() {
    let member = TestMember::init().await;
    let (m2, m3) = (
        member.add_machine("m2").await,
        member.add_machine("m3").await,
    );
    let alice = member.add_user("alice", Role::Admin).await;
    let exchange = async |credentials: Option<&Credentials>, body: &str| {
        let config = member.config(credentials, &[]);
        let stream = member.connect(config).await.unwrap();
        let line = "POST /fleet/v2/cluster/addresses";
        http::send_on(stream, line, &[], body.as_bytes()).await
    };
    let answer = exchange(Some(&m2), r#"{"port":4444}"#).await;
    assert_eq!(answer.status, 200, "{answer:?}");
    let answer = exchange(Some(&m3), "{}").await;
    assert!(
        answer.body.contains(r#""m2":"127.0.0.1:4444""#),
        "{answer:?}"
    );
    assert_eq!(exchange(Some(&m3), "{").await.status, 400);
    assert_eq!(exchange(None, "{}").await.status, 401);
    assert_eq!(exchange(Some(&alice), "{}").await.status, 404);
}

#[tokio::test]
async fn only_members_ask_for_probes_and_only_of_members() {
    let member = TestMember::init().await;
    let m2 = member.add_machine("m2").await;
    let alice = member.add_user("alice", Role::Admin).await;
    let probe = async |credentials: Option<&Credentials>| {
        let stream = member
            .connect(member.config(credentials, &[]))
            .await
            .unwrap();
        http::send_on(stream, "POST /fleet/v2/cluster/probes/localhost", &[], b"").await
    };
    assert_eq!(probe(Some(&m2)).await.body, r#""unknown""#);
    assert_eq!(probe(None).await.status, 401);
    assert_eq!(probe(Some(&alice)).await.status, 404);
}

/// Calls a gRPC method with an empty message.
async fn call(member: &TestMember, credentials: Option<&Credentials>, path: &'static str) -> Code {
    call_at(member.port, member, credentials, path).await
}

/// As [`call`], at the port of another machine in the cluster of `member`.
async fn call_at(
    port: u16,
    member: &TestMember,
    credentials: Option<&Credentials>,
    path: &'static str,
) -> Code {
    let channel = grpc_channel(port, member.config(credentials, &[b"h2"]));
    let mut client = tonic::client::Grpc::new(channel);
    client.ready().await.unwrap();
    let codec = tonic_prost::ProstCodec::<(), ()>::default();
    let path = axum::http::uri::PathAndQuery::from_static(path);
    let response = client.unary(tonic::Request::new(()), path, codec).await;
    response.map_or_else(|status| status.code(), |_| Code::Ok)
}

fn grpc_channel(port: u16, config: ClientConfig) -> Channel {
    let connector = tower::service_fn(move |_: Uri| {
        let config = config.clone();
        async move { connect_to(port, config).await.map(TokioIo::new) }
    });
    Endpoint::from_static("http://member").connect_with_connector_lazy(connector)
}
