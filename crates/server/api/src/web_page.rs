//! `/fleet/ui`: serves the crate `ui`, and connects it to the API of this process as the caller.
//!
//! | file | content |
//! |---|---|
//! | `site` | the permanent address, at which browsers get the page without `fleetctl ui` |
//! | `sign_ins` | their links and sessions |

pub(crate) mod sign_ins;
pub(crate) mod site;

use std::io;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, HttpBody};
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::Response;
use client::{Address, Client, ClientOptions, Connector, DEFAULT_ENDPOINT, Endpoint, Stream};
use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use members::{Caller, ClientLimits};
use tokio_util::sync::CancellationToken;
use tower::ServiceExt;
use ui::Visit;

use crate::author::Author;
use crate::error::ApiError;
use crate::{access, clock, request_limits};

/// Time for each request that the page makes.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Bytes in flight on a connection within the process.
const BUFFER_SIZE: usize = 64 << 10;

/// Returns the routes of the page, which reads and changes the cluster through `api`.
pub(super) fn router(api: Router, closing: CancellationToken) -> Router {
    ui::router()
        .layer(middleware::from_fn_with_state((api, closing), visit))
        .layer(middleware::from_fn(request_limits::limit))
}

async fn visit(
    State((api, closing)): State<(Router, CancellationToken)>,
    mut request: Request,
    next: Next,
) -> Result<Response, ApiError> {
    let caller = request
        .extensions()
        .get()
        .cloned()
        .unwrap_or(Caller::Anonymous);
    let is_operator = access::check_page(&caller).map_err(|denied| ApiError::denied(&denied))?;
    // Refuse a browser that connects directly: browsers send one of these headers, and
    // `fleetctl ui` sends neither. Otherwise any site could post a form through a browser that
    // reaches a TCP socket of fleet.socket, or that has a user's certificate.
    let headers = request.headers();
    if headers.contains_key(header::ORIGIN) || headers.contains_key(header::ACCEPT_LANGUAGE) {
        return Err(ApiError::new(
            StatusCode::FORBIDDEN,
            "open the web UI with \"fleetctl ui\"",
        ));
    }
    let user = Author::of(Some(&caller)).0.to_string();
    let limits = request.extensions().get().cloned();
    let client = InProcess {
        api,
        caller,
        limits,
    }
    .client()
    .ok_or_else(ApiError::internal)?;
    let now = clock::unix_time().as_secs();
    let is_signed_in = request.extensions().get::<site::SignedIn>().is_some();
    request.extensions_mut().insert(Visit {
        is_signed_in,
        client,
        user,
        is_operator,
        now,
    });
    Ok(next
        .run(request)
        .await
        .map(|body| until(body, closing.cancelled_owned())))
}

/// Cuts off a stream at `end`.
fn until(body: Body, end: impl Future<Output = ()> + Send + 'static) -> Body {
    if body.size_hint().exact().is_some() {
        return body;
    }
    Body::from_stream(body.into_data_stream().take_until(end))
}

/// A client with which fleetd asks itself.
pub(crate) fn own_client(api: Router) -> Option<Client> {
    InProcess {
        api,
        caller: Caller::Local,
        limits: None,
    }
    .client()
}

/// Opens connections to the API without a socket.
#[derive(Clone)]
struct InProcess {
    api: Router,
    caller: Caller,
    limits: Option<Arc<ClientLimits>>,
}

impl InProcess {
    fn client(self) -> Option<Client> {
        let defaults = ClientOptions::new(Endpoint::parse(DEFAULT_ENDPOINT).ok()?);
        Client::new(ClientOptions {
            connector: Arc::new(self),
            timeout: TIMEOUT,
            ..defaults
        })
        .ok()
    }
}

impl Connector for InProcess {
    fn connect<'a>(&'a self, _: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        let InProcess {
            api,
            caller,
            limits,
        } = self.clone();
        let service = service_fn(move |mut request| {
            let extensions = request.extensions_mut();
            extensions.insert(caller.clone());
            extensions.insert(request_limits::Nested);
            if let Some(limits) = &limits {
                extensions.insert(limits.clone());
            }
            api.clone().oneshot(request)
        });
        let (client, server) = tokio::io::duplex(BUFFER_SIZE);
        os::task::spawn(http1::Builder::new().serve_connection(TokioIo::new(server), service));
        Box::pin(async move { Ok(Box::new(client) as Box<dyn Stream>) })
    }
}
