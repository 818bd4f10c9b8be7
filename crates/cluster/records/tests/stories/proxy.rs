//! A TCP proxy that simulates network failures.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::net::tcp::{OwnedReadHalf, OwnedWriteHalf};
use tokio::task::{JoinHandle, JoinSet};

use crate::etcd_process::free_port;

/// Forwards connections to a server, until it is told to interrupt them.
pub(crate) struct Proxy {
    port: u16,
    target: String,
    /// Drop the next answer, and close its connection.
    drop_next: Arc<AtomicBool>,
    task: JoinHandle<()>,
}

impl Proxy {
    pub(crate) async fn start(url: &str) -> Self {
        let target = url.rsplit('/').next().unwrap().to_owned();
        // another process may get an ephemeral port while the proxy is disconnected
        let (port, listener) = loop {
            let port = free_port();
            if let Ok(listener) = tokio::net::TcpListener::bind(("127.0.0.1", port)).await {
                break (port, listener);
            }
        };
        let drop_next = Arc::new(AtomicBool::new(false));
        let task = tokio::spawn(forward(listener, target.clone(), drop_next.clone()));
        Proxy {
            port,
            target,
            drop_next,
            task,
        }
    }

    pub(crate) fn url(&self) -> String {
        format!("http://127.0.0.1:{}", self.port)
    }

    /// Forwards the next request, and closes the connection instead of forwarding the answer.
    pub(crate) fn drop_next_answer(&self) {
        self.drop_next.store(true, Ordering::SeqCst);
    }

    /// Whether an answer has been dropped since the last
    /// [`drop_next_answer`](Self::drop_next_answer).
    pub(crate) fn has_dropped_answer(&self) -> bool {
        !self.drop_next.load(Ordering::SeqCst)
    }

    /// Closes all connections and refuses new ones.
    pub(crate) async fn disconnect(&mut self) {
        self.task.abort();
        (&mut self.task).await.unwrap_err();
    }

    /// Accepts connections again.
    pub(crate) async fn reconnect(&mut self) {
        let listener = tokio::net::TcpListener::bind(("127.0.0.1", self.port))
            .await
            .unwrap();
        self.task = tokio::spawn(forward(
            listener,
            self.target.clone(),
            self.drop_next.clone(),
        ));
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn forward(listener: tokio::net::TcpListener, target: String, drop_next: Arc<AtomicBool>) {
    let mut connections = JoinSet::new();
    loop {
        let (client, _) = listener.accept().await.unwrap();
        let server = TcpStream::connect(&target).await.unwrap();
        connections.spawn(connect(client, server, drop_next.clone()));
    }
}

async fn connect(client: TcpStream, server: TcpStream, drop_next: Arc<AtomicBool>) {
    let (mut from_client, mut to_client) = client.into_split();
    let (mut from_server, mut to_server) = server.into_split();
    tokio::select! {
        _ = tokio::io::copy(&mut from_client, &mut to_server) => {}
        _ = forward_answers(&mut from_server, &mut to_client, &drop_next) => {}
    }
}

/// Forwards answers until one is to be dropped. Shorter messages are control frames of HTTP/2.
async fn forward_answers(
    server: &mut OwnedReadHalf,
    client: &mut OwnedWriteHalf,
    drop_next: &AtomicBool,
) -> std::io::Result<()> {
    const MAX_CONTROL_FRAME: usize = 60;
    let mut bytes = vec![0; 64 * 1024];
    loop {
        let length = server.read(&mut bytes).await?;
        if length > MAX_CONTROL_FRAME && drop_next.swap(false, Ordering::SeqCst) {
            return Ok(());
        }
        if length == 0 {
            return Ok(());
        }
        client.write_all(&bytes[..length]).await?;
    }
}
