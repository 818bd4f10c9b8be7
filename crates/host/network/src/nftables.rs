//! Keeps the filter in the kernel, with nft(8).
//!
//! Two tables have the same chains. The ordinary one outlasts this service, but not the `flush ruleset`
//! with which firewalls reload. The other has the flag `owner`: it outlasts the flush, but not the process
//! that has loaded it.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::{fs, io};

use address::netlink::Monitor;
use futures_util::FutureExt;
use nix::libc::NFNLGRP_NFTABLES;
use nix::sys::socket::SockProtocol;
use os::command;
use os::program::{Process, Run};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, Lines};
use tokio::process::ChildStdout;
use tokio::time::timeout;

use crate::COMMAND_TIMEOUT;
use crate::files::RUNTIME;

/// The family and the name of the ordinary table.
const TABLE: &str = "inet fleet";

/// The tables as they were loaded.
#[derive(Default)]
pub(crate) struct Tables {
    chains: String,
    /// How nft has printed the ordinary table then.
    listing: Option<String>,
    owned: Option<OwnedTable>,
    /// Whether any table has changed since the last comparison.
    pub(crate) may_differ: bool,
}

impl Tables {
    /// Loads the tables, unless the kernel has them. One of them is in force at each moment.
    pub(crate) async fn ensure(&mut self, chains: String) -> io::Result<()> {
        // forget the chains until the end: a failure may leave either version in the kernel, so the
        // next call must load them again
        let is_new = std::mem::take(&mut self.chains) != chains;
        if is_new || self.owned.as_mut().is_some_and(OwnedTable::has_ended) {
            let loaded = OwnedTable::load(&chains).await;
            self.owned = loaded
                .inspect_err(|error| {
                    eprintln!("<4>\"nft flush ruleset\" would open the ports for a moment: {error}")
                })
                .ok();
        }
        if is_new || self.listing.is_none() || (self.may_differ && list().await != self.listing) {
            replace(&format!("table {TABLE} {{\n{chains}}}\n")).await?;
            self.listing = list().await;
        }
        (self.chains, self.may_differ) = (chains, false);
        Ok(())
    }
}

/// An nft that waits for further input. Dropping it removes its table.
struct OwnedTable {
    _process: Process,
    output: Lines<BufReader<ChildStdout>>,
}

impl OwnedTable {
    async fn load(chains: &str) -> io::Result<OwnedTable> {
        // the previous table stays until this one is in force, so the names must differ
        let table = format!("table {TABLE}-{:x}", os::time::unix_time().as_micros());
        let file = write_script(&format!("{table} {{\nflags owner\n{chains}}}\n"))?;
        let mut process = command!("nft", "--interactive")
            .stdin(Stdio::piped())
            .start()?;
        // `list tables` prints the new table if it was loaded; the output of `describe`, which
        // contains "datatype", marks the end of that list
        let script = format!(
            "include \"{}\"\nlist tables\ndescribe meta mark\n",
            file.display()
        );
        let input = process.input.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        input.write_all(script.as_bytes()).await?;
        let mut output = BufReader::new(process.take_output()?).lines();
        while let Some(line) = timeout(COMMAND_TIMEOUT, output.next_line()).await?? {
            if line.contains(&table) {
                return Ok(OwnedTable {
                    _process: process,
                    output,
                });
            } else if line.contains("datatype") {
                break;
            }
        }
        Err(io::Error::other(
            "a table with an owner needs Linux 5.13 and nftables 0.9.9",
        ))
    }

    fn has_ended(&mut self) -> bool {
        let mut waiting = std::iter::from_fn(|| self.output.next_line().now_or_never());
        waiting.any(|line| !matches!(line, Ok(Some(_))))
    }
}

/// Follows the changes of all tables.
pub(crate) fn monitor() -> io::Result<Monitor> {
    Monitor::of(SockProtocol::NetlinkNetFilter, 1 << (NFNLGRP_NFTABLES - 1))
}

/// Removes the ordinary table, if it exists.
pub(crate) async fn remove() -> io::Result<()> {
    match list().await {
        Some(_) => replace("").await,
        None => Ok(()),
    }
}

/// Replaces the ordinary table with `source`. nft applies a file in one transaction, so no packet
/// passes between the two versions.
async fn replace(source: &str) -> io::Result<()> {
    os::program::find("nft").map_err(|it| io::Error::other(format!("{it}; install nftables")))?;
    let file = write_script(&format!(
        "add table {TABLE}\ndelete table {TABLE}\n{source}"
    ))?;
    command!("nft", "--file", file)
        .run(COMMAND_TIMEOUT)
        .await
        .map(drop)
}

fn write_script(text: &str) -> io::Result<PathBuf> {
    let file = Path::new(RUNTIME).join("table.nft");
    fs::write(&file, text).map(|()| file)
}

async fn list() -> Option<String> {
    command!("nft", "list", "table", TABLE)
        .run(COMMAND_TIMEOUT)
        .await
        .ok()
}
