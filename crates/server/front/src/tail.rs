//! Reads the new lines of a log that its writer replaces from time to time.

use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::Path;

use front_plan::request_log::MAX_MEBIBYTES;

/// A position in a log.
#[derive(Default)]
pub(crate) struct Tail {
    open: Option<OpenFile>,
}

struct OpenFile {
    file: File,
    /// The device and the inode.
    identity: (u64, u64),
    /// The number of bytes that have been read.
    length: u64,
    /// The beginning of a line whose end has not been written yet.
    unfinished: Vec<u8>,
}

impl Tail {
    /// Whether [`read`](Self::read) has anything to do. This is all that an idle front costs.
    pub(crate) fn has_news(&self, path: &Path) -> bool {
        let found = fs::symlink_metadata(path).ok();
        found.map(|it| (identity(&it), it.len()))
            != self.open.as_ref().map(|it| (it.identity, it.length))
    }

    /// Returns the new complete lines. If the file was replaced, they begin with the rest of the old one.
    pub(crate) fn read(&mut self, path: &Path) -> io::Result<Vec<u8>> {
        // look first, so that a replaced file is complete when it is read
        let present = fs::symlink_metadata(path).ok().map(|it| identity(&it));
        let mut lines = Vec::new();
        if let Some(mut old) = self.open.take_if(|open| Some(open.identity) != present) {
            lines = old.read()?;
        }
        if self.open.is_none() && present.is_some() {
            self.open = Some(OpenFile::new(path)?);
        }
        if let Some(open) = &mut self.open {
            lines.append(&mut open.read()?);
        }
        Ok(lines)
    }
}

impl OpenFile {
    /// The writer is exposed to strangers and owns the directory, so this neither follows a link nor
    /// waits for a pipe.
    fn new(path: &Path) -> io::Result<OpenFile> {
        let flags = libc::O_NOFOLLOW | libc::O_NONBLOCK;
        let file = File::options().read(true).custom_flags(flags).open(path)?;
        Ok(OpenFile {
            identity: identity(&file.metadata()?),
            file,
            length: 0,
            unfinished: Vec::new(),
        })
    }

    fn read(&mut self) -> io::Result<Vec<u8>> {
        let mut lines = std::mem::take(&mut self.unfinished);
        let room = (MAX_MEBIBYTES << 20).saturating_sub(self.length);
        self.length += (&self.file).take(room).read_to_end(&mut lines)? as u64;
        let end = lines.iter().rposition(|byte| *byte == b'\n');
        self.unfinished = lines.split_off(end.map_or(0, |end| end + 1));
        Ok(lines)
    }
}

fn identity(file: &fs::Metadata) -> (u64, u64) {
    (file.dev(), file.ino())
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn each_line_is_read_once_and_whole_when_the_file_is_replaced() -> io::Result<()> {
        let (directory, mut tail) = (tempfile::tempdir()?, Tail::default());
        let path = &directory.path().join("log");
        assert!(!tail.has_news(path));
        let mut first = File::create(path)?;
        first.write_all(b"a\nb")?;
        assert!(tail.has_news(path));
        assert_eq!(tail.read(path)?, b"a\n");
        assert!(!tail.has_news(path));

        first.write_all(b"c\n")?;
        fs::remove_file(path)?;
        fs::write(path, "d\n")?;
        assert_eq!(tail.read(path)?, b"bc\nd\n");

        fs::rename(path, path.with_extension("old"))?;
        std::os::unix::fs::symlink(path.with_extension("old"), path)?;
        assert!(tail.read(path).is_err());
        Ok(())
    }
}
