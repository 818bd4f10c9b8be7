//! The user file that `user add`, `user renew` and `replace-ca` write.

use std::path::{Path, PathBuf};

use anyhow::{anyhow, ensure};
use api_types::v2::UserResponse;
use identity::UserFile;
use nix::unistd::{AccessFlags, access};
use terminal::output;

use crate::args::GlobalOptions;
use crate::server_selection::Servers;
use crate::timestamp;

/// The file with which the caller connects, and its path, if the caller is the user `name`.
pub(super) fn own_login(
    global: &GlobalOptions,
    name: &str,
) -> anyhow::Result<Option<(UserFile, PathBuf)>> {
    let path = Servers::select(global)?.user_file;
    let login = path.and_then(|path| Some((UserFile::load(&path).ok()?, path)));
    Ok(login.filter(|(file, _)| file.user == name))
}

/// Checks that `path` can be created. A file that is there may be the only key to another cluster.
pub(super) fn check_new(path: &Path) -> anyhow::Result<()> {
    ensure!(
        path.symlink_metadata().is_err(),
        "{} exists: delete it or select another file with --file",
        path.display()
    );
    check_directory(path, "select another file with --file")
}

/// Checks that the caller's own file can be replaced.
pub(crate) fn check_replaceable(path: &Path) -> anyhow::Result<()> {
    let remedy = "copy the user file to another directory, and select it with --cluster";
    check_directory(path, remedy)
}

/// Call this before the server issues the certificate, which is useless without its saved key.
fn check_directory(path: &Path, remedy: &str) -> anyhow::Result<()> {
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    // with the dot, a parent that is no directory fails too
    let directory = parent.unwrap_or(Path::new("")).join(".");
    access(&directory, AccessFlags::W_OK).map_err(|error| {
        anyhow!(
            "cannot write {} ({}): {remedy}",
            path.display(),
            error.desc()
        )
    })
}

pub(crate) fn compose(name: &str, issued: UserResponse, key: String) -> UserFile {
    UserFile {
        user: name.to_owned(),
        members: issued.members,
        ca: issued.ca,
        certificate: issued.certificate,
        key,
    }
}

pub(super) fn print_expiry(expires: Option<u64>) {
    if let Some(expires) = expires {
        let time = timestamp::format(expires, false);
        output::print(&format!("The certificate expires at {time}"));
    }
}
