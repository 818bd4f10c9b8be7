//! The protocol between members without TLS, for tests and benchmarks.

use std::sync::Arc;

use hyper_util::rt::{TokioExecutor, TokioIo};
use hyper_util::service::TowerToHyperService;
use store::{Connect, Connection, Store};
use tokio::net::{TcpListener, TcpStream};
use tonic::body::Body;
use tower::ServiceExt as _;

/// Connects to members.
pub(crate) fn connect() -> Connect {
    Arc::new(|_, address| {
        Box::pin(async move {
            let connection = TcpStream::connect(address).await?;
            connection.set_nodelay(true)?;
            Ok(Box::new(connection) as Box<dyn Connection>)
        })
    })
}

/// Answers members until the listener fails.
pub(crate) async fn serve_peers(listener: TcpListener, store: Store) {
    while let Ok((connection, _)) = listener.accept().await {
        // without this, it is only slower
        _ = connection.set_nodelay(true);
        let service = store
            .peer_service()
            .map_request(|request: hyper::Request<hyper::body::Incoming>| request.map(Body::new));
        let http = hyper::server::conn::http2::Builder::new(TokioExecutor::new());
        let serving =
            http.serve_connection(TokioIo::new(connection), TowerToHyperService::new(service));
        tokio::spawn(serving);
    }
}
