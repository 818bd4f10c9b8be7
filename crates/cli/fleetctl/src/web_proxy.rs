//! Checks the requests of browsers, and passes them on to fleetd.
//!
//! The proxy listens on the loopback interface, and uses the permissions of the person who runs it.

mod peer;
mod sessions;

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use client::Client;
use http_body_util::{BodyExt, Either, Full, Limited};
use hyper::body::{Bytes, Incoming};
use hyper::header::{self, HeaderName, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper::{Method, StatusCode};
use hyper_util::rt::{TokioIo, TokioTimer};
use terminal::output;
use tokio::net::TcpListener;

pub(crate) use peer::{User, this_user};
pub(crate) use sessions::Audience;
use sessions::Sessions;

/// The beginning of the path of a link.
const LINK: &str = "/enter/";
const MAX_FORM_BYTES: usize = 64 << 10;
/// Pause after a failed `accept`, which usually means that all file descriptors are in use.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

type Request = hyper::Request<Incoming>;
type Response = hyper::Response<Either<Full<Bytes>, Incoming>>;
/// Why a request is not passed on.
type Refusal = (StatusCode, String);

/// The server that browsers connect to.
pub(crate) struct Proxy {
    client: Client,
    address: SocketAddr,
    /// The view that links lead to.
    first_view: String,
    sessions: Mutex<Sessions>,
}

impl Proxy {
    /// Creates a proxy that is reached at `address`. Its links lead to `first_view`.
    pub(crate) fn new(client: Client, address: SocketAddr, first_view: String) -> Self {
        Proxy {
            client,
            address,
            first_view,
            sessions: Mutex::default(),
        }
    }

    /// Creates a link that admits one browser.
    pub(crate) fn link(&self, audience: Audience) -> String {
        format!(
            "http://{}{LINK}{}",
            self.address,
            self.sessions().invite(audience)
        )
    }

    /// Serves connections without end.
    pub(crate) async fn serve(self: Arc<Self>, listener: TcpListener) {
        loop {
            let Ok((stream, peer)) = listener.accept().await else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            let _ = stream.set_nodelay(true);
            let (proxy, user) = (self.clone(), peer::user_of(peer, self.address));
            let service = service_fn(move |request| proxy.clone().respond(request, user));
            let mut server = http1::Builder::new();
            os::task::spawn(
                server
                    .timer(TokioTimer::new())
                    .serve_connection(TokioIo::new(stream), service),
            );
        }
    }

    async fn respond(
        self: Arc<Self>,
        request: Request,
        user: User,
    ) -> Result<Response, Infallible> {
        let mut response = self
            .route(request, user)
            .await
            .unwrap_or_else(|(status, message)| text(status, message));
        // the proxy sets the security headers itself, so that a compromised fleetd cannot omit them
        for (name, value) in client::PAGE_HEADERS {
            response
                .headers_mut()
                .insert(name, HeaderValue::from_static(value));
        }
        Ok(response)
    }

    /// Exchanges a link for a session cookie, or forwards the request of a browser that has one.
    async fn route(&self, request: Request, user: User) -> Result<Response, Refusal> {
        let cookie = cookie_prefix(check_site(&request)?);
        let cookies = header_text(&request, header::COOKIE).split("; ");
        let mut sessions = cookies.filter_map(|pair| pair.strip_prefix(&cookie));
        let is_admitted = sessions.any(|session| self.sessions().admits(session, user));
        if let Some(link) = request.uri().path().strip_prefix(LINK) {
            let mut response = text(StatusCode::SEE_OTHER, String::new());
            set_header(&mut response, header::LOCATION, &self.first_view);
            match self.redeem(link, user) {
                // `SameSite=Lax` lets a link from another site, such as a chat, open a view. That
                // is safe because only a POST changes anything.
                Some(session) => set_header(
                    &mut response,
                    header::SET_COOKIE,
                    &format!("{cookie}{session}; Path=/; HttpOnly; SameSite=Lax"),
                ),
                None if is_admitted => {}
                None => {
                    return Err(forbidden(
                        "This link is no longer valid. Open the last one that \"fleetctl ui\" has printed.",
                    ));
                }
            }
            return Ok(response);
        }
        if !is_admitted {
            return Err(forbidden(
                "This browser is not admitted. Open the last link that \"fleetctl ui\" has printed.",
            ));
        }
        self.forward(request).await
    }

    /// Opens a session. A printed link is replaced with another one.
    fn redeem(&self, link: &str, user: User) -> Option<String> {
        let (session, audience) = self.sessions().redeem(link, user)?;
        if audience == Audience::Anyone {
            output::eprint("Browser admitted. This link admits another one:");
            output::print(&self.link(audience));
        }
        Some(session)
    }

    /// Passes on the address and the form, and returns the status, the content and its type. No other
    /// headers cross, apart from redirects within the page.
    async fn forward(&self, request: Request) -> Result<Response, Refusal> {
        let (head, body) = request.into_parts();
        let form = match head.method {
            Method::GET | Method::HEAD => None,
            Method::POST => match Limited::new(body, MAX_FORM_BYTES).collect().await {
                Ok(form) => Some(form.to_bytes().to_vec()),
                Err(error) => {
                    return Err((
                        StatusCode::BAD_REQUEST,
                        format!("cannot read the form: {error}"),
                    ));
                }
            },
            _ => {
                return Err((
                    StatusCode::METHOD_NOT_ALLOWED,
                    "only GET and POST are supported".to_owned(),
                ));
            }
        };
        let address = head
            .uri
            .path_and_query()
            .map_or("/", |address| address.as_str());
        let answer = self
            .client
            .page(address, form)
            .await
            .map_err(|error| (StatusCode::BAD_GATEWAY, output::error_chain(&error)))?;
        let mut response = answer.map(Either::Right);
        for (name, value) in &std::mem::take(response.headers_mut()) {
            let is_redirect = name == header::LOCATION && value.to_str().is_ok_and(is_local_path);
            if is_redirect || name == header::CONTENT_TYPE {
                response.headers_mut().insert(name, value.clone());
            }
        }
        Ok(response)
    }

    fn sessions(&self) -> MutexGuard<'_, Sessions> {
        self.sessions.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Refuses requests that another site has caused. The check of `Host` stops DNS rebinding, and the
/// check of `Origin` stops cross-site forms.
///
/// Returns the port that the browser uses, which may differ from the proxy's behind an SSH tunnel.
fn check_site(request: &Request) -> Result<u16, Refusal> {
    let host = header_text(request, header::HOST);
    let (name, port) = host.split_once(':').unwrap_or((host, "80"));
    let ("127.0.0.1" | "localhost", Ok(port)) = (name, port.parse()) else {
        return Err(forbidden(
            "The page is served only as 127.0.0.1 and localhost.",
        ));
    };
    match header_text(request, header::ORIGIN) {
        "" if request.method().is_safe() => Ok(port),
        origin if origin.strip_prefix("http://") == Some(host) => Ok(port),
        _ => Err(forbidden("The request comes from another site.")),
    }
}

/// The name of the session cookie, with its `=`. It includes the port, so that the pages of several
/// clusters can be open.
fn cookie_prefix(port: u16) -> String {
    format!("flotilla-{port}=")
}

/// Whether a browser reads an address as a path of the same site.
pub(crate) fn is_local_path(address: &str) -> bool {
    address.starts_with('/') && !address.starts_with("//") && !address.contains(['\\', '\t'])
}

fn header_text(request: &Request, name: HeaderName) -> &str {
    let value = request.headers().get(name);
    value
        .and_then(|value| str::from_utf8(value.as_bytes()).ok())
        .unwrap_or_default()
}

fn set_header(response: &mut Response, name: HeaderName, value: &str) {
    if let Ok(value) = HeaderValue::from_str(value) {
        response.headers_mut().insert(name, value);
    }
}

fn forbidden(message: &str) -> Refusal {
    (StatusCode::FORBIDDEN, message.to_owned())
}

fn text(status: StatusCode, message: String) -> Response {
    let mut response = Response::new(Either::Left(Full::from(message)));
    *response.status_mut() = status;
    set_header(
        &mut response,
        header::CONTENT_TYPE,
        "text/plain; charset=utf-8",
    );
    response
}
