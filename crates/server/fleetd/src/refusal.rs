//! Answers on the sockets of the API while the daemon cannot run, so that clients learn why.

use std::convert::Infallible;
use std::io;
use std::os::fd::AsFd;

use api::Listener;
use api_types::v1::{ErrorBody, ErrorDetail};
use axum::Router;
use axum::http::{StatusCode, Uri, header};
use tokio::net::{TcpListener, UnixListener};
use tokio::task::JoinSet;

/// Answers every request with `message`, and with the status that `status_of` gives for its path. When
/// the future is dropped, the daemon can take the sockets over.
///
/// # Errors
/// A socket cannot be used.
pub(crate) async fn serve(
    listeners: &[Listener],
    status_of: fn(&str) -> StatusCode,
    message: String,
) -> io::Result<Infallible> {
    let router = Router::new().fallback(async move |uri: Uri| {
        let status = status_of(uri.path());
        let error = ErrorDetail {
            code: status.as_u16(),
            message,
        };
        // a client that kept its connection would never reach the daemon
        let headers = [(header::CONNECTION, "close")];
        (status, headers, axum::Json(ErrorBody { error }))
    });
    let mut servers = JoinSet::new();
    for listener in listeners {
        match listener {
            Listener::Unix(socket) => {
                let socket = UnixListener::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
                servers.spawn(axum::serve(socket, router.clone()).into_future())
            }
            Listener::Tcp(socket) => {
                let socket = TcpListener::from_std(socket.as_fd().try_clone_to_owned()?.into())?;
                servers.spawn(axum::serve(socket, router.clone()).into_future())
            }
        };
    }
    std::future::pending().await
}
