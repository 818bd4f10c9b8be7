//! Reads a file that changes much less often than it is needed.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use parking_lot::Mutex;

/// The content of a file, which is parsed again when the file has changed. A missing file is empty.
pub struct ParsedFile<T> {
    path: PathBuf,
    parse: fn(&[u8]) -> T,
    known: Mutex<(Option<Stamp>, Arc<T>)>,
}

/// The inode, the size, and the time of the last change.
type Stamp = (u64, u64, i64, i64);

impl<T> ParsedFile<T> {
    /// Follows the file at `path`.
    pub fn new(path: PathBuf, parse: fn(&[u8]) -> T) -> Self {
        let known = Mutex::new((None, Arc::new(parse(&[]))));
        ParsedFile { path, parse, known }
    }

    /// Returns the present content, at the cost of one system call if it is known.
    pub fn get(&self) -> Arc<T> {
        let metadata = fs::metadata(&self.path).ok();
        let stamp = metadata.map(|it| (it.ino(), it.len(), it.ctime(), it.ctime_nsec()));
        let mut known = self.known.lock();
        let (known_stamp, content) = &mut *known;
        if *known_stamp != stamp {
            match fs::read(&self.path) {
                // the next call tries again
                Err(_) if stamp.is_some() => {}
                read => {
                    *content = Arc::new((self.parse)(&read.unwrap_or_default()));
                    *known_stamp = stamp;
                }
            }
        }
        Arc::clone(content)
    }
}
