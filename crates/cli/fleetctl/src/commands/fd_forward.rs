//! `fleetctl fd-forward SOCKET`: connects stdin and stdout to a unix socket. `fleetctl --tunnel`
//! runs it on the bastion.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::{Context, bail};
use clap::Args;
use tokio::io::{AsyncWriteExt, copy, stdin, stdout};
use tokio::net::UnixStream;

/// Connect stdin and stdout to a unix socket; used by --tunnel
#[derive(Debug, Args)]
pub(crate) struct Options {
    /// Path of the socket
    sockets: Vec<PathBuf>,
}

pub(crate) async fn run(options: &Options) -> anyhow::Result<ExitCode> {
    let [path] = options.sockets.as_slice() else {
        bail!("Provide a single argument")
    };
    let socket = UnixStream::connect(path).await.with_context(|| {
        format!(
            "Failed dialing remote address: dial unix {}",
            path.display()
        )
    })?;
    forward(socket)
        .await
        .context("Encountered error during copy")?;
    Ok(ExitCode::SUCCESS)
}

/// Copies in both directions until the server closes the socket. The end of stdin is passed on to
/// the server, which may still respond.
async fn forward(socket: UnixStream) -> std::io::Result<()> {
    let (mut from_server, mut to_server) = socket.into_split();
    let send = async {
        copy(&mut stdin(), &mut to_server).await?;
        to_server.shutdown().await?;
        std::future::pending().await
    };
    let receive = async {
        let mut stdout = stdout();
        copy(&mut from_server, &mut stdout).await?;
        stdout.flush().await
    };
    tokio::select! {
        result = receive => result,
        error = send => error,
    }
}
