//! What counts after the cluster has replaced its CA, and after a certificate has expired.

use std::time::Duration;

use api_types::v2::{
    ClusterStatus, ReplaceCaRequest, ReplaceCaResponse, Role, TokenRequest, User, UserRequest,
    UserResponse,
};
use fleetd::daemon::Shutdown;
use identity::tls::AuthorityReplaced;
use identity::{CredentialCipher, JoinToken, KeyPair, Lineage, credential_label};
use model::ca_replacement::Phase;
use records::{AccessList, Renewal};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use crate::http;
use crate::test_member::{Credentials, TestMember, decode, join_request};

/// A time that no working request takes.
const TIMEOUT: Duration = Duration::from_secs(120);

const REPLACE: &str = "POST /fleet/v2/cluster/ca";

async fn begin(member: &TestMember) -> ReplaceCaResponse {
    decode(&member.local(REPLACE, &ReplaceCaRequest::default()).await)
}

async fn wait_until_finished(member: &TestMember, generation: u32) {
    let has_finished = |list: &AccessList| {
        let replacement = list.ca_replacement.as_ref();
        replacement.is_some_and(|it| (it.generation, it.phase) == (generation, Phase::Finished))
    };
    let finished = timeout(TIMEOUT, member.wait_for_access(has_finished));
    finished.await.unwrap();
}

#[tokio::test]
async fn nothing_that_has_leaked_is_of_use_afterwards() {
    let mut member = TestMember::init().await;
    let (user, token) = (
        member.add_user("alice", Role::Admin).await,
        member.token().await,
    );
    let machine = member.add_machine("m2").await;
    let set = member.local("PUT /fleet/v2/credentials/password", &"secret");
    assert_eq!(set.await.status, 200);
    let records = member.records().await;
    let old = records.authority().await.unwrap().unwrap();

    // m2 is off
    assert_eq!(begin(&member).await.generation, 1);
    wait_until_finished(&member, 1).await;

    let refused = member.connect(member.config(Some(&user), &[])).await;
    assert!(AuthorityReplaced::has_caused(&refused.unwrap_err()));
    let new = records.authority().await.unwrap().unwrap();
    member.ca.clone_from(&new.certificate);
    for leaked in [&user, &machine] {
        // TLS 1.3 refuses a client after the client's part of the handshake
        let mut stream = member
            .connect(member.config(Some(leaked), &[]))
            .await
            .unwrap();
        assert!(
            stream
                .read_u8()
                .await
                .unwrap_err()
                .to_string()
                .contains("UnknownCA")
        );
    }
    let (key_pair, new_token) = (KeyPair::generate().unwrap(), member.token().await);
    let old_secret = JoinToken {
        secret: token.secret,
        ..new_token.clone()
    };
    let (_, request) = join_request("m2", &old_secret, &key_pair).await;
    assert_eq!(member.join(&old_secret, &request).await.status, 403);

    let version = records
        .credential("password")
        .await
        .unwrap()
        .unwrap()
        .version;
    let value = records.credential_value("password", &version).await;
    let (value, label) = (
        value.unwrap().unwrap(),
        credential_label("password", &version),
    );
    let decrypt = |key| CredentialCipher::new(key, &[])?.decrypt(&label, &value);
    assert!(decrypt(&old.key).is_err());
    assert_eq!(decrypt(&new.key).unwrap(), b"\"secret\"");

    // a new token returns the machine that was off, but takes no other member's place
    for (id, status) in [("m1", 409), ("m2", 200)] {
        let (_, request) = join_request(id, &new_token, &key_pair).await;
        assert_eq!(member.join(&new_token, &request).await.status, status);
    }
}

#[tokio::test]
async fn a_replacement_waits_for_a_registered_machine_and_outlasts_a_restart() {
    let mut member = TestMember::init().await;
    let mut m2 = member.add_daemon("m2").await;
    m2.stop(Shutdown::KeepUnits).await;
    begin(&member).await;
    let is_prepared =
        |list: &AccessList| matches!(list.members["m1"].renewal, Some(Renewal::Prepared { .. }));
    member.wait_for_access(is_prepared).await;
    let status: ClusterStatus = decode(&member.local("GET /fleet/v2/cluster", &()).await);
    let progress = status.describe_ca_replacement(str::to_owned).unwrap();
    assert!(progress.contains("new keys. Waiting for m2."), "{progress}");
    assert_eq!(begin(&member).await.generation, 1);
    let request = TokenRequest {
        valid_seconds: 60,
        token: None,
    };
    let refused = member.local("POST /fleet/v2/cluster/tokens", &request);
    assert_eq!(refused.await.status, 409);

    member.machine.stop(Shutdown::KeepUnits).await;
    member.machine.start(&member.store).await;
    member.restart_member(&mut m2).await;
    wait_until_finished(&member, 1).await;
    begin(&member).await;
    wait_until_finished(&member, 2).await;
    let ca = member.records().await.authority().await.unwrap().unwrap();
    assert_eq!(
        Lineage::of_authority(&ca.certificate).unwrap().generation,
        2
    );
    for machine in [&member.machine, &m2] {
        let identity = machine.member.as_ref().unwrap().identity.get();
        assert_eq!(identity.ca, ca.certificate);
    }
}

#[tokio::test]
async fn an_expired_certificate_loses_its_connections_and_learns_why() {
    let member = TestMember::init().await;
    let key_pair = KeyPair::generate().unwrap();
    let request = |seconds| UserRequest {
        namespaces: Vec::new(),
        role: Role::Viewer,
        certificate_request: key_pair.certificate_request.clone(),
        valid_seconds: Some(seconds),
    };
    let line = "PUT /fleet/v2/cluster/users/alice";
    for invalid in [0, u64::MAX] {
        assert_eq!(member.local(line, &request(invalid)).await.status, 400);
    }
    // on a busy machine, a short validity may end before the first request
    for seconds in [2, 10, 60] {
        let added: UserResponse = decode(&member.local(line, &request(seconds)).await);
        let is_listed = |list: &AccessList| {
            let user = list.users.get("alice");
            user.is_some_and(|user| user.expires.map(|it| it * 1000) == added.expires)
        };
        member.wait_for_access(is_listed).await;
        let alice = Credentials {
            certificate: added.certificate,
            key: key_pair.key.clone(),
        };
        let config = || member.config(Some(&alice), &[]);
        let mut open = member.connect(config()).await.unwrap();
        let watch = b"GET /fleet/v2/events?follow=1 HTTP/1.1\r\nHost: fleet\r\n\r\n";
        let mut head = [0; 12];
        let answered =
            open.write_all(watch).await.is_ok() && open.read_exact(&mut head).await.is_ok();
        if !answered || &head != b"HTTP/1.1 200" {
            continue;
        }
        let closed = timeout(TIMEOUT, open.read_to_end(&mut Vec::new())).await;
        assert!(closed.is_ok(), "the connection is still open");

        let stream = member.connect(config()).await.unwrap();
        let response = http::send_on(stream, "GET /fleet/v1/units", &[], b"").await;
        assert_eq!(response.status, 401);
        assert!(
            response.body.contains("certificate expired"),
            "{response:?}"
        );
        let users: Vec<User> = decode(&member.local("GET /fleet/v2/cluster/users", &()).await);
        assert!(users[0].needs_certificate && users[0].expires == added.expires);
        return;
    }
    panic!("the certificate was never accepted");
}
