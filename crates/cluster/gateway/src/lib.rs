//! The part of etcd's JSON gateway that Patroni uses, served from the embedded store.
//!
//! An application authenticates with a *login*, and sees an etcd that has only its own keys and
//! leases. No request reaches the store as it was sent: the gateway builds each one again from the few
//! fields that it knows, and refuses all others.
//!
//! | module | purpose |
//! |---|---|
//! | `token` | names and passwords of logins, and the tokens that stand for them; pure |
//! | `logins` | checks tokens, and remembers the result for some seconds |
//! | `login` | what one login may use of this machine |
//! | `keyspace` | where the keys of a login are in the store, and which writes are admitted; pure |
//! | `members` | the list of servers for a client |
//! | `request` | the requests as JSON |
//! | `response` | the responses as JSON |
//! | `session` | carries out the requests for keys and leases |
//! | `watch` | streams the changes of keys |
//! | `error` | errors with etcd's codes and texts |

mod error;
mod keyspace;
mod limits;
mod login;
mod logins;
mod members;
mod request;
mod response;
mod session;
mod token;
mod watch;

pub use keyspace::key_prefix;
pub use login::Login;
pub use logins::{Passwords, Unavailable};
pub use token::{ShortPassword, Token, check_password, is_login};

use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::http::request::Parts;
use axum::http::{Method, Request, header};
use axum::response::{IntoResponse, Response};
use etcd_client::{Channel, Client};
use futures_util::StreamExt;
use serde_json::json;
use tokio::time::timeout;

use error::Error;
use logins::Logins;
use request::{Authenticate, Call, WatchRequest, parse};
use session::Session;

/// The version of etcd by which clients choose their requests.
const ETCD_VERSION: &str = "3.4.0";

/// Maximum size of a request.
const MAX_REQUEST_BYTES: usize = 256 << 10;
/// Maximum size of a name and a password, which anyone may send.
const MAX_ANONYMOUS_BYTES: usize = 4 << 10;
/// Maximum time for the body of a request to arrive.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether a path belongs to the gateway.
pub fn serves(path: &str) -> bool {
    path == "/version" || path.starts_with("/v3/")
}

/// The answer while no gateway can be reached. Clients repeat a request after this error of etcd, whereas
/// any other text makes Patroni stop its primary at once.
pub fn unavailable() -> Response {
    Error::Unavailable.into_response()
}

/// The gateway of one machine.
pub struct Gateway {
    store: Option<store::Service>,
    logins: Arc<Logins>,
}

impl Gateway {
    /// Creates a gateway to `store`. That service must include the keys that the store hides from
    /// etcd's API, because the keys of logins are among them. Without an embedded store, all
    /// requests are refused.
    pub fn new(store: Option<store::Service>, passwords: Arc<dyn Passwords>) -> Self {
        let logins = Arc::new(Logins::new(passwords));
        Gateway { store, logins }
    }

    /// Answers a request. If its client has authenticated, the response has the extension
    /// `Arc<Login>`.
    #[boxed::future]
    pub async fn answer(&self, request: Request<Body>) -> Response {
        // boxed: the future is large, and would become part of that of every request to the port
        Box::pin(self.route(request)).await.into_response()
    }

    async fn route(&self, request: Request<Body>) -> Result<Response, Error> {
        let store = self.store.clone().ok_or(Error::ExternalEtcd)?;
        match (request.method(), request.uri().path()) {
            (&Method::GET, "/version") => {
                skip_body(request).await?;
                let version = json!({"etcdserver": ETCD_VERSION, "etcdcluster": ETCD_VERSION});
                Ok(response::json(&version))
            }
            (&Method::POST, "/v3/cluster/member/list") => {
                members::list(store, skip_body(request).await?).await
            }
            (&Method::POST, "/v3/auth/authenticate") => self.authenticate(request).await,
            (&Method::POST, _) => {
                let token = request.headers().get(header::AUTHORIZATION);
                let token = token.ok_or(Error::NoToken)?.to_str().ok();
                let token = token.and_then(Token::parse).ok_or(Error::InvalidToken)?;
                let login = self.logins.check(&token).await?;
                let login = login.ok_or(Error::InvalidToken)?;
                let client = Client::from_channel(Channel::Custom(store), None).await?;
                let session = Session::new(client, login.clone());
                let called = Box::pin(self.call(session, token, request)).await;
                let mut response = called.into_response();
                response.extensions_mut().insert(login);
                Ok(response)
            }
            _ => Err(Error::Unimplemented),
        }
    }

    async fn authenticate(&self, request: Request<Body>) -> Result<Response, Error> {
        let body = read(request.into_body(), MAX_ANONYMOUS_BYTES).await?;
        let Authenticate { name, password } = parse(&body)?;
        let text = Token::text(&name, password.as_bytes())?;
        let token = Token::parse(&text).ok_or(Error::WrongPassword)?;
        let login = self.logins.check(&token).await?;
        login.ok_or(Error::WrongPassword)?;
        Ok(response::json(&json!({"header": {}, "token": text})))
    }

    async fn call(
        &self,
        session: Session,
        token: Token,
        request: Request<Body>,
    ) -> Result<Response, Error> {
        let login = session.login.clone();
        login.admit_request()?;
        let (head, body) = request.into_parts();
        let body = read(body, MAX_REQUEST_BYTES).await?;
        login.count_bytes(body.len());
        if head.uri.path() == "/v3/watch" {
            let WatchRequest { create_request } = parse(&body)?;
            return watch::start(session, create_request, self.logins.clone(), token).await;
        }
        let call = Call::parse(head.uri.path(), &body)?;
        // Run the call as a task, so that it finishes if the client disconnects. A grant takes two
        // writes: the lease, and the key that assigns it to the login.
        let answer = tokio::spawn(session.call(call)).await;
        let answer = answer.map_err(|_| Error::Unavailable)??.to_string();
        login.count_bytes(answer.len());
        Ok(response::with_body(answer.into()))
    }
}

/// Returns the head of a request. An unread body would close the connection, just as the client sends
/// its next request.
async fn skip_body(request: Request<Body>) -> Result<Parts, Error> {
    let (head, body) = request.into_parts();
    read(body, MAX_ANONYMOUS_BYTES).await.map(|_| head)
}

/// Reads a body of up to `max` bytes. Each frame is copied and dropped: a frame of one byte keeps a
/// whole read buffer in memory.
async fn read(body: Body, max: usize) -> Result<Vec<u8>, Error> {
    let read = async {
        let (mut frames, mut bytes) = (body.into_data_stream(), Vec::new());
        while let Some(frame) = frames.next().await {
            let frame = frame.ok().filter(|frame| bytes.len() + frame.len() <= max);
            bytes.extend_from_slice(&frame?);
        }
        Some(bytes)
    };
    let read = timeout(BODY_TIMEOUT, read).await;
    read.ok().flatten().ok_or(Error::Body { max })
}

#[cfg(test)]
mod tests {
    use axum::body::Bytes;

    use super::*;

    /// Three frames of one byte. Each must be dropped before the next one is read.
    fn trickle() -> Body {
        let buffer = Bytes::from(vec![b'x']);
        let next = move || {
            assert!(buffer.is_unique(), "an earlier frame is kept");
            Ok::<_, std::io::Error>(buffer.clone())
        };
        Body::from_stream(futures_util::stream::repeat_with(next).take(3))
    }

    #[tokio::test]
    async fn a_body_is_read_up_to_its_limit_without_keeping_its_frames() {
        assert_eq!(read(trickle(), 3).await.ok(), Some(b"xxx".to_vec()));
        assert!(read(trickle(), 2).await.is_err());
    }
}
