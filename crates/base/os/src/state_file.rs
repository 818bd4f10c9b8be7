//! The files through which fleetd and its services tell each other their state.
//!
//! A file outlasts both processes, so either can be restarted or upgraded without the other.

use std::marker::PhantomData;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::file;
use crate::parsed_file::ParsedFile;

/// A file with one value as JSON. A reader finds the old value or the new one. Errors name the path.
pub struct StateFile<T> {
    path: PathBuf,
    is_private: bool,
    value: PhantomData<T>,
}

impl<T: Serialize + DeserializeOwned> StateFile<T> {
    /// A file that every user may read, in a directory that a reboot empties.
    pub fn public(path: impl Into<PathBuf>) -> Self {
        StateFile {
            path: path.into(),
            is_private: false,
            value: PhantomData,
        }
    }

    /// A file that only root may read. On a disk, each write survives a power cut.
    pub fn private(path: impl Into<PathBuf>) -> Self {
        StateFile {
            is_private: true,
            ..StateFile::public(path)
        }
    }

    /// Where the file is.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether the file exists.
    pub fn exists(&self) -> bool {
        self.path.exists()
    }

    /// Returns the value; none if the file does not exist.
    pub fn read(&self) -> io::Result<Option<T>> {
        let value = fs::read(&self.path).and_then(|text| Ok(serde_json::from_slice(&text)?));
        file::if_exists(value).map_err(|error| self.error("read", &error))
    }

    /// Returns the value; none if the file cannot be read, for whatever reason.
    pub fn get(&self) -> Option<T> {
        self.read().ok()?
    }

    /// Like [`get`](Self::get), for a reader that needs the value very often.
    pub fn cached(self) -> ParsedFile<Option<T>> {
        ParsedFile::new(self.path, |text| serde_json::from_slice(text).ok())
    }

    /// Replaces the file, unless it has this value.
    pub fn write(&self, value: &T) -> io::Result<()> {
        let text = serde_json::to_vec(value)?;
        if fs::read(&self.path).is_ok_and(|present| present == text) {
            return Ok(());
        }
        let written = self.replace(&self.path, &text);
        written.map_err(|error| self.error("write", &error))
    }

    /// Replaces the file from a second process, while the usual writer may do the same. It writes
    /// `PATH.deputy` and renames that, because two calls of [`write`](Self::write) would share one
    /// temporary file.
    pub fn write_as_deputy(&self, value: &T) -> io::Result<()> {
        let mut next = self.path.clone().into_os_string();
        next.push(".deputy");
        self.replace(next.as_ref(), &serde_json::to_vec(value)?)
            .and_then(|()| fs::rename(next, &self.path))
            .map_err(|error| self.error("write", &error))
    }

    /// Removes the file, if it exists.
    pub fn remove(&self) -> io::Result<()> {
        file::remove(&self.path).map_err(|error| self.error("remove", &error))
    }

    fn replace(&self, path: &Path, text: &[u8]) -> io::Result<()> {
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        if self.is_private {
            file::replace_durably(path, text, 0o600)
        } else {
            file::replace(path, text)
        }
    }

    fn error(&self, verb: &str, error: &io::Error) -> io::Error {
        let message = format!("cannot {verb} {}: {error}", self.path.display());
        io::Error::new(error.kind(), message)
    }
}
