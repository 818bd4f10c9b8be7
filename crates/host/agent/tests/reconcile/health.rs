//! Health checks against a server on the loopback interface. Real sockets need the real clock.

use model::Activity;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpListener;
use tokio::sync::watch;

use crate::test_machine::{SLEEP, TestMachine};

const OK: &str = "HTTP/1.0 200 OK\r\n\r\nfine";

/// Answers each request with the present response, and counts them. An empty one is never sent.
async fn serve(response: watch::Receiver<&'static str>) -> (u16, watch::Receiver<u32>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let (counter, requests) = watch::channel(0);
    tokio::spawn(async move {
        let mut unanswered = Vec::new();
        while let Ok((stream, _)) = listener.accept().await {
            let mut lines = BufReader::new(stream).lines();
            while matches!(lines.next_line().await, Ok(Some(line)) if !line.is_empty()) {}
            let (mut stream, response) = (lines.into_inner(), *response.borrow());
            // the client may have given up
            let _ = stream.write_all(response.as_bytes()).await;
            unanswered.extend(response.is_empty().then_some(stream));
            counter.send_modify(|count| *count += 1);
        }
    });
    (port, requests)
}

fn service(check: &str, options: &str) -> String {
    format!(
        "{SLEEP}[X-Fleet]\nHealthCheck={check}\nHealthCheckIntervalSec=100ms\nHealthCheckAction=report\n{options}"
    )
}

#[tokio::test]
async fn passing_checks_write_nothing_even_across_a_restart_of_the_agent() {
    let (_response, responses) = watch::channel(OK);
    let (port, mut requests) = serve(responses).await;
    let mut machine = TestMachine::start().await;
    let text = service(
        &format!("http://localhost:{port}/"),
        "HealthCheckTimeoutSec=1min",
    );
    machine.launch(&[("web.service", &text)]).await;
    let is_ready = |state: &model::UnitState| state.activity() == Activity::Running;
    let ready = machine.wait_for("web.service", is_ready).await;
    let mut three_more_checks = async || {
        let count = *requests.borrow() + 3;
        requests.wait_for(|it| *it >= count).await.unwrap();
    };
    let record = machine.state_record("web.service").await;
    three_more_checks().await;
    assert_eq!(machine.state_record("web.service").await, record);
    machine.restart_agent().await;
    three_more_checks().await;
    let adopted = machine.agent.states().into_values().next().unwrap();
    assert_eq!(adopted.health, ready.health);
}

#[tokio::test]
async fn the_output_of_a_failed_check_says_what_has_happened() {
    let mut machine = TestMachine::start().await;
    let page = "HTTP/1.1 404 Not Found\r\nContent-Type: text/html\r\n\r\n<html>";
    let text = "HTTP/1.1 503 Service Unavailable\r\nContent-Length: 13\r\n\r\nno\n database\x07";
    let cases = [
        (page, "1min", "HTTP 404 Not Found"),
        (
            text,
            "1min",
            r"HTTP 503 Service Unavailable: no database\u0007",
        ),
        (
            "SSH-2.0\r\n",
            "1min",
            "no valid HTTP response: invalid HTTP version parsed",
        ),
        ("", "100ms", "no answer within 100ms"),
    ];
    for (number, (response, limit, output)) in cases.into_iter().enumerate() {
        let (port, _) = serve(watch::channel(response).1).await;
        let options =
            format!("HealthCheckStartSec=0\nHealthCheckFailures=1\nHealthCheckTimeoutSec={limit}");
        let name = format!("web{number}.service");
        let text = service(&format!("http://127.0.0.1:{port}/"), &options);
        machine.launch(&[(&name, &text)]).await;
        let is_unhealthy = |state: &model::UnitState| state.activity() == Activity::Unhealthy;
        let state = machine.wait_for(&name, is_unhealthy).await;
        assert_eq!(state.health.unwrap().output, output);
    }
}
