//! The sockets of the API: those that systemd passes, or else one at the path of fleet 1.0.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::os::unix::net as unix;
use std::path::{Path, PathBuf};

use api::Listener;
use listenfd::ListenFd;
use tokio::net::{TcpListener, UnixListener, UnixStream};

/// The API's socket if systemd passes none. fleetctl uses the same default.
pub const DEFAULT_SOCKET: &str = "/var/run/fleet.sock";

/// The mode of the API's socket, as in fleet.socket. Anyone who can open it can run anything as
/// root on every machine.
const SOCKET_MODE: u32 = 0o660;

/// The mode of a socket that only its owner can open.
const PRIVATE_MODE: u32 = 0o600;

/// Why a socket cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SocketError {
    /// A socket that systemd has passed is unusable.
    #[error("using socket {index} from systemd")]
    Passed {
        /// Its index, from 0.
        index: usize,
        /// The error of the operating system.
        source: io::Error,
    },
    /// Another process listens on the socket.
    #[error("another process listens on {}", .0.display())]
    InUse(PathBuf),
    /// The socket cannot be created.
    #[error("listening on {}", .path.display())]
    Listen {
        /// Its path.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
}

/// Returns the sockets that systemd has passed, or else creates one at `path`.
///
/// # Errors
/// A socket from systemd is neither a unix nor a TCP socket, or `path` is in use or cannot be used.
pub async fn listeners(path: &Path) -> Result<Vec<Listener>, SocketError> {
    let mut passed = ListenFd::from_env();
    if passed.len() == 0 {
        return Ok(vec![Listener::Unix(listen(path).await?)]);
    }
    (0..passed.len())
        .map(|index| {
            take_passed(&mut passed, index).map_err(|source| SocketError::Passed { index, source })
        })
        .collect()
}

/// Takes a socket of either family. An attempt with the wrong family fails and leaves the socket in
/// place.
fn take_passed(passed: &mut ListenFd, index: usize) -> io::Result<Listener> {
    if let Ok(Some(socket)) = passed.take_unix_listener(index) {
        socket.set_nonblocking(true)?;
        return Ok(Listener::Unix(UnixListener::from_std(socket)?));
    }
    let socket = passed
        .take_tcp_listener(index)?
        .ok_or_else(|| io::Error::other("already taken"))?;
    socket.set_nonblocking(true)?;
    Ok(Listener::Tcp(TcpListener::from_std(socket)?))
}

async fn listen(path: &Path) -> Result<UnixListener, SocketError> {
    if UnixStream::connect(path).await.is_ok() {
        return Err(SocketError::InUse(path.into()));
    }
    create_socket(path).map_err(|source| SocketError::Listen {
        path: path.into(),
        source,
    })
}

fn create_socket(path: &Path) -> io::Result<UnixListener> {
    if let Some(directory) = path.parent() {
        std::fs::create_dir_all(directory)?;
    }
    remove_stale_socket(path)?;
    let socket = unix::UnixListener::bind(path)?;
    std::fs::set_permissions(path, Permissions::from_mode(SOCKET_MODE))?;
    socket.set_nonblocking(true)?;
    UnixListener::from_std(socket)
}

/// Creates a socket that only this user and root can open.
///
/// Others must not be able to open it at any moment. It is therefore created in a private
/// directory, and moved to `path` when its mode is set.
///
/// # Errors
/// Another process listens on `path`, or the socket cannot be created.
pub async fn listen_private(path: &Path) -> Result<UnixListener, SocketError> {
    if UnixStream::connect(path).await.is_ok() {
        return Err(SocketError::InUse(path.into()));
    }
    create_private_socket(path).map_err(|source| SocketError::Listen {
        path: path.into(),
        source,
    })
}

fn create_private_socket(path: &Path) -> io::Result<UnixListener> {
    if let Some(directory) = path.parent() {
        protect_directory(directory)?;
    }
    remove_stale_socket(path)?;
    let private_directory = path.with_extension("new");
    match std::fs::remove_dir_all(&private_directory) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => std::fs::DirBuilder::new()
            .mode(0o700)
            .create(&private_directory)?,
    }
    let new_socket = private_directory.join("socket");
    let socket = unix::UnixListener::bind(&new_socket)?;
    std::fs::set_permissions(&new_socket, Permissions::from_mode(PRIVATE_MODE))?;
    std::fs::rename(&new_socket, path)?;
    std::fs::remove_dir(&private_directory)?;
    socket.set_nonblocking(true)?;
    UnixListener::from_std(socket)
}

/// Creates the directory if necessary, and makes it writable for its owner only. Others could
/// otherwise replace the socket.
fn protect_directory(directory: &Path) -> io::Result<()> {
    std::fs::create_dir_all(directory)?;
    let mode = std::fs::metadata(directory)?.permissions().mode();
    match mode & 0o022 {
        0 => Ok(()),
        _ => std::fs::set_permissions(directory, Permissions::from_mode(mode & !0o022)),
    }
}

fn remove_stale_socket(path: &Path) -> io::Result<()> {
    use std::os::unix::fs::FileTypeExt;
    match std::fs::symlink_metadata(path) {
        Ok(found) if found.file_type().is_socket() => std::fs::remove_file(path),
        Ok(_) => Err(io::Error::new(
            io::ErrorKind::AlreadyExists,
            "the file is not a socket",
        )),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    #[tokio::test]
    async fn stale_socket_is_replaced_and_one_in_use_is_not() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("run/fleet.sock");
        let first = listen(&path).await.unwrap();
        assert!(matches!(listen(&path).await, Err(SocketError::InUse(_))));
        drop(first);
        listen(&path).await.unwrap();
    }

    #[tokio::test]
    async fn private_socket_replaces_a_stale_one_and_others_cannot_open_it() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("fleet/store.sock");
        let mode = |path: &Path| std::fs::metadata(path).unwrap().permissions().mode() & 0o777;
        let run = path.parent().unwrap();
        std::fs::create_dir(run).unwrap();
        std::fs::set_permissions(run, Permissions::from_mode(0o777)).unwrap();
        let first = listen_private(&path).await.unwrap();
        assert_eq!((mode(run), mode(&path)), (0o755, 0o600));
        assert!(matches!(
            listen_private(&path).await,
            Err(SocketError::InUse(_))
        ));
        // a killed fleetd leaves its socket, and possibly the private directory
        drop(first);
        std::fs::create_dir(run.join("store.new")).unwrap();
        std::fs::write(run.join("store.new/socket"), "").unwrap();
        let _second = listen_private(&path).await.unwrap();
        UnixStream::connect(&path).await.unwrap();
        assert_eq!(std::fs::read_dir(run).unwrap().count(), 1);
    }

    #[tokio::test]
    async fn other_files_are_not_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("fleet.sock");
        std::fs::write(&path, "precious").unwrap();
        assert!(matches!(
            listen(&path).await,
            Err(SocketError::Listen { .. })
        ));
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "precious");
    }
}
