//! Finds out which packets pass between this machine and another member.
//!
//! A working link costs one request with a large body, which the member sends back. Otherwise a
//! byte without TLS shows how far small packets get: every release refuses it with a short text.

use std::io::{self, ErrorKind};
use std::time::Duration;

use api_types::v2::LinkState;
use axum::body::Body;
use axum::http::{Request, Response, StatusCode};
use axum::response::IntoResponse;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use model::MachineId;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout, timeout_at};
use tokio_rustls::client::TlsStream;

use super::MemberConnector;
use super::member_request::send_on;

/// The path of the request that a member answers with its body.
pub(super) const PATH: &str = "/fleet/v2/cluster/echo";

/// Maximum time for one exchange. TCP repeats the first packet after a second.
pub(super) const LIMIT: Duration = Duration::from_millis(1_500);
/// Time after which small packets are tried as well.
const SMALL_DELAY: Duration = Duration::from_millis(200);
/// Large packets count as lost only if small ones are answered within this time. Otherwise a slow
/// link or a busy machine may be why the large ones timed out.
const PROMPT: Duration = Duration::from_millis(300);
/// Fills a packet of any size, including a jumbo frame.
pub(super) const LARGE_BYTES: usize = 10_000;

/// Tests the link to a member that has published `address`. Takes up to twice [`LIMIT`].
pub(super) async fn test(
    connector: &MemberConnector,
    machine: &MachineId,
    address: &str,
) -> LinkState {
    classify(
        || exchange_small(address),
        Box::pin(exchange_large(connector.connect(Some(machine), address))),
        Box::pin(exchange_large(connector.open(Some(machine), address))),
    )
    .await
}

/// Judges a link in up to two rounds, each with a small and a large exchange. The second round runs
/// only if the large exchange has failed while the small one has worked.
///
/// `large` may use any address of the member. `large_again` uses the same address as `small`, so
/// that the two differ in the size of their packets and not in their path.
async fn classify<S: Future<Output = Result<Duration, LinkState>>>(
    small: impl Fn() -> S,
    large: impl Future<Output = io::Result<()>>,
    large_again: impl Future<Output = io::Result<()>>,
) -> LinkState {
    // `try_join!` returns at the first `Err`, so a working link does not wait for the small exchange
    let stop_if_large_works = async {
        match timeout(LIMIT, large).await {
            Ok(Ok(())) => Err(LinkState::Works),
            _ => Ok(()),
        }
    };
    let delayed_small = async {
        sleep(SMALL_DELAY).await;
        Ok(small().await)
    };
    let small_result = match tokio::try_join!(stop_if_large_works, delayed_small) {
        Ok(((), small_result)) => small_result,
        Err(works) => return works,
    };
    let first = match small_result {
        Ok(round_trip) => round_trip,
        Err(state) => return state,
    };
    match tokio::join!(timeout(LIMIT, large_again), small()) {
        (Ok(Ok(())), _) => LinkState::Works,
        (_, Err(state)) => state,
        (Ok(Err(error)), _) => LinkState::Failed {
            error: error.to_string(),
        },
        (Err(_timed_out), Ok(second)) if first.max(second) <= PROMPT => LinkState::LargePacketsLost,
        (Err(_timed_out), Ok(_)) => LinkState::NoAnswer,
    }
}

/// Returns how long the answer took.
async fn exchange_small(address: &str) -> Result<Duration, LinkState> {
    let began = Instant::now();
    let deadline = began + LIMIT - SMALL_DELAY;
    let mut stream = match timeout_at(deadline, TcpStream::connect(address)).await {
        Ok(Ok(stream)) => stream,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => {
            return Err(LinkState::Refused);
        }
        _ => return Err(LinkState::Unreachable),
    };
    let answer = async {
        stream.write_all(b"\n").await?;
        stream.read_u8().await
    };
    match timeout_at(deadline, answer).await {
        Ok(Ok(_)) => Ok(began.elapsed()),
        _ => Err(LinkState::NoAnswer),
    }
}

async fn exchange_large(
    connect: impl Future<Output = io::Result<TlsStream<TcpStream>>>,
) -> io::Result<()> {
    let stream = connect.await?;
    let body = Full::from(format!("\"{}\"", " ".repeat(LARGE_BYTES)));
    let request = Request::post(PATH).body(body).map_err(io::Error::other)?;
    // a refusal is an answer too
    if let Ok(response) = send_on(stream, request).await {
        response.json::<String>(2 * LARGE_BYTES).await?;
    }
    Ok(())
}

/// Answers another member's test.
pub(super) async fn answer(request: Request<Incoming>) -> Response<Body> {
    let body = Limited::new(request.into_body(), 2 * LARGE_BYTES).collect();
    match body.await {
        Ok(body) => body.to_bytes().into_response(),
        Err(_) => StatusCode::PAYLOAD_TOO_LARGE.into_response(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Large packets that take this many milliseconds; 0 is an error.
    async fn large(millis: u64) -> io::Result<()> {
        sleep(Duration::from_millis(millis)).await;
        match millis {
            0 => Err(io::Error::other("another certificate")),
            _ => Ok(()),
        }
    }

    #[tokio::test(start_paused = true)]
    async fn large_packets_are_blamed_only_if_small_ones_pass_promptly_both_times() {
        const NEVER: u64 = 1_000_000;
        let error = "another certificate".to_owned();
        for (small, first, second, expected) in [
            (Err(LinkState::Unreachable), 900, NEVER, LinkState::Works),
            (Err(LinkState::Refused), 0, 0, LinkState::Refused),
            (Ok(1), NEVER, NEVER, LinkState::LargePacketsLost),
            (Ok(1), NEVER, 5, LinkState::Works),
            (Ok(900), NEVER, NEVER, LinkState::NoAnswer),
            (Ok(1), NEVER, 0, LinkState::Failed { error }),
        ] {
            let small = || std::future::ready(small.clone().map(Duration::from_millis));
            assert_eq!(classify(small, large(first), large(second)).await, expected);
        }
    }
}
