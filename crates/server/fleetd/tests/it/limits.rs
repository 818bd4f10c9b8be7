//! Limits on what one client may use, and the page that documents all limits.

use std::path::Path;

use api_types::v2::Role;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use model::limits::{self, Limit};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::test_member::{Credentials, TestMember};

/// Sends the beginning of a request. Returns the open connection.
async fn begin(
    member: &TestMember,
    user: &Credentials,
    request: &str,
) -> impl AsyncReadExt + Unpin + use<> {
    let config = member.config(Some(user), &[]);
    let mut stream = member.connect(config).await.unwrap();
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

async fn status(stream: &mut (impl AsyncReadExt + Unpin)) -> String {
    let mut bytes = [0; 12];
    stream.read_exact(&mut bytes).await.unwrap();
    String::from_utf8_lossy(&bytes[9..]).into_owned()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_user_with_many_streams_does_not_keep_others_out() {
    let member = TestMember::init().await;
    let eve = member.add_user("eve", Role::Viewer).await;
    let alice = member.add_user("alice", Role::Viewer).await;
    let follow = "GET /fleet/v2/events?follow=1 HTTP/1.1\r\nHost: fleet\r\n\r\n";
    let streams = (0..limits::CONNECTIONS.max).map(async |_| {
        let mut stream = begin(&member, &eve, follow).await;
        assert_eq!(status(&mut stream).await, "200");
        stream
    });
    // a handshake may take only some seconds, and all share one processor
    let streams: Vec<_> = stream::iter(streams).buffered(8).collect().await;
    let refused = member.send(Some(&eve), "GET /fleet/v1/units").await;
    assert_eq!(refused.status, 429, "{refused:?}");
    let message = "user eve has 512 open connections on this machine";
    assert!(refused.body.contains(message), "{refused:?}");
    assert_eq!(
        member
            .send(Some(&alice), "GET /fleet/v1/units")
            .await
            .status,
        200
    );
    drop(streams);
    while member.send(Some(&eve), "GET /fleet/v1/units").await.status == 429 {
        tokio::task::yield_now().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn half_sent_requests_delay_only_their_user() {
    let member = TestMember::init().await;
    let eve = member.add_user("eve", Role::Viewer).await;
    let alice = member.add_user("alice", Role::Viewer).await;
    let length = limits::REQUEST_BODY.max;
    let half_sent = format!(
        "POST /fleet/v2/watch HTTP/1.1\r\nHost: fleet\r\nContent-Length: {length}\r\n\r\n{{"
    );
    let requests = (0..40).map(|_| begin(&member, &eve, &half_sent));
    let mut requests = join_all(requests).await;
    assert_eq!(
        member
            .send(Some(&alice), "GET /fleet/v1/units")
            .await
            .status,
        200
    );
    let mut answers = requests.iter_mut().map(|request| Box::pin(status(request)));
    let (first, ..) = futures_util::future::select_all(&mut answers).await;
    assert_eq!(first, "429");
}

/// The rows of the table in `docs/reference/limits.md`.
fn rows() -> String {
    let row = |limit: &Limit| {
        let Limit {
            subject,
            max,
            unit,
            note,
        } = limit;
        let subject = subject.trim_start_matches("the ");
        format!("| {subject} | {} | {note} |\n", amount(*max, unit))
    };
    limits::ALL.iter().map(row).collect()
}

fn amount(number: usize, unit: &str) -> String {
    let mut multiples = [(1 << 30, "GiB"), (1 << 20, "MiB"), (1 << 10, "KiB")].into_iter();
    let multiple = multiples.find(|(size, _)| unit == "bytes" && number.is_multiple_of(*size));
    let (size, unit) = multiple.unwrap_or((1, unit));
    format!("{} {unit}", with_separators(number / size))
}

fn with_separators(number: usize) -> String {
    let digits = number.to_string();
    let mut text = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// `UPDATE=1` rewrites the table.
#[test]
fn all_limits_are_documented() {
    const HEADER: &str = "|---|---|---|\n";
    let page = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference/limits.md");
    let text = std::fs::read_to_string(&page).unwrap();
    let (introduction, _) = text.split_once(HEADER).unwrap();
    testkit::scenario::check(&page, &format!("{introduction}{HEADER}{}", rows()));
}
