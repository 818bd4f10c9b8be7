//! The file with known host keys.

use std::io;
use std::net::IpAddr;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use os::command;
use os::program::{NO_LIMIT, Run};
use tokio::net::lookup_host;

use super::Destination;

/// Creates the directory of the file, which ssh does not do.
///
/// # Errors
/// If it cannot be created.
pub(super) fn create_directory(file: &Path) -> io::Result<()> {
    let Some(directory) = file.parent() else {
        return Ok(());
    };
    let mut builder = std::fs::DirBuilder::new();
    builder.recursive(true).mode(0o700).create(directory)
}

/// The entry of a host that is known by its address only. fleet 1.0 stored addresses, not names.
pub(super) async fn address_entry(file: &Path, destination: &Destination) -> Option<String> {
    let is_address = destination.host.parse::<IpAddr>().is_ok();
    if is_address || has_entry(file, &entry(&destination.host, destination.port)).await {
        return None;
    }
    for address in lookup_host((destination.host.as_str(), destination.port))
        .await
        .ok()?
    {
        let entry = entry(&address.ip().to_string(), destination.port);
        if has_entry(file, &entry).await {
            return Some(entry);
        }
    }
    None
}

fn entry(host: &str, port: u16) -> String {
    match port {
        22 => host.to_owned(),
        _ => format!("[{host}]:{port}"),
    }
}

/// Whether the file has a key for an entry. ssh-keygen also finds hashed entries and patterns.
async fn has_entry(file: &Path, entry: &str) -> bool {
    let mut ssh_keygen = command!("ssh-keygen", "-F", entry, "-f", file);
    // `--ssh-timeout` limits the whole lookup
    ssh_keygen.run(NO_LIMIT).await.is_ok()
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use super::{Destination, address_entry};

    const KEY: &str =
        "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAINnsG7y/IwoAWmAcQ6XqXpPrJdCrLGeMaDJSgkwIJjJ+";

    #[tokio::test]
    async fn hosts_known_by_address_only() {
        if !testkit::host::has_programs(&["ssh-keygen"]) {
            return;
        }
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("known hosts");
        let find =
            async |text: &str| address_entry(&file, &Destination::parse(text).unwrap()).await;
        assert_eq!(find("localhost").await, None, "there is no file");

        std::fs::write(&file, format!("127.0.0.1 {KEY}\n[127.0.0.1]:2222 {KEY}\n")).unwrap();
        assert_eq!(find("localhost").await.as_deref(), Some("127.0.0.1"));
        assert_eq!(
            find("localhost:2222").await.as_deref(),
            Some("[127.0.0.1]:2222")
        );
        assert_eq!(find("localhost:23").await, None);
        assert_eq!(find("127.0.0.1").await, None, "it is an address");

        std::fs::write(&file, format!("127.0.0.1 {KEY}\nlocalhost {KEY}\n")).unwrap();
        assert_eq!(find("localhost").await, None, "its name is known");
    }
}
