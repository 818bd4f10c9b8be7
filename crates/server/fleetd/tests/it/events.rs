//! `GET /fleet/v2/events`: the events that a cluster of daemons records.

use std::time::Duration;

use api_types::v2::Event;
use fleetd::daemon::Shutdown;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::net::UnixStream;
use unitfile::UnitName;

use crate::http;
use crate::test_cluster::{TTL, TestCluster, TestMachine};

/// The events that match a query, as `KIND UNIT FROM-MACHINE MACHINE` without empty parts.
async fn events(machine: &TestMachine, query: &str) -> Vec<String> {
    let response = machine.get(&format!("/fleet/v2/events{query}")).await;
    assert_eq!(response.status, 200, "{response:?}");
    let content_type = ("Content-Type".to_owned(), "application/x-ndjson".to_owned());
    assert!(response.headers.contains(&content_type), "{response:?}");
    response
        .body
        .lines()
        .map(|line| summary(&parse(line)))
        .collect()
}

fn parse(line: &str) -> Event {
    serde_json::from_str(line).unwrap()
}

fn summary(event: &Event) -> String {
    let parts = [
        &event.kind.to_string(),
        &event.unit,
        &event.from_machine_id,
        &event.machine_id,
    ];
    let present = parts.into_iter().filter(|part| !part.is_empty());
    present.cloned().collect::<Vec<_>>().join(" ")
}

async fn destroy(machine: &TestMachine, unit: &str) {
    let line = format!("DELETE /fleet/v1/units/{unit}");
    let response = http::send(&machine.socket(), &line, &[], b"").await;
    assert_eq!(response.status, 204);
}

/// Waits until the last event that matches a query is this one.
async fn wait_for_event(machine: &TestMachine, query: &str, last: &str) {
    while events(machine, query).await.last().map(String::as_str) != Some(last) {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn events_show_the_life_of_a_unit() {
    let mut cluster = TestCluster::new().await;
    let a = cluster.add_machine("aaa").await;
    a.launch("web.service", "").await;
    cluster.wait_until_active("web.service", &a.id).await;
    let all_events = events(&a, "").await;
    assert_eq!(
        all_events,
        [
            "leader-elected aaa",
            "machine-joined aaa",
            "scheduled web.service aaa",
            "started web.service aaa"
        ]
    );
    destroy(&a, "web.service").await;
    wait_for_event(&a, "?unit=web.service", "stopped web.service aaa").await;
    let life = [
        "scheduled web.service aaa",
        "started web.service aaa",
        "unscheduled web.service aaa",
        "stopped web.service aaa",
    ];
    assert_eq!(events(&a, "?unit=web.service").await, life);
    assert_eq!(events(&a, "?unit=w*.service&lines=1").await, life[3..]);
    assert_eq!(events(&a, "?unit=other.service").await, [""; 0]);
    let last = parse(&a.get("/fleet/v2/events?lines=1").await.body);
    let since = format!("?since={}&lines=1", last.time);
    assert_eq!(events(&a, &since).await, life[3..]);
    assert_eq!(
        events(&a, &format!("?since={}", last.time + 1)).await,
        [""; 0]
    );
    let after = format!("?after={}", last.revision - 1);
    assert_eq!(events(&a, &after).await, life[3..]);
}

#[tokio::test(start_paused = true)]
async fn events_show_a_lost_machine_its_units_and_its_return() {
    let mut cluster = TestCluster::new().await;
    let (a, mut b) = (
        cluster.add_machine("aaa").await,
        cluster.add_machine("bbb").await,
    );
    a.launch("web.service", "MachineID=aaa").await;
    cluster.wait_until_active("web.service", &a.id).await;
    a.launch("db.service", "").await;
    cluster.wait_until_active("db.service", &b.id).await;
    b.stop(Shutdown::KeepUnits).await;
    cluster.wait_until_active("db.service", &a.id).await;
    assert_eq!(
        events(&a, "?machine=bb").await,
        [
            "machine-joined bbb",
            "scheduled db.service bbb",
            "started db.service bbb",
            "machine-lost bbb",
            "moved db.service bbb aaa"
        ]
    );
    assert_eq!(
        events(&a, "?unit=db.service").await.last().unwrap(),
        "started db.service aaa"
    );
    b.start(&cluster.store).await;
    wait_for_event(&a, "?machine=bbb", "stopped db.service bbb").await;
    let selected = events(&a, "?machine=bbb&unit=web.service").await;
    assert!(selected.contains(&"started web.service aaa".to_owned()));
    assert!(selected.contains(&"adopted bbb".to_owned()), "{selected:?}");
    assert!(
        selected.contains(&"machine-joined bbb".to_owned()),
        "{selected:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn failure_event_has_the_reason() {
    let mut cluster = TestCluster::new().await;
    let a = cluster.add_machine("aaa").await;
    a.launch("bad.service", "").await;
    cluster.wait_until_active("bad.service", &a.id).await;
    a.systemd.crash(&UnitName::parse("bad.service").unwrap());
    wait_for_event(&a, "", "failed bad.service aaa").await;
    let last = parse(&a.get("/fleet/v2/events?lines=1").await.body);
    assert_eq!(
        last.reason,
        "failed (failed): crashed; the journal has no explanation"
    );
}

/// A client that follows the events.
struct Follower(Lines<BufReader<UnixStream>>);

impl Follower {
    async fn connect(machine: &TestMachine, query: &str) -> Follower {
        let mut stream = UnixStream::connect(machine.socket()).await.unwrap();
        let head = format!("GET /fleet/v2/events?follow=1&{query} HTTP/1.1\r\nHost: fleet\r\n\r\n");
        stream.write_all(head.as_bytes()).await.unwrap();
        Follower(BufReader::new(stream).lines())
    }

    /// Waits for the next event. Returns `None` at the end of the response.
    async fn next(&mut self) -> Option<String> {
        loop {
            let line = tokio::time::timeout(TTL, self.0.next_line()).await.unwrap();
            match line.unwrap().as_deref() {
                Some(line) if line.starts_with('{') => return Some(summary(&parse(line))),
                // the last chunk has length 0
                Some("0") | None => return None,
                Some(_) => {}
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn followed_events_stream_until_the_server_stops() {
    let mut cluster = TestCluster::new().await;
    let mut a = cluster.add_machine("aaa").await;
    a.launch("web.service", "").await;
    cluster.wait_until_active("web.service", &a.id).await;
    let mut follower = Follower::connect(&a, "lines=1&unit=web.service&unit=next.service").await;
    assert_eq!(follower.next().await.unwrap(), "started web.service aaa");
    a.launch("other.service", "").await;
    cluster.wait_until_active("other.service", &a.id).await;
    a.launch("next.service", "").await;
    assert_eq!(follower.next().await.unwrap(), "scheduled next.service aaa");
    assert_eq!(follower.next().await.unwrap(), "started next.service aaa");
    a.stop(Shutdown::KeepUnits).await;
    assert_eq!(follower.next().await, None);
}

#[tokio::test(start_paused = true)]
async fn cordon_events_are_recorded_once() {
    let mut cluster = TestCluster::new().await;
    let a = cluster.add_machine("aaa").await;
    let cordon = "/fleet/v2/machines/aaa/cordon";
    let requests = [
        ("PUT", "{\"reason\":\"new disk\"}"),
        ("DELETE", ""),
        // the machine is not cordoned any more
        ("DELETE", ""),
    ];
    for (method, body) in requests {
        let line = format!("{method} {cordon}");
        let response = http::send(&a.socket(), &line, &[], body.as_bytes()).await;
        assert_eq!(response.status, 204, "{response:?}");
    }
    let kinds = "?kind=uncordoned&kind=cordoned&kind=draining";
    assert_eq!(events(&a, kinds).await, ["cordoned aaa", "uncordoned aaa"]);
    let last_event = format!("{kinds}&lines=1");
    assert_eq!(events(&a, &last_event).await, ["uncordoned aaa"]);
}

#[tokio::test(start_paused = true)]
async fn invalid_event_queries_are_refused() {
    let mut cluster = TestCluster::new().await;
    let a = cluster.add_machine("aaa").await;
    for query in ["lines=many", "since=yesterday", "after=x"] {
        let response = a.get(&format!("/fleet/v2/events?{query}")).await;
        assert_eq!(response.status, 400, "{response:?}");
        let (name, _) = query.split_once('=').unwrap();
        assert!(
            response.body.contains(&format!("{name} must be a number")),
            "{response:?}"
        );
    }
    let response = a.get("/fleet/v2/events?kind=exploded").await;
    assert_eq!(response.status, 400, "{response:?}");
    assert!(
        response.body.contains("unknown event kind")
            && response.body.contains("expected one of scheduled, "),
        "{response:?}"
    );
    let response = http::send(&a.socket(), "POST /fleet/v2/events", &[], b"").await;
    assert_eq!(response.status, 405);
}
