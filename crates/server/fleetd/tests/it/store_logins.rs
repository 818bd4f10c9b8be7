//! Credentials as logins of the store, at the cluster's port.

use serde_json::{Value, json};

use crate::http::{self, Response};
use crate::test_member::{TestMember, decode};

const LOGIN: &str = "db.store-login";
const FIRST: &str = "0123456789abcdef0123456789abcdef";
const SECOND: &str = "fedcba9876543210fedcba9876543210";

async fn credential(member: &TestMember, method: &str, value: &str) -> Response {
    let line = format!("{method} /fleet/v2/credentials/{LOGIN}");
    http::send(&member.machine.socket(), &line, &[], value.as_bytes()).await
}

/// Sends a request without a certificate.
async fn send(member: &TestMember, line: &str, headers: &[&str], body: Value) -> Response {
    let stream = member.connect(member.config(None, &[])).await.unwrap();
    http::send_on(stream, line, headers, body.to_string().as_bytes()).await
}

async fn authenticate(member: &TestMember, password: &str) -> Response {
    let login = json!({"name": LOGIN, "password": password});
    send(member, "POST /v3/auth/authenticate", &[], login).await
}

async fn call(member: &TestMember, password: &str, line: &str) -> Response {
    let answer: Value = decode(&authenticate(member, password).await);
    let header = format!("Authorization: {}", answer["token"].as_str().unwrap());
    send(member, line, &[&header], json!({"key": "YQ=="})).await
}

#[tokio::test]
async fn a_login_has_its_keys_until_its_credential_is_deleted() {
    let member = TestMember::init().await;
    let count = async |password| {
        let found = call(&member, password, "POST /v3/kv/range").await;
        decode::<Value>(&found)["count"].take()
    };
    let short = credential(&member, "PUT", "secret").await;
    assert_eq!(short.status, 200);
    assert_eq!(authenticate(&member, "secret").await.status, 400);
    assert!(short.body.contains("at least 32 characters"), "{short:?}");
    assert_eq!(authenticate(&member, FIRST).await.status, 400);

    assert_eq!(credential(&member, "PUT", FIRST).await.status, 200);
    assert_eq!(call(&member, FIRST, "POST /v3/kv/put").await.status, 200);
    let units = call(&member, FIRST, "GET /fleet/v1/units").await;
    assert_eq!(units.status, 401);

    assert_eq!(credential(&member, "PUT", SECOND).await.status, 200);
    assert_eq!(count(SECOND).await, "1");

    assert_eq!(credential(&member, "DELETE", "").await.status, 204);
    assert_eq!(credential(&member, "PUT", SECOND).await.status, 200);
    assert_eq!(count(SECOND).await, Value::Null);
}

#[tokio::test]
async fn a_replaced_password_that_no_unit_has_is_refused() {
    let member = TestMember::init().await;
    for password in [FIRST, SECOND] {
        assert_eq!(credential(&member, "PUT", password).await.status, 200);
    }
    assert_eq!(authenticate(&member, FIRST).await.status, 400);
    assert_eq!(authenticate(&member, SECOND).await.status, 200);
}
