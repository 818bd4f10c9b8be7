//! The gateway in front of a real store, with the requests that Patroni sends.
#![allow(clippy::unwrap_used)]

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::{Body, BodyDataStream, to_bytes};
use axum::http::Request;
use axum::response::Response;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use etcd_client::{Channel, Client, GetOptions};
use futures_util::StreamExt as _;
use futures_util::future::BoxFuture;
use gateway::{Gateway, Login, Passwords, Token, Unavailable};
use serde_json::{Value, json};
use store::Store;
use tokio::time::sleep;

const PASSWORD: &str = "0123456789abcdef0123456789abcdef";
const DB: &str = "db.store-login";
/// Its name begins with that of [`DB`].
const OTHER: &str = "db.store-login.store-login";
/// A key of the cluster's records.
const RECORD: &str = "/fleet/unit/web.service";

struct Credentials(Mutex<BTreeMap<&'static str, String>>);

impl Passwords for Credentials {
    fn accepts<'a>(&'a self, token: &'a Token) -> BoxFuture<'a, Result<bool, Unavailable>> {
        let value = self.0.lock().unwrap().get(token.login()).cloned();
        Box::pin(async move { Ok(value.is_some_and(|it| token.matches(it.as_bytes()))) })
    }
}

struct Cluster {
    gateway: Gateway,
    credentials: Arc<Credentials>,
    store: Store,
    /// The store as fleetd uses it.
    fleetd: Client,
}

impl Cluster {
    async fn new() -> Cluster {
        Cluster::with_store(Store::in_memory().await.unwrap()).await
    }

    async fn with_store(store: Store) -> Cluster {
        let values = [DB, OTHER, "db-password"].map(|name| (name, format!("{PASSWORD}\n")));
        let credentials = Arc::new(Credentials(Mutex::new(values.into())));
        let fleetd = Client::from_channel(Channel::Custom(store.service()), None);
        Cluster {
            gateway: Gateway::new(Some(store.service()), credentials.clone()),
            credentials,
            fleetd: fleetd.await.unwrap(),
            store,
        }
    }

    fn client(&self, token: &str) -> Application<'_> {
        Application {
            gateway: &self.gateway,
            token: token.to_owned(),
        }
    }

    async fn authenticate(&self, name: &str, password: &str) -> Value {
        let request = json!({"name": name, "password": password});
        self.client("").call("auth/authenticate", request).await
    }

    async fn log_in(&self, name: &str) -> Application<'_> {
        let answer = self.authenticate(name, PASSWORD).await;
        self.client(answer["token"].as_str().unwrap())
    }
}

struct Application<'a> {
    gateway: &'a Gateway,
    token: String,
}

impl Application<'_> {
    async fn send(&self, path: &str, body: Value) -> Response {
        let mut request = Request::post(format!("/v3/{path}")).header("host", "localhost:7443");
        if !self.token.is_empty() {
            request = request.header("authorization", &self.token);
        }
        let request = request.body(Body::from(body.to_string())).unwrap();
        self.gateway.answer(request).await
    }

    async fn call(&self, path: &str, body: Value) -> Value {
        read(self.send(path, body).await).await
    }

    async fn put(&self, key: &str, value: &str) -> Value {
        self.call("kv/put", put(key, value)).await
    }

    /// All keys that the login sees, as `KEY=VALUE`.
    async fn keys(&self) -> Vec<String> {
        let found = self.call("kv/range", everything()).await;
        assert!(found["header"]["revision"].is_string(), "{found}");
        let records = found["kvs"].as_array().into_iter().flatten();
        Vec::from_iter(records.map(|it| format!("{}={}", text(&it["key"]), text(&it["value"]))))
    }

    async fn grant(&self, seconds: i64) -> Value {
        self.call("lease/grant", json!({"TTL": seconds})).await
    }

    async fn watch(&self, start_revision: i64) -> BodyDataStream {
        let mut watch = everything();
        watch["filters"] = json!([]);
        watch["start_revision"] = start_revision.into();
        let response = self.send("watch", json!({"create_request": watch})).await;
        let mut lines = response.into_body().into_data_stream();
        assert_eq!(next(&mut lines).await.unwrap()["created"], true);
        lines
    }
}

async fn read(response: Response) -> Value {
    let body = to_bytes(response.into_body(), usize::MAX).await.unwrap();
    serde_json::from_slice(&body).unwrap()
}

/// The next message of a watch.
async fn next(lines: &mut BodyDataStream) -> Option<Value> {
    loop {
        let line = lines.next().await?.unwrap();
        if line != "\n" {
            return Some(serde_json::from_slice::<Value>(&line).unwrap()["result"].take());
        }
    }
}

fn encode(text: &str) -> String {
    STANDARD.encode(text)
}

fn text(value: &Value) -> String {
    String::from_utf8(STANDARD.decode(value.as_str().unwrap()).unwrap()).unwrap()
}

fn put(key: &str, value: &str) -> Value {
    json!({"key": encode(key), "value": encode(value)})
}

fn everything() -> Value {
    json!({"key": encode("\0"), "range_end": encode("\0")})
}

fn error(answer: &Value) -> &str {
    answer["error"].as_str().unwrap_or("none")
}

/// Waits until the budget of a login is restored after a large request.
async fn rest() {
    sleep(Duration::from_secs(30)).await;
}

#[tokio::test(start_paused = true)]
async fn the_leader_key_passes_on_when_its_lease_expires() {
    let cluster = Cluster::new().await;
    let db = cluster.log_in(DB).await;
    let acquire = async |name: &str, lease: &Value| {
        let mut put = put("/leader", name);
        put["lease"] = lease.clone();
        // as Patroni 4 sends it
        let absent = json!({"key": put["key"], "target": "CREATE", "create_revision": "0"});
        let create = json!({"compare": [absent], "success": [{"request_put": put}]});
        let own = json!({"key": put["key"], "target": "VALUE", "value": put["value"]});
        let txn = json!({
            "compare": [own], "success": [{"request_put": put}], "failure": [{"request_txn": create}]
        });
        let answer = db.call("kv/txn", txn).await;
        assert!(answer["header"]["revision"].is_string(), "{answer}");
        answer["succeeded"] == true || answer["responses"][0]["response_txn"]["succeeded"] == true
    };
    let (first, second) = (db.grant(20).await, db.grant(60).await);
    let renew = async || db.call("lease/keepalive", json!({"ID": first["ID"]})).await;
    assert!(acquire("n1", &first["ID"]).await);
    sleep(Duration::from_secs(15)).await;
    assert_eq!(renew().await["result"]["TTL"], "20");
    sleep(Duration::from_secs(15)).await;
    assert!(!acquire("n2", &second["ID"]).await);
    assert!(acquire("n1", &first["ID"]).await);

    let mut watch = db.watch(0).await;
    let expiry = next(&mut watch).await.unwrap();
    assert_eq!(expiry["events"][0]["type"], "DELETE");
    assert_eq!(text(&expiry["events"][0]["kv"]["key"]), "/leader");
    assert_eq!(renew().await["result"]["TTL"], Value::Null);
    assert!(acquire("n2", &second["ID"]).await);
    assert_eq!(db.keys().await, ["/leader=n2"]);
}

#[tokio::test(start_paused = true)]
async fn a_former_leader_does_not_depose_its_successor() {
    let cluster = Cluster::new().await;
    let db = cluster.log_in(DB).await;
    // as Patroni 3.0.2 sends it when it has got a new lease
    let take = async |key: &str, name: &str| {
        let mut put = put(key, name);
        put["lease"] = db.grant(60).await["ID"].take();
        error(&db.call("kv/put", put).await).to_owned()
    };
    assert_eq!(take("/pg/leader", "n2").await, "none");
    assert!(take("/pg/leader", "n1").await.contains("another leader"));
    assert_eq!(take("/pg/leader", "n2").await, "none");
    for position in ["1", "2"] {
        assert_eq!(take("/pg/members/n1", position).await, "none");
        assert_eq!(error(&db.put("/pg/optime/leader", position).await), "none");
    }
    assert_eq!(
        db.keys().await,
        ["/pg/leader=n2", "/pg/members/n1=2", "/pg/optime/leader=2"]
    );
}

#[tokio::test(start_paused = true)]
async fn a_login_reaches_only_its_own_keys() {
    let cluster = Cluster::new().await;
    let mut fleetd = cluster.fleetd.clone();
    let (db, other) = (cluster.log_in(DB).await, cluster.log_in(OTHER).await);
    let mut watch = db.watch(1).await;
    fleetd.put(RECORD, "unit", None).await.unwrap();
    fleetd.put("\0fleet/ca", "key", None).await.unwrap();
    other.put(RECORD, "other").await;
    db.grant(60).await;
    assert!(db.keys().await.is_empty());
    let exists = json!({"key": encode(RECORD), "result": "GREATER", "version": 0});
    let compared = db.call("kv/txn", json!({"compare": [exists]})).await;
    assert_eq!(
        (error(&compared), &compared["succeeded"]),
        ("none", &Value::Null)
    );

    db.put("\0fleet/ca", "own").await;
    db.put(RECORD, "own").await;
    let first = next(&mut watch).await.unwrap();
    assert_eq!(text(&first["events"][0]["kv"]["value"]), "own");
    let nested = json!({"request_txn": {"success": [{"request_delete_range": everything()}]}});
    let deleted = db.call("kv/txn", json!({"success": [nested]})).await;
    let deleted = &deleted["responses"][0]["response_txn"]["responses"][0];
    assert_eq!(deleted["response_delete_range"]["deleted"], "2");

    assert_eq!(other.keys().await, [format!("{RECORD}=other")]);
    for (key, value) in [(RECORD, "unit"), ("\0fleet/ca", "key")] {
        let found = fleetd.get(key, None).await.unwrap();
        assert_eq!(found.kvs()[0].value_str().unwrap(), value);
    }
    let public = Client::from_channel(Channel::Custom(cluster.store.public_service()), None);
    let all = GetOptions::new().with_all_keys();
    let visible = public.await.unwrap().get("", Some(all)).await.unwrap();
    assert_eq!(visible.count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_login_cannot_use_renew_or_revoke_the_leases_of_others() {
    let cluster = Cluster::new().await;
    let mut fleetd = cluster.fleetd.clone();
    let (db, other) = (cluster.log_in(DB).await, cluster.log_in(OTHER).await);
    let of_machine = fleetd.lease_grant(60, None).await.unwrap().id();
    let of_other = other.grant(60).await["ID"].as_str().unwrap().parse();
    sleep(Duration::from_secs(30)).await;
    for lease in [of_machine, of_other.unwrap()] {
        // an application's key of this name is not the proof of ownership
        db.put(&format!("../lease/{lease}"), "").await;
        let put = json!({"key": encode("a"), "lease": lease});
        let nested = json!({"failure": [{"request_txn": {"success": [{"request_put": put}]}}]});
        for (path, request) in [("kv/put", put), ("kv/txn", nested)] {
            let answer = db.call(path, request).await;
            assert_eq!(error(&answer), "etcdserver: requested lease not found");
        }
        let renewed = db.call("lease/keepalive", json!({"ID": lease})).await;
        assert_eq!(renewed["result"]["ID"], lease.to_string());
        assert_eq!(renewed["result"]["TTL"], Value::Null);
        for path in ["lease/revoke", "kv/lease/revoke", "lease/timetolive"] {
            assert_eq!(db.call(path, json!({"ID": lease})).await["code"], 12);
        }
        let left = fleetd.lease_time_to_live(lease, None).await.unwrap().ttl();
        assert!((25..=31).contains(&left), "{left}");
    }
}

#[tokio::test(start_paused = true)]
async fn keys_and_leases_share_a_quota() {
    let cluster = Cluster::new().await;
    let db = cluster.log_in(DB).await;
    let full = "the keys of a login may take 1048576 bytes: delete some";
    let large = "x".repeat(149_000);
    for number in 0..7 {
        assert_eq!(error(&db.put(&number.to_string(), &large).await), "none");
        rest().await;
    }
    assert_eq!(error(&db.put("7", &large).await), full);
    let txn = json!({"failure": [{"request_put": put("7", &large)}]});
    assert_eq!(error(&db.call("kv/txn", txn).await), full);
    rest().await;
    let mut leases = 0;
    while error(&db.grant(3600).await) != full {
        leases += 1;
        assert!(leases < 20);
    }
    assert!(leases > 0);

    assert_eq!(error(&db.put("0", &large).await), "none");
    assert_eq!(
        error(&cluster.log_in(OTHER).await.put("7", &large).await),
        "none"
    );
    db.call("kv/deleterange", json!({"key": encode("0")})).await;
    assert_eq!(error(&db.put("7", &large).await), "none");
}

#[tokio::test(start_paused = true)]
async fn a_login_that_sends_too_much_delays_only_itself() {
    let cluster = Cluster::new().await;
    let (db, other) = (cluster.log_in(DB).await, cluster.log_in(OTHER).await);
    for (value, admitted) in [("x".to_owned(), 90..=110), ("x".repeat(150_000), 3..=3)] {
        let mut writes = 0;
        while error(&db.put("a", &value).await) != "etcdserver: too many requests" {
            writes += 1;
            assert!(writes <= *admitted.end());
        }
        assert!(admitted.contains(&writes), "{writes}");
        assert_eq!(error(&other.put("a", "x").await), "none");
        rest().await;
    }
}

#[tokio::test(start_paused = true)]
async fn watches_and_connections_are_limited() {
    let cluster = Cluster::new().await;
    let db = cluster.log_in(DB).await;
    let mut watches = Vec::new();
    for _ in 0..8 {
        watches.push(db.watch(0).await);
    }
    let request = json!({"create_request": everything()});
    let refused = db.send("watch", request).await;
    let login = refused.extensions().get::<Arc<Login>>().unwrap().clone();
    assert!(error(&read(refused).await).starts_with("a login may have 8 watches"));
    watches.pop();
    drop(db.watch(0).await);

    let connections = Vec::from_iter(std::iter::from_fn(|| login.keep_connection()));
    assert_eq!(connections.len(), 64);
}

#[tokio::test(start_paused = true)]
async fn a_watch_ends_when_its_client_does_not_read_or_has_missed_events() {
    let cluster = Cluster::new().await;
    let db = cluster.log_in(DB).await;
    let mut unread = db.watch(0).await;
    for _ in 0..25 {
        assert_eq!(error(&db.put("a", &"x".repeat(150_000)).await), "none");
        sleep(Duration::from_secs(5)).await;
    }
    let mut messages = 0;
    while next(&mut unread).await.is_some() {
        messages += 1;
    }
    assert_eq!(messages, 20);

    cluster.fleetd.clone().compact(10, None).await.unwrap();
    let mut late = db.watch(2).await;
    assert_eq!(next(&mut late).await.unwrap()["compact_revision"], "10");
    assert_eq!(next(&mut late).await, None);
}

#[tokio::test(start_paused = true)]
async fn only_the_password_of_a_login_gives_access() {
    let cluster = Cluster::new().await;
    let failed = "etcdserver: authentication failed, invalid user ID or password";
    let wrong = PASSWORD.to_uppercase();
    for (name, password) in [
        (DB, &*wrong),
        ("db-password", PASSWORD),
        ("x.store-login", PASSWORD),
    ] {
        assert_eq!(error(&cluster.authenticate(name, password).await), failed);
    }
    let short = cluster.authenticate(DB, "secret").await;
    assert!(error(&short).contains("at least 32 characters"));

    let db = cluster.log_in(DB).await;
    let invalid = "etcdserver: invalid auth token";
    let renamed = db.token.replace(DB, "x.store-login");
    for (token, expected) in [
        ("", "etcdserver: user name is empty"),
        (DB, invalid),
        (&renamed, invalid),
    ] {
        let response = cluster.client(token).send("kv/range", everything()).await;
        assert!(response.extensions().get::<Arc<Login>>().is_none());
        assert_eq!(error(&read(response).await), expected);
    }

    let mut watch = db.watch(0).await;
    cluster.credentials.0.lock().unwrap().insert(DB, wrong);
    assert_eq!(next(&mut watch).await, None);
    assert_eq!(error(&db.put("a", "b").await), invalid);
}

#[tokio::test(start_paused = true)]
async fn other_requests_and_options_are_refused() {
    let cluster = Cluster::new().await;
    let db = cluster.log_in(DB).await;
    let key = encode("a");
    let cases = [
        ("kv/compaction", json!({"revision": 1}), "does not serve"),
        ("maintenance/snapshot", json!({}), "does not serve"),
        (
            "kv/range",
            json!({"key": key, "revision": 1}),
            "unknown field `revision`",
        ),
        ("kv/range", json!({}), "key is not provided"),
        ("kv/put", json!({"key": "?"}), "invalid request"),
        (
            "kv/put",
            json!({"key": key, "lease": 1.5}),
            "expected an integer",
        ),
        (
            "kv/put",
            put("a", &"x".repeat(200_000)),
            "more than 262144 bytes",
        ),
        (
            "kv/txn",
            json!({"success": [{"request_range": {}}]}),
            "unknown variant",
        ),
        (
            "lease/grant",
            json!({"TTL": 5, "ID": 7}),
            "unknown field `ID`",
        ),
        (
            "lease/grant",
            json!({"TTL": 3601}),
            "from 1 to 3600 seconds",
        ),
        (
            "watch",
            json!({"create_request": {"key": key, "filters": ["NOPUT"]}}),
            "invalid request",
        ),
    ];
    for (path, request, expected) in cases {
        let answer = db.call(path, request).await;
        assert!(error(&answer).contains(expected), "{path}: {answer}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_client_learns_the_version_and_its_servers_unless_the_store_is_external() {
    let cluster = Cluster::new().await;
    let version = || Request::get("/version").body(Body::empty()).unwrap();
    let answer = read(cluster.gateway.answer(version()).await).await;
    assert_eq!(answer["etcdcluster"], "3.4.0");
    let stranger = cluster.client("");
    let members = stranger.call("cluster/member/list", json!({})).await;
    assert_eq!(
        members["members"],
        json!([{"clientURLs": ["https://localhost:7443"]}])
    );

    let by_name = Request::post("https://member.fleet.internal:7000/v3/cluster/member/list");
    let members = read(
        cluster
            .gateway
            .answer(by_name.body(Body::empty()).unwrap())
            .await,
    )
    .await;
    let url = members["members"][0]["clientURLs"][0].as_str().unwrap();
    assert!(url.ends_with(".member.fleet.internal:7000"), "{url}");

    let external = Gateway::new(None, cluster.credentials.clone());
    let answer = read(external.answer(version()).await).await;
    assert!(error(&answer).contains("external etcd"));
}

#[tokio::test]
async fn a_restore_does_not_bring_back_an_earlier_leader() {
    let directory = tempfile::tempdir().unwrap();
    let (backup, dir) = (
        directory.path().join("backup"),
        directory.path().join("store"),
    );
    let mut cluster = Cluster::new().await;
    cluster.fleetd.put(RECORD, "unit", None).await.unwrap();
    cluster.log_in(DB).await.put("/leader", "n1").await;
    cluster.store.backup(&backup).await.unwrap();

    store::restore(&backup, &dir).await.unwrap();
    let records = store::copy_records(&dir).await.unwrap().unwrap();
    let mut restored = Cluster::with_store(Store::on(&records).await.unwrap()).await;
    assert_eq!(restored.fleetd.get(RECORD, None).await.unwrap().count(), 1);
    assert!(restored.log_in(DB).await.keys().await.is_empty());
}
