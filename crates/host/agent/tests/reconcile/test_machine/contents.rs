//! The contents of the cluster, in memory.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};

use agent::{ContentSource, FetchResult};
use futures_util::future::{BoxFuture, ready};
use model::content::{Content, Digest};
use model::files::{Entry, Manifest};

#[derive(Debug, Clone, Default)]
pub(crate) struct TestContents(Arc<Mutex<BTreeMap<Digest, Vec<u8>>>>);

impl TestContents {
    /// Stores files, of which those in `bin/` are executable. Returns the digest of their manifest.
    pub(crate) fn add(&self, files: &[(&str, &str)]) -> Digest {
        let mut entries = BTreeMap::from([("bin".to_owned(), Entry::Directory)]);
        for (path, text) in files {
            let file = Entry::File {
                content: self.store(text.as_bytes()),
                executable: path.starts_with("bin/"),
            };
            entries.insert((*path).to_owned(), file);
        }
        self.store(&Manifest::new(entries).unwrap().to_bytes())
            .digest
    }

    pub(crate) fn clear(&self) {
        self.0.lock().unwrap().clear();
    }

    fn store(&self, bytes: &[u8]) -> Content {
        let content = Content::of(bytes);
        let mut contents = self.0.lock().unwrap();
        contents.insert(content.digest, bytes.to_vec());
        content
    }
}

impl ContentSource for TestContents {
    fn fetch(&self, manifest: Digest) -> BoxFuture<'_, FetchResult> {
        let contents = self.0.lock().unwrap();
        Box::pin(ready(match contents.get(&manifest) {
            Some(bytes) => Ok(Arc::new(Manifest::parse(bytes).unwrap())),
            None => Err("no machine has the files".into()),
        }))
    }

    fn copy_to(&self, content: Content, to: &mut dyn io::Write) -> io::Result<()> {
        to.write_all(&self.0.lock().unwrap()[&content.digest])
    }
}
