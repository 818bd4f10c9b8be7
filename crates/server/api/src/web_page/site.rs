//! The permanent address of the web UI: plain HTTP, for a proxy that adds TLS.
//!
//! Only the page is served here, never the API. No header of the proxy is trusted: the cookie says who
//! the user is, and `web_url` which site is this one.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Extension, Path, Request, State};
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::middleware::{self, Next};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use members::{Client, Clients, ClusterHandle};
use records::SignInKind;
use ui::Entrance;

use super::sign_ins::{SESSION_SECONDS, Secret};
use crate::request_limits;

struct Site {
    cluster: ClusterHandle,
    /// The scheme, host and port in the browser.
    origin: String,
    /// All browsers come from the address of the proxy, so requests are limited by user.
    clients: Clients,
}

/// The session of a request.
#[derive(Clone)]
pub(super) struct SignedIn {
    user: String,
    session: Secret,
}

/// Returns the routes that admit browsers to `page`.
pub(crate) fn router(page: Router, cluster: ClusterHandle, origin: String) -> Router {
    let site = Arc::new(Site {
        cluster,
        origin,
        clients: Clients::default(),
    });
    // A layer applies only to the routes above it. So signing in and the assets need no session
    // (`admit`), while every route passes `guard`.
    Router::new()
        .route("/sign-out", post(sign_out))
        .fallback_service(page)
        .layer(middleware::from_fn_with_state(site.clone(), admit))
        .route("/sign-in/{secret}", get(offer).post(sign_in))
        .with_state(site.clone())
        .merge(ui::assets())
        .layer(middleware::from_fn_with_state(site, guard))
        .layer(middleware::from_fn(request_limits::refuse_excess))
}

/// Refuses what another site has caused, and restricts what a response may do in the browser.
async fn guard(State(site): State<Arc<Site>>, mut request: Request, next: Next) -> Response {
    // Remove `Accept-Language` and `Origin`. The page takes either header as the sign of a browser
    // that has bypassed this check, and refuses the request.
    request.headers_mut().remove(header::ACCEPT_LANGUAGE);
    let is_own = match request.headers_mut().remove(header::ORIGIN) {
        Some(origin) => origin == site.origin,
        None => request.method().is_safe(),
    };
    let mut response = if is_own {
        next.run(request).await
    } else {
        let message = format!("The request comes from another site than {}.", site.origin);
        (StatusCode::FORBIDDEN, message).into_response()
    };
    for (name, value) in client::PAGE_HEADERS {
        response
            .headers_mut()
            .insert(name, HeaderValue::from_static(value));
    }
    response
}

/// Passes a request on as one of the user who has signed in.
async fn admit(State(site): State<Arc<Site>>, mut request: Request, next: Next) -> Response {
    let found = site.session(request.headers());
    let Some(((user, caller), session)) =
        found.and_then(|session| Some((session.user(&site.cluster)?, session)))
    else {
        let accepted = request
            .headers()
            .get(header::ACCEPT)
            .and_then(|value| value.to_str().ok());
        if accepted.is_some_and(|types| types.contains("text/html")) {
            return Entrance::SignedOut.into_response();
        }
        // an open view shows this text
        return (StatusCode::FORBIDDEN, "you are not signed in").into_response();
    };
    let ended = session.clone().ended(site.cluster.clone());
    let extensions = request.extensions_mut();
    extensions.insert(caller);
    extensions.insert(site.clients.get(Client::User(user.clone())));
    extensions.insert(SignedIn { user, session });
    next.run(request)
        .await
        .map(|body| super::until(body, ended))
}

/// Shows the form that signs in with a link. Only its `POST` uses the link up, because programs for
/// mail and chat open every link that they see.
async fn offer(
    State(site): State<Arc<Site>>,
    Path(secret): Path<String>,
    headers: HeaderMap,
) -> Response {
    let is_signed_in = || {
        site.session(&headers)
            .is_some_and(|session| session.user(&site.cluster).is_some())
    };
    match Secret::new(SignInKind::Link, &secret).user(&site.cluster) {
        Some((user, _)) => Entrance::Offer(user).into_response(),
        None if is_signed_in() => Redirect::to("/").into_response(),
        None => Entrance::InvalidLink.into_response(),
    }
}

async fn sign_in(
    State(site): State<Arc<Site>>,
    Path(secret): Path<String>,
) -> Result<Response, Entrance> {
    let link = Secret::new(SignInKind::Link, &secret);
    // check the local access list first, so that an invalid link causes no request to the store
    let (user, _) = link.user(&site.cluster).ok_or(Entrance::InvalidLink)?;
    let session = link.redeem(&site.cluster, &user).await;
    let session = session
        .map_err(|_| Entrance::Unavailable)?
        .ok_or(Entrance::InvalidLink)?;
    tracing::info!(user, "browser signed in to the web UI");
    Ok(site.redirect_with_cookie(&session, SESSION_SECONDS))
}

async fn sign_out(
    State(site): State<Arc<Site>>,
    Extension(SignedIn { user, session }): Extension<SignedIn>,
) -> Response {
    // Without a store, the session lasts until it expires, but the browser forgets it. The error is logged.
    let _ = session.revoke(&site.cluster, &user).await;
    site.redirect_with_cookie("", 0)
}

impl Site {
    /// The name of the cookie, and its attribute for HTTPS. With `__Host-`, a browser lets no other
    /// application of the same domain set it.
    fn cookie(&self) -> (&'static str, &'static str) {
        if self.origin.starts_with("https:") {
            ("__Host-flotilla", "; Secure")
        } else {
            ("flotilla", "")
        }
    }

    fn session(&self, headers: &HeaderMap) -> Option<Secret> {
        let lines = headers.get_all(header::COOKIE).into_iter();
        let cookies = lines
            .flat_map(|line| str::from_utf8(line.as_bytes()))
            .flat_map(|line| line.split(';'));
        let mut pairs = cookies.filter_map(|cookie| cookie.trim().split_once('='));
        let (_, secret) = pairs.find(|(name, _)| *name == self.cookie().0)?;
        Some(Secret::new(SignInKind::Session, secret))
    }

    fn redirect_with_cookie(&self, secret: &str, seconds: u64) -> Response {
        let (name, secure) = self.cookie();
        // Lax: links in messages lead to views, and only a POST changes anything
        let cookie =
            format!("{name}={secret}; Path=/; Max-Age={seconds}; HttpOnly; SameSite=Lax{secure}");
        ([(header::SET_COOKIE, cookie)], Redirect::to("/")).into_response()
    }
}
