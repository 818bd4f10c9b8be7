//! What the certificate of a user allows, and when it ends.

use std::time::Duration;

use api_types::v2::{RenewalRequest, Role, User, UserResponse};
use identity::{Fingerprint, KeyPair};
use tokio::time::timeout;
use tonic::Code;

use super::{ETCD_STATUS, TIMEOUT, UNITS, call, grpc_channel};
use crate::test_member::{Credentials, TestMember, decode};

#[tokio::test]
async fn roles_limit_users() {
    let member = TestMember::init().await;
    let viewer = member.add_user("victor", Role::Viewer).await;
    let operator = member.add_user("olga", Role::Operator).await;
    let admin = member.add_user("alice", Role::Admin).await;
    let delete_unit = "DELETE /fleet/v1/units/a.service";
    let users = "GET /fleet/v2/cluster/users";
    for (user, line, status) in [
        (&viewer, UNITS, 200),
        (&viewer, "GET /fleet/v2/cluster", 200),
        (&viewer, delete_unit, 403),
        (&viewer, users, 403),
        (&operator, delete_unit, 404),
        (&operator, users, 403),
        (&operator, "DELETE /fleet/v2/cluster/members/m1", 403),
        (&operator, "GET /fleet/v2/cluster/backup", 403),
        (&admin, delete_unit, 404),
        (&admin, users, 200),
    ] {
        let response = member.send(Some(user), line).await;
        assert_eq!(response.status, status, "{line}: {response:?}");
    }
    assert_eq!(
        call(&member, Some(&operator), ETCD_STATUS).await,
        Code::PermissionDenied
    );
    assert_eq!(call(&member, Some(&admin), ETCD_STATUS).await, Code::Ok);
}

#[tokio::test]
async fn a_limited_user_reaches_only_the_namespace() {
    let member = TestMember::init().await;
    let user = member
        .add_limited_user("ci", Role::Operator, &["staging"])
        .await;
    for (line, status) in [
        (UNITS, 200),
        ("DELETE /fleet/v1/units/staging--web.service", 404),
        ("DELETE /fleet/v1/units/web.service", 403),
        ("DELETE /v1-alpha/units/staging-2--web.service", 403),
        ("DELETE /fleet/v2/sets/shop", 403),
        ("PUT /fleet/v2/credentials/key", 403),
        ("PUT /fleet/v2/credentials/staging--key?set=shop", 403),
        ("PUT /fleet/v2/machines/m1/cordon", 403),
        ("GET /metrics", 403),
    ] {
        let response = member.send(Some(&user), line).await;
        assert_eq!(response.status, status, "{line}: {response:?}");
    }
    // by these fields, 1.3.0 admits a certificate or a browser
    let list: serde_json::Value =
        decode(&member.local("GET /fleet/v2/cluster/access-list", &()).await);
    assert_eq!(list["users"]["ci"]["fingerprint"], "");
    assert_eq!(list["users"]["ci"]["expires"], 0);
}

#[tokio::test]
async fn a_renewal_keeps_the_rights_and_the_certificate_in_use() {
    let member = TestMember::init().await;
    let first = member
        .add_limited_user("ci", Role::Operator, &["staging"])
        .await;
    let line = "POST /fleet/v2/cluster/users/ci/renewal";
    let request =
        |key_pair: &KeyPair, valid_seconds, in_use: Option<&Credentials>| RenewalRequest {
            certificate_request: key_pair.certificate_request.clone(),
            valid_seconds,
            certificate_in_use: in_use.map(|it| it.certificate.clone()),
        };
    let renew = async |in_use: Option<&Credentials>| {
        let key_pair = KeyPair::generate().unwrap();
        let response = member
            .local(line, &request(&key_pair, Some(3600), in_use))
            .await;
        let certificate = decode::<UserResponse>(&response).certificate;
        let fingerprint = Fingerprint::of_pem(&certificate).unwrap().to_string();
        member
            .wait_for_access(|list| list.users["ci"].has_certificate(&fingerprint))
            .await;
        let key = key_pair.key;
        Credentials { certificate, key }
    };
    let status = async |user: &Credentials| member.send(Some(user), UNITS).await.status;

    // the answer to the first renewal does not arrive
    let lost = renew(Some(&first)).await;
    let second = renew(Some(&first)).await;
    assert_eq!(
        [
            status(&first).await,
            status(&lost).await,
            status(&second).await
        ],
        [200, 401, 200]
    );
    // a revoked certificate does not return by being named
    let third = renew(Some(&lost)).await;
    assert_eq!([status(&first).await, status(&lost).await], [401, 401]);
    assert_eq!([status(&second).await, status(&third).await], [200, 200]);

    let users: Vec<User> = decode(&member.local("GET /fleet/v2/cluster/users", &()).await);
    assert_eq!(users[0].role, Role::Operator);
    assert_eq!(users[0].namespaces, ["staging".parse().unwrap()]);
    let without_end = request(&KeyPair::generate().unwrap(), None, None);
    assert_eq!(member.local(line, &without_end).await.status, 400);
    assert_eq!(member.send(Some(&third), line).await.status, 403);

    member.local("DELETE /fleet/v2/cluster/users/ci", &()).await;
    member.wait_for_access(|list| list.users.is_empty()).await;
    assert_eq!([status(&second).await, status(&third).await], [401, 401]);
    assert_eq!(member.local(line, &without_end).await.status, 404);
}

#[tokio::test]
async fn the_certificate_before_a_renewal_ends_with_its_user() {
    let member = TestMember::init().await;
    let endless = member.add_user("ann", Role::Viewer).await;
    let request = RenewalRequest {
        certificate_request: KeyPair::generate().unwrap().certificate_request,
        valid_seconds: Some(1),
        certificate_in_use: None,
    };
    let renewal = member.local("POST /fleet/v2/cluster/users/ann/renewal", &request);
    assert_eq!(renewal.await.status, 200);
    let refused = async {
        while member.send(Some(&endless), UNITS).await.status != 401 {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    timeout(TIMEOUT, refused).await.unwrap();
}

#[tokio::test]
async fn new_certificate_of_a_user_replaces_the_old_one() {
    let member = TestMember::init().await;
    let old = member.add_user("alice", Role::Admin).await;
    let new = member.add_user("alice", Role::Viewer).await;
    let viewer = |list: &records::AccessList| list.users["alice"].role == Role::Viewer;
    member.wait_for_access(viewer).await;
    assert_eq!(member.send(Some(&old), UNITS).await.status, 401);
    assert_eq!(member.send(Some(&new), UNITS).await.status, 200);
    let response = member.local("GET /fleet/v2/cluster/users", &()).await;
    let name = "alice".to_owned();
    let role = Role::Viewer;
    assert_eq!(
        decode::<Vec<User>>(&response),
        [User {
            namespaces: Vec::new(),
            name,
            role,
            expires: None,
            needs_certificate: false
        }]
    );
}

/// Streams end, too, when their certificate is revoked.
#[tokio::test]
async fn watch_of_a_removed_user_ends() {
    let member = TestMember::init().await;
    let admin = member.add_user("alice", Role::Admin).await;
    let config = member.config(Some(&admin), &[b"h2"]);
    let mut client = tonic::client::Grpc::new(grpc_channel(member.port, config));
    client.ready().await.unwrap();
    let codec = tonic_prost::ProstCodec::<(), ()>::default();
    let path = axum::http::uri::PathAndQuery::from_static("/etcdserverpb.Watch/Watch");
    let request = tonic::Request::new(futures_util::stream::pending());
    let stream = client.streaming(request, path, codec).await;
    let mut stream = stream.unwrap().into_inner();
    let removal = member.local("DELETE /fleet/v2/cluster/users/alice", &());
    assert_eq!(removal.await.status, 204);
    let end = timeout(TIMEOUT, stream.message()).await.unwrap();
    assert!(end.is_err(), "{end:?}");
}
