//! Keeps Flotilla's table in the kernel, with nft(8).

use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

use network_plan::TABLE;
use os::command;
use os::program::Run;

use crate::COMMAND_TIMEOUT;
use crate::files::RUNTIME;

/// The table as it was loaded.
#[derive(Default)]
pub(crate) struct Table {
    source: String,
    /// How nft has printed it then.
    listing: String,
    /// Whether any table has changed since the last comparison.
    pub(crate) may_differ: bool,
}

impl Table {
    /// Loads the table, unless the kernel has it.
    pub(crate) async fn ensure(&mut self, source: String) -> io::Result<()> {
        if self.source != source
            || (self.may_differ && !list().await.is_ok_and(|it| it == self.listing))
        {
            // a failure may leave either table
            self.source.clear();
            replace(&source).await?;
            (self.listing, self.source) = (list().await?, source);
        }
        self.may_differ = false;
        Ok(())
    }
}

/// Removes the table, if it exists.
pub(crate) async fn remove() -> io::Result<()> {
    match list().await {
        Ok(_) => replace("").await,
        Err(_) => Ok(()),
    }
}

/// A file is one transaction, so no packet passes between the two tables.
async fn replace(source: &str) -> io::Result<()> {
    os::program::find("nft").map_err(|it| io::Error::other(format!("{it}; install nftables")))?;
    let file = Path::new(RUNTIME).join("table.nft");
    fs::write(
        &file,
        format!("add table {TABLE}\ndelete table {TABLE}\n{source}"),
    )?;
    command!("nft", "--file", file)
        .run(COMMAND_TIMEOUT)
        .await
        .map(drop)
}

async fn list() -> io::Result<String> {
    command!("nft", "list", "table", TABLE)
        .run(COMMAND_TIMEOUT)
        .await
}

/// The ports in the configuration of the machine's SSH server; see sshd_config(5).
pub(crate) fn ssh_ports() -> BTreeSet<u16> {
    let drop_ins = os::file::entries("/etc/ssh/sshd_config.d").map(|it| it.path());
    let files = drop_ins.chain(["/etc/ssh/sshd_config".into()]);
    let texts = Vec::from_iter(files.filter_map(|it| fs::read_to_string(it).ok()));
    let port = |line: &str| {
        let mut words = line
            .split([' ', '\t', '=', '"'])
            .filter(|it| !it.is_empty());
        match words.next()?.to_ascii_lowercase().as_str() {
            "port" => words.next()?.parse().ok(),
            "listenaddress" => words.next()?.rsplit_once(':')?.1.parse().ok(),
            _ => None,
        }
    };
    texts
        .iter()
        .flat_map(|it| it.lines())
        .filter_map(port)
        .collect()
}
