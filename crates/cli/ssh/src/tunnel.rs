//! `--tunnel`: connects to the API through the SSH bastion.

use std::io;
use std::process::Stdio;

use client::{Address, Connector, Direct, Stream};
use futures_util::future::BoxFuture;
use os::program::Run;
use tokio::process::Command;

use super::{Connection, Ssh, quote};

impl Connector for Ssh {
    /// Connects through the bastion if there is one, else from this machine.
    fn connect<'a>(&'a self, address: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Stream>>> {
        Box::pin(async move {
            match self.tunnel().await.map_err(io::Error::other)? {
                Some(bastion) => connect_through(bastion, address),
                None => Direct.connect(address).await,
            }
        })
    }
}

fn connect_through(bastion: &Connection, address: &Address) -> io::Result<Box<dyn Stream>> {
    let ssh = match address {
        // every fleetctl has this command, also that of fleet 1.0
        Address::Unix(path) => {
            let command = quote::line(["fleetctl", "fd-forward", &path.to_string_lossy()]);
            bastion.command(Some(&command), false)
        }
        Address::Tcp { host, port } => bastion.forward(host, *port),
    };
    Ok(Box::new(join_pipes(ssh)?))
}

/// Runs a program and joins its stdin and stdout to one stream.
fn join_pipes(mut program: Command) -> io::Result<impl Stream + 'static> {
    let mut child = program
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .start_interactive()?;
    let no_pipe = || io::Error::other("ssh has no pipes");
    let stdin = child.stdin.take().ok_or_else(no_pipe)?;
    let stdout = child.stdout.take().ok_or_else(no_pipe)?;
    Ok(tokio::io::join(stdout, stdin))
}
