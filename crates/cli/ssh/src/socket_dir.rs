//! The directory for the control sockets of ssh.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use nix::unistd::{Uid, geteuid};

/// Returns a directory that only this user can access. Its path is short enough for unix sockets.
///
/// # Errors
/// If it cannot be created, or others can access it.
pub(super) fn socket_dir() -> io::Result<PathBuf> {
    if let Some(runtime_dir) = std::env::var_os("XDG_RUNTIME_DIR").map(PathBuf::from)
        && is_private(&runtime_dir).unwrap_or(false)
    {
        return Ok(runtime_dir);
    }
    create_private(PathBuf::from(format!("/tmp/fleetctl-{}", geteuid())))
}

/// Creates a directory for this user, or checks an existing one.
fn create_private(directory: PathBuf) -> io::Result<PathBuf> {
    match DirBuilder::new().mode(0o700).create(&directory) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => return Err(error),
        _ => {}
    }
    if is_private(&directory)? {
        return Ok(directory);
    }
    let message = format!("other users can access {}: delete it", directory.display());
    Err(io::Error::new(io::ErrorKind::PermissionDenied, message))
}

fn is_private(directory: &Path) -> io::Result<bool> {
    let metadata = fs::symlink_metadata(directory)?;
    let is_closed = metadata.permissions().mode() & 0o077 == 0;
    let is_own = Uid::from_raw(metadata.uid()) == geteuid();
    Ok(metadata.is_dir() && is_closed && is_own)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use std::fs;
    use std::os::unix::fs::{PermissionsExt, symlink};

    use super::create_private;

    #[test]
    fn a_directory_that_others_can_access_is_refused() {
        let parent = tempfile::tempdir().unwrap();
        let directory = parent.path().join("own");
        create_private(directory.clone()).unwrap();
        assert_eq!(
            directory.metadata().unwrap().permissions().mode() & 0o777,
            0o700
        );
        create_private(directory.clone()).unwrap();

        symlink(&directory, parent.path().join("link")).unwrap();
        assert!(create_private(parent.path().join("link")).is_err());
        fs::set_permissions(&directory, PermissionsExt::from_mode(0o755)).unwrap();
        assert!(create_private(directory).is_err());
    }
}
