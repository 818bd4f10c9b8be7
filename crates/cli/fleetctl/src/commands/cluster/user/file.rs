//! The user file that `user add`, `user renew` and `replace-ca` write.
//!
//! Each command first checks that it can write the file: a certificate is useless without its saved
//! key, and a second renewal ends the certificate that the user still has.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{anyhow, ensure};
use api_types::v2::UserResponse;
use identity::UserFile;
use nix::errno::Errno;
use terminal::output;

use crate::args::GlobalOptions;
use crate::server_selection::Servers;
use crate::timestamp;

/// More than the size of a user file.
const TRIAL_BYTES: usize = 8192;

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
    // unlike a look at the directory, this also finds a name that no file can have
    let written = File::create_new(path).and_then(|file| {
        let written = fill(&file);
        fs::remove_file(path).and(written)
    });
    written.map_err(|error| cannot_write(path, &error, "select another file with --file"))
}

/// Checks that the caller's own file can be replaced.
pub(crate) fn check_replaceable(path: &Path) -> anyhow::Result<()> {
    let remedy = "copy the user file to another directory, and select it with --cluster";
    let parent = path.parent().filter(|it| !it.as_os_str().is_empty());
    let written = tempfile::tempfile_in(parent.unwrap_or(Path::new("."))).and_then(|it| fill(&it));
    written.map_err(|error| cannot_write(path, &error, remedy))
}

fn fill(mut file: &File) -> io::Result<()> {
    file.write_all(&[0; TRIAL_BYTES])?;
    file.sync_all()
}

fn cannot_write(path: &Path, error: &io::Error, remedy: &str) -> anyhow::Error {
    let reason = error.raw_os_error().map_or_else(
        || error.kind().to_string(),
        |code| Errno::from_raw(code).desc().to_owned(),
    );
    anyhow!("cannot write {} ({reason}): {remedy}", path.display())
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
