//! Clients that begin something and do not go on, and a registry that does not response.

use std::io::Write;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout};

use crate::api::TestApi;
use crate::test_cluster::{TTL, TestCluster};

/// Sends `text` and reads until the server closes the connection. Returns the response and the
/// time.
async fn until_closed(api: &TestApi, text: &str) -> (String, Duration) {
    let mut stream = UnixStream::connect(&api.socket).await.unwrap();
    stream.write_all(text.as_bytes()).await.unwrap();
    let started = Instant::now();
    let mut response = String::new();
    let closed = timeout(
        Duration::from_secs(600),
        stream.read_to_string(&mut response),
    );
    closed.await.expect("the connection stays open").unwrap();
    (response, started.elapsed())
}

#[tokio::test(start_paused = true)]
async fn incomplete_requests_time_out() {
    let api = TestApi::new().await;
    let put = "PUT /fleet/v1/units/a.service HTTP/1.1\r\nHost: fleet\r\n";
    let body = "Content-Type: application/json\r\nContent-Length: 100\r\n\r\n{";
    for (text, status) in [
        ("", ""),
        ("GET /fleet/v1/units HT", ""),
        (put, ""),
        (&format!("{put}{body}"), "408"),
        ("GET /livez HTTP/1.1\r\nHost: fleet\r\n\r\n", "200"),
    ] {
        let (response, elapsed) = until_closed(&api, text).await;
        assert_eq!(
            response.split(' ').nth(1).unwrap_or(""),
            status,
            "{response}"
        );
        let range = Duration::from_secs(29)..Duration::from_secs(61);
        assert!(range.contains(&elapsed), "{text:?}: {elapsed:?}");
    }
}

#[tokio::test]
async fn a_connection_survives_a_refusal_that_precedes_the_body() {
    let api = TestApi::new().await;
    // refused by its handler, and before any handler
    for path in ["/fleet/v2/cluster/users/%20", "/nothing"] {
        let mut stream = UnixStream::connect(&api.socket).await.unwrap();
        let head = format!("PUT {path} HTTP/1.1\r\nHost: fleet\r\nContent-Length: 2\r\n\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        let mut status = [0; 10];
        stream.read_exact(&mut status).await.unwrap();
        assert_eq!(&status, b"HTTP/1.1 4");
        let rest = "{}GET /livez HTTP/1.1\r\nHost: fleet\r\nConnection: close\r\n\r\n";
        stream.write_all(rest.as_bytes()).await.unwrap();
        let mut responses = String::new();
        stream.read_to_string(&mut responses).await.unwrap();
        assert!(responses.contains("HTTP/1.1 200"), "{responses}");
    }
}

#[tokio::test(start_paused = true)]
async fn idle_watch_stays_open_with_heartbeats() {
    let api = TestApi::new().await;
    let mut stream = UnixStream::connect(&api.socket).await.unwrap();
    let body = r#"{"units":["a.service"]}"#;
    let head = format!(
        "POST /fleet/v2/watch HTTP/1.1\r\nHost: fleet\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all((head + body).as_bytes()).await.unwrap();
    let started = Instant::now();
    let mut bytes = [0; 4096];
    while started.elapsed() < Duration::from_secs(600) {
        let read = timeout(Duration::from_secs(20), stream.read(&mut bytes)).await;
        assert_ne!(
            read.expect("no heartbeat").unwrap(),
            0,
            "the stream has ended"
        );
    }
}

/// A log in memory.
#[derive(Clone, Default)]
struct Log(Arc<Mutex<Vec<u8>>>);

impl Write for Log {
    fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
        Write::write(&mut *self.0.lock().unwrap(), bytes)
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}

/// Alerts of fleet 1.0 look for this line.
#[tokio::test(start_paused = true)]
async fn loss_of_etcd_is_logged_once_with_the_text_of_fleet_1_0() {
    let log = Log::default();
    let writer = log.clone();
    let subscriber = tracing_subscriber::fmt().with_writer(move || writer.clone());
    let _guard = tracing::subscriber::set_default(subscriber.finish());
    let lost = "Server monitor triggered: Monitor timed out before successful heartbeat";
    let count = || {
        let text = String::from_utf8(log.0.lock().unwrap().clone()).unwrap();
        text.matches(lost).count()
    };
    let mut cluster = TestCluster::new().await;
    let _a = cluster.add_machine("aaa").await;
    sleep(TTL * 3).await;
    assert_eq!(count(), 0);
    cluster.store.close().await.unwrap();
    sleep(TTL).await;
    assert_eq!(count(), 1);
    sleep(TTL * 20).await;
    assert_eq!(count(), 1);
}
