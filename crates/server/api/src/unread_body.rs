//! Discards the body of a request that is refused before anything has read it.
//!
//! With HTTP/1, the connection would close otherwise. A client that is still sending would then see
//! a broken pipe instead of the error.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::extract::Request;
use axum::http::Version;
use http_body_util::{BodyExt, Limited};
use hyper::body::{Frame, SizeHint};
use tokio::runtime::Handle;
use tokio::time::timeout;

/// A larger or slower body closes its connection.
const MAX_BYTES: usize = 256 * 1024;
const TIMEOUT: Duration = Duration::from_secs(5);

/// The middleware for all requests.
pub(super) async fn discard(request: Request) -> Request {
    if request.version() >= Version::HTTP_2 || request.body().is_end_stream() {
        return request;
    }
    request.map(|body| {
        Body::new(DiscardOnDrop {
            body,
            has_reader: false,
        })
    })
}

struct DiscardOnDrop {
    body: Body,
    /// A reader applies its own limits, and decides when to give up.
    has_reader: bool,
}

impl HttpBody for DiscardOnDrop {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        self.has_reader = true;
        Pin::new(&mut self.body).poll_frame(context)
    }

    fn size_hint(&self) -> SizeHint {
        self.body.size_hint()
    }
}

impl Drop for DiscardOnDrop {
    fn drop(&mut self) {
        if !self.has_reader
            && let Ok(runtime) = Handle::try_current()
        {
            let body = std::mem::take(&mut self.body);
            runtime.spawn(async { drop(timeout(TIMEOUT, skip(body)).await) });
        }
    }
}

/// Drops each frame at once: a frame of one byte keeps a whole read buffer in memory.
async fn skip(body: Body) {
    let mut body = Limited::new(body, MAX_BYTES);
    while let Some(Ok(_)) = body.frame().await {}
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn an_endless_body_is_given_up_and_none_of_it_is_kept() {
        let buffer = Bytes::from(vec![0; 1024]);
        let next = move || {
            assert!(buffer.is_unique(), "an earlier frame is kept");
            Ok::<_, std::io::Error>(buffer.clone())
        };
        skip(Body::from_stream(futures_util::stream::repeat_with(next))).await;
    }
}
