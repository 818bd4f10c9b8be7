//! [`Request`]: the one way in which the client asks, and reads the answer.

use std::fmt::Display;
use std::marker::PhantomData;
use std::time::Duration;

use api_types::v1;
use api_types::v2::Unsupported;
use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use hyper::body::{Bytes, Incoming};
use hyper::{Method, StatusCode};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::client::percent_encode;
use crate::http::Message;
use crate::servers::RequestBody;
use crate::{Client, ClientError, Wording};

/// How much longer than others a request may take for which the server asks other machines, or
/// starts programs.
pub(crate) const SLOW: Duration = Duration::from_secs(60);

/// The slowest rate at which the body of such a request is expected to be sent and stored.
const BYTES_PER_SECOND: usize = 100_000;

const NEEDS_V2: &str = "this command needs API v2, which this server does not support";

/// A request whose response is a `T`, or lines of them. Awaiting it sends it.
#[must_use = "a request is sent when it is awaited"]
pub struct Request<T> {
    pub(crate) client: Client,
    pub(crate) message: Message,
    wording: Wording,
    response: PhantomData<fn() -> T>,
}

impl Client {
    /// A request for a path below `/fleet` that every server has.
    pub(crate) fn request<T>(&self, method: Method, path: &str) -> Request<T> {
        let message = Message {
            method,
            path: format!("/fleet{path}"),
            body: None,
            extra_time: Duration::ZERO,
        };
        Request {
            client: self.clone(),
            message,
            wording: self.wording,
            response: PhantomData,
        }
    }

    pub(crate) fn v2<T>(&self, method: Method, path: &str) -> Request<T> {
        let request = self.request(method, &format!("/v2{path}"));
        request.worded(Wording::Plain)
    }

    pub(crate) fn get<T>(&self, path: &str) -> Request<T> {
        self.v2(Method::GET, path)
    }

    pub(crate) fn post<T>(&self, path: &str) -> Request<T> {
        self.v2(Method::POST, path)
    }

    pub(crate) fn put<T>(&self, path: &str) -> Request<T> {
        self.v2(Method::PUT, path)
    }

    pub(crate) fn delete<T>(&self, path: &str) -> Request<T> {
        self.v2(Method::DELETE, path)
    }
}

impl<T> Request<T> {
    /// Adds a query parameter for each value.
    pub(crate) fn query(mut self, name: &str, values: impl IntoIterator<Item: Display>) -> Self {
        let path = &mut self.message.path;
        for value in values {
            path.push(if path.contains('?') { '&' } else { '?' });
            *path += &format!("{name}={}", percent_encode(&value.to_string()));
        }
        self
    }

    pub(crate) fn flag(self, name: &str, is_set: bool) -> Self {
        self.query(name, is_set.then_some(1))
    }

    pub(crate) fn json(mut self, body: &impl Serialize) -> Self {
        // the types of the API can always be encoded
        let body = serde_json::to_vec(body).unwrap_or_default();
        self.message.body = Some(("application/json", body.into()));
        self
    }

    pub(crate) fn body(mut self, body: Vec<u8>) -> Self {
        self.message.body = Some(("application/octet-stream", body.into()));
        self
    }

    /// Gives the server more time to begin its response.
    pub(crate) fn taking(mut self, time: Duration) -> Self {
        self.message.extra_time = time;
        self
    }

    /// Adds [`SLOW`] to the time limit, and time for sending the body. Set the body first.
    pub(crate) fn slow(self) -> Self {
        let bytes = self
            .message
            .body
            .as_ref()
            .map_or(0, |(_, content)| content.len());
        self.taking(SLOW + Duration::from_secs((bytes / BYTES_PER_SECOND) as u64))
    }

    /// Chooses the words of errors, for a route of API v2 that stands for one of fleet 1.0.
    pub(crate) fn worded(self, wording: Wording) -> Self {
        Request { wording, ..self }
    }

    /// Returns the body of a successful response.
    pub(crate) async fn bytes(&self) -> Result<Bytes, ClientError> {
        let (head, body) = self.client.http.exchange(&self.message).await?.into_parts();
        self.check(head.status, &body)?;
        Ok(body)
    }

    /// Returns the body of a successful response while it arrives. A `stream` is sent meanwhile.
    pub(crate) async fn open(&self, stream: Option<RequestBody>) -> Result<Incoming, ClientError> {
        let (head, mut body) = self
            .client
            .http
            .open(&self.message, stream)
            .await?
            .into_parts();
        if !head.status.is_success() {
            self.check(
                head.status,
                &(&mut body).collect().await.unwrap_or_default().to_bytes(),
            )?;
        }
        Ok(body)
    }

    /// Turns an unsuccessful response into an error.
    pub(crate) fn check(&self, status: StatusCode, body: &[u8]) -> Result<(), ClientError> {
        if status.is_success() {
            return Ok(());
        }
        let (code, message) = (status.as_u16(), error_message(body));
        let is_v2 = self.message.path.starts_with("/fleet/v2/");
        Err(match (code, message.is_empty()) {
            // the server lacks the route: an existing route of API v2 sends a message with its 404
            (404, true) | (405, _) if is_v2 => Unsupported(NEEDS_V2.to_owned()).into(),
            // keep the message, which `Wording` would replace for a 503: these routes work without
            // the store
            (_, false) if self.message.path.starts_with("/fleet/v2/cluster/members") => {
                ClientError::Api { code, message }
            }
            _ => self
                .wording
                .error(code, &message, String::from_utf8_lossy(body).trim_end()),
        })
    }
}

impl<T: DeserializeOwned + 'static> Request<T> {
    /// Sends the request. `None` if its subject does not exist.
    ///
    /// # Errors
    /// If it fails for another reason.
    pub async fn if_found(self) -> Result<Option<T>, ClientError> {
        match self.await {
            Err(error) if error.code() == Some(404) => Ok(None),
            response => response.map(Some),
        }
    }

    /// Sends the request. `None` if the server takes no such request.
    ///
    /// # Errors
    /// If it fails for another reason.
    pub async fn if_supported(self) -> Result<Option<T>, ClientError> {
        match self.await {
            Err(error) if error.is_unsupported() => Ok(None),
            response => response.map(Some),
        }
    }

    pub(crate) fn decode(&self, body: &[u8]) -> Result<T, ClientError> {
        // a caller that expects `()` accepts any body, and an empty body is `None`
        let body = if size_of::<T>() == 0 || body.is_empty() {
            b"null"
        } else {
            body
        };
        serde_json::from_slice(body).map_err(|source| ClientError::MalformedResponse {
            path: self.message.path.clone(),
            source,
        })
    }
}

impl<T: DeserializeOwned + 'static> IntoFuture for Request<T> {
    type Output = Result<T, ClientError>;
    type IntoFuture = BoxFuture<'static, Self::Output>;

    fn into_future(self) -> Self::IntoFuture {
        Box::pin(async move { self.decode(&self.bytes().await?) })
    }
}

/// The message in the body of an error response. Empty if there is none.
pub(crate) fn error_message(body: &[u8]) -> String {
    serde_json::from_slice::<v1::ErrorBody>(body)
        .map(|body| body.error.message)
        .unwrap_or_default()
}
