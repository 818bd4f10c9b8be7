//! Temporary directories that only root can enter. systemd has them deleted when their task is ended,
//! and the next task deletes those that a power cut has left.

use std::fs::{self, File, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use crate::task::command::{create_directory, remove};

const PREFIX: &str = "scratch-";

/// A directory that exists until this is dropped.
pub(super) struct Scratch {
    pub(super) path: PathBuf,
    _lock: File,
}

impl Scratch {
    pub(super) fn new(parent: &Path) -> Result<Scratch> {
        create_directory(parent, 0o700)?;
        // lock the parent, so that no other task finds the new directory before it is locked
        let _parent = locked(parent)?;
        for entry in fs::read_dir(parent)?.flatten() {
            let is_scratch = entry.file_name().to_string_lossy().starts_with(PREFIX);
            if is_scratch
                && File::open(entry.path()).is_ok_and(|directory| directory.try_lock().is_ok())
            {
                remove(&entry.path())?;
            }
        }
        let path = parent.join(format!("{PREFIX}{}", crate::random_text(4)?));
        let mut list = OpenOptions::new()
            .create(true)
            .append(true)
            .open(list_path()?)?;
        list.write_all(format!("{}\0", path.display()).as_bytes())?;
        create_directory(&path, 0o700)?;
        Ok(Scratch {
            _lock: locked(&path)?,
            path,
        })
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // ignore a failure: `ExecStopPost=` of the task tries again
        let _ = remove(&self.path);
    }
}

/// Deletes the directories of this task.
pub(in crate::task) fn remove_scratch() -> Result<()> {
    let list = fs::read_to_string(list_path()?).unwrap_or_default();
    let whole = list
        .split_inclusive('\0')
        .filter_map(|path| path.strip_suffix('\0'));
    whole.map(Path::new).try_for_each(remove)?;
    remove(&list_path()?)
}

fn list_path() -> Result<PathBuf> {
    let task = std::env::var("INVOCATION_ID").context("INVOCATION_ID")?;
    Ok(Path::new(crate::TASK_DIRECTORY).join(format!("{task}.scratch")))
}

fn locked(directory: &Path) -> Result<File> {
    let file = File::open(directory)?;
    file.lock()?;
    Ok(file)
}
