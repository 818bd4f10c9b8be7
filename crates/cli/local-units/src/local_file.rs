//! Reads local files that go to the cluster. A file that is far too large must not fill the memory.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::FileTypeExt;
use std::path::Path;

/// Maximum size of a unit file with its comments, which the cluster does not store.
pub const MAX_SOURCE_BYTES: usize = 16 << 20;

/// Reads up to `max_bytes` from a path that the operator has named. It may be a pipe.
///
/// # Errors
/// It cannot be read, or is larger.
pub fn read(path: &Path, max_bytes: usize) -> io::Result<Vec<u8>> {
    read_up_to(max_bytes, File::open(path)?)
}

/// Reads a file that was found in a directory, where a pipe or a device would block the command.
/// `/dev/null` is an empty file.
///
/// # Errors
/// It cannot be read, is larger than `max_bytes`, or is something else than a file.
pub fn read_found(path: &Path, max_bytes: usize) -> io::Result<Vec<u8>> {
    let kind = fs::metadata(path)?.file_type();
    let is_null = fs::canonicalize(path).is_ok_and(|path| path == Path::new("/dev/null"));
    if !(kind.is_file() || kind.is_dir() || is_null) {
        let kind = if kind.is_fifo() {
            "a named pipe"
        } else {
            "a device or socket"
        };
        return Err(io::Error::other(format!("it is {kind}, not a file")));
    }
    read(path, max_bytes)
}

/// Reads standard input of up to `max_bytes`.
///
/// # Errors
/// It cannot be read, or is larger.
pub fn read_stdin(max_bytes: usize) -> io::Result<Vec<u8>> {
    read_up_to(max_bytes, io::stdin().lock())
}

/// The context of an error of reading.
pub fn cannot_read(path: &(impl AsRef<Path> + ?Sized)) -> impl Fn() -> String {
    || format!("cannot read {}", path.as_ref().display())
}

/// Names standard input, with the file that it comes from.
pub fn stdin_name() -> String {
    match fs::read_link("/proc/self/fd/0") {
        Ok(path) if path.is_absolute() => format!("standard input ({})", path.display()),
        _ => "standard input".to_owned(),
    }
}

fn read_up_to(max_bytes: usize, source: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let limit = u64::try_from(max_bytes).unwrap_or(u64::MAX);
    source
        .take(limit.saturating_add(1))
        .read_to_end(&mut bytes)?;
    if bytes.len() > max_bytes {
        let message = format!("it has more than {max_bytes} bytes");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, message));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]
    use nix::sys::stat::Mode;

    use super::*;

    #[test]
    fn size_is_limited_and_pipes_are_read_only_on_request() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("web.service");
        fs::write(&path, "12345").unwrap();
        assert_eq!(read(&path, 5).unwrap(), b"12345");
        assert_eq!(
            read(&path, 4).unwrap_err().to_string(),
            "it has more than 4 bytes"
        );
        assert_eq!(read_found(Path::new("/dev/null"), 4).unwrap(), b"");
        let pipe = dir.path().join("pipe.service");
        nix::unistd::mkfifo(&pipe, Mode::S_IRWXU).unwrap();
        let refused = read_found(&pipe, 4).unwrap_err().to_string();
        assert_eq!(refused, "it is a named pipe, not a file");
        std::thread::scope(|scope| {
            scope.spawn(|| fs::write(&pipe, "1234").unwrap());
            assert_eq!(read(&pipe, 4).unwrap(), b"1234");
        });
        let device = dir.path().join("device.service");
        std::os::unix::fs::symlink("/dev/zero", &device).unwrap();
        assert!(
            read_found(&device, 4)
                .unwrap_err()
                .to_string()
                .contains("device")
        );
    }
}
