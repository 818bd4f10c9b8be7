//! Counts the bytes of one connection to the store.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

use http_body_util::BodyExt as _;
use records::Channel;
use store::Service;
use tonic::body::Body;
use tonic::codegen::http::{Request, Response};
use tower::ServiceExt as _;

/// The bytes of all messages in both directions. Clones share the number.
#[derive(Debug, Clone, Default)]
pub(super) struct Traffic(Arc<AtomicU64>);

impl Traffic {
    /// Returns a channel to `store` whose messages are counted.
    pub(super) fn channel(&self, store: Service) -> Channel {
        let (sent, received) = (self.clone(), self.clone());
        let counted = store
            .map_request(move |request: Request<Body>| request.map(|body| sent.count(body)))
            .map_response(move |response: Response<Body>| response.map(|it| received.count(it)));
        Channel::Custom(Service::new(counted))
    }

    /// Returns the bytes since the previous call.
    pub(super) fn take(&self) -> u64 {
        self.0.swap(0, Relaxed)
    }

    fn count(&self, body: Body) -> Body {
        let bytes = Arc::clone(&self.0);
        Body::new(body.map_frame(move |frame| {
            bytes.fetch_add(frame.data_ref().map_or(0, |it| it.len() as u64), Relaxed);
            frame
        }))
    }
}
