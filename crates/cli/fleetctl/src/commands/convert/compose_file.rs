//! `fleetctl convert FILE DIRECTORY`: writes Quadlets for a Compose file.

use std::cell::RefCell;
use std::fs::{self, DirBuilder, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt, symlink};
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context as _, anyhow, ensure};
use compose::{Entry, Output, PRINT_COMMAND, Problem, Project};
use local_units::local_file::{self, MAX_SOURCE_BYTES};
use terminal::output;

/// Files that are left out of a copied directory. The variables of `.env` become credentials.
const NOT_COPIED: [&str; 2] = [".git", ".env"];

/// Files that only keep an empty directory in version control.
const PLACEHOLDERS: [&str; 3] = [".gitignore", ".gitkeep", ".keep"];

/// A writable directory with more entries counts as data.
const MAX_TEXT_ENTRIES: usize = 100;

pub(super) fn run(file: &Path, directory: &Path, uses_front: bool) -> anyhow::Result<ExitCode> {
    let (source, target) = (file.display(), directory.display());
    let text = read_text(file).with_context(|| format!("Error reading {source}"))?;
    let name = check_destination(directory)?;
    let project = Directory {
        path: file.with_file_name("."),
        uses_front,
        variable_files: RefCell::default(),
    };
    super::note_unreadable(&project.path, &[".env"]);
    let conversion = compose::convert(&text, &name, &project)
        .map_err(|problem| anyhow!("{source}:{problem}"))?;

    fs::create_dir_all(directory).with_context(|| format!("Error creating {target}"))?;
    for (path, content) in &conversion.files {
        let written = project.write(directory, path, content);
        let path = directory.join(path);
        written.with_context(|| format!("Error writing {}", path.display()))?;
        output::print(&format!("Wrote {}", path.display()));
    }
    let mut sources = project.variable_files.take();
    sources.extend(
        conversion
            .files
            .iter()
            .filter_map(|(path, content)| match content {
                Output::Copy(source) if path.starts_with("credentials/") => {
                    Some(project.path.join(source))
                }
                _ => None,
            }),
    );
    super::copied_secrets::record(directory, &sources)?;
    for Problem { line, message } in &conversion.notes {
        output::eprint(&format!("{source}:{line}: note: {message}"));
    }
    let mut problems = Vec::from_iter(
        conversion
            .problems
            .iter()
            .map(|problem| format!("{source}:{problem}")),
    );
    let overrides =
        ["override.yaml", "override.yml"].map(|extension| file.with_extension(extension));
    problems.extend(overrides.iter().filter(|path| path.exists()).map(|path| {
        format!(
            "{} is not merged; convert the output of \"{PRINT_COMMAND}\"",
            path.display()
        )
    }));
    problems.iter().for_each(|problem| output::eprint(problem));
    Ok(crate::commands::exit_code(problems.is_empty()))
}

/// Checks that the output directory is new or empty. Returns its name, with which all units begin.
fn check_destination(directory: &Path) -> anyhow::Result<String> {
    let target = directory.display();
    let is_unused = match fs::read_dir(directory) {
        Ok(mut entries) => entries.next().is_none(),
        Err(_) => !directory.exists(),
    };
    ensure!(
        is_unused,
        "{target} is not an empty directory; name a new one"
    );
    let absolute = std::path::absolute(directory)?;
    let name = absolute.file_name().unwrap_or_default().to_string_lossy();
    let has_name = name.contains(|c: char| c.is_ascii_alphanumeric());
    ensure!(
        has_name,
        "{target} gives the units no name; name a directory such as shop"
    );
    Ok(name.into_owned())
}

fn read_text(path: &Path) -> io::Result<String> {
    let bytes = local_file::read(path, MAX_SOURCE_BYTES)?;
    let text = unitfile::decode(&bytes).map_err(io::Error::other)?;
    Ok(text.into_owned())
}

/// The directory of the Compose file.
struct Directory {
    path: PathBuf,
    uses_front: bool,
    /// The files that the conversion has read.
    variable_files: RefCell<Vec<PathBuf>>,
}

impl Project for Directory {
    fn directory(&self) -> String {
        let path = self
            .path
            .canonicalize()
            .unwrap_or_else(|_| self.path.clone());
        path.to_string_lossy().into_owned()
    }

    fn read(&self, path: &str) -> Result<String, String> {
        self.variable_files.borrow_mut().push(self.path.join(path));
        read_text(&self.path.join(path)).map_err(|error| error.to_string())
    }

    fn entry(&self, path: &str) -> Entry {
        let path = self.path.join(path);
        let is_placeholder = |entry: io::Result<fs::DirEntry>| {
            entry.is_ok_and(|entry| PLACEHOLDERS.iter().any(|name| entry.file_name() == *name))
        };
        // a directory that cannot be read is most likely that of a database
        let has_files =
            || fs::read_dir(&path).map_or(true, |mut entries| !entries.all(is_placeholder));
        match fs::metadata(&path) {
            Ok(found) if found.is_file() => Entry::File,
            Ok(found) if found.is_dir() && has_files() => Entry::Directory,
            _ => Entry::Nothing,
        }
    }

    fn is_public_text(&self, path: &str) -> bool {
        let mut budget = MAX_TEXT_ENTRIES;
        is_public_text(&self.path.join(path), &mut budget)
    }

    fn uses_front(&self) -> bool {
        self.uses_front
    }

    fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }
}

impl Directory {
    /// Creates `path` below the output `directory`. Only the owner may read `credentials/`.
    fn write(&self, directory: &Path, path: &str, content: &Output) -> io::Result<()> {
        let is_secret = path.starts_with("credentials/");
        let (directory_mode, file_mode) = if is_secret {
            (0o700, 0o600)
        } else {
            (0o777, 0o666)
        };
        let target = directory.join(path);
        let parent = target.with_file_name("");
        DirBuilder::new()
            .recursive(true)
            .mode(directory_mode)
            .create(parent)?;
        match content {
            Output::Text(text) => create_file(&target, text.as_bytes(), file_mode),
            Output::Directory if target.symlink_metadata().is_ok() => Ok(()),
            Output::Directory => {
                fs::create_dir(&target)?;
                fs::write(target.join(".gitkeep"), "")
            }
            // `copy` would keep the permissions of the source
            Output::Copy(source) if is_secret => {
                create_file(&target, &fs::read(self.path.join(source))?, file_mode)
            }
            // the file was already copied with a directory that contains it
            Output::Copy(_) if target.exists() => Ok(()),
            Output::Copy(source) => {
                let source = self.path.join(source).canonicalize()?;
                copy(&source, &target, &directory.canonicalize()?)
            }
        }
    }
}

fn create_file(path: &Path, bytes: &[u8], mode: u32) -> io::Result<()> {
    let mut options = OpenOptions::new();
    options.write(true).create_new(true).mode(mode);
    options.open(path)?.write_all(bytes)
}

/// Whether `path` is a world-readable text file without a private key, or a directory with only
/// such files. Each entry uses up one of `budget`; the answer is no when that runs out.
fn is_public_text(path: &Path, budget: &mut usize) -> bool {
    if *budget == 0 {
        return false;
    }
    let Ok(found) = path.symlink_metadata() else {
        return false;
    };
    *budget -= 1;
    let is_public = found.permissions().mode() & 0o004 != 0;
    if found.is_dir() {
        let is_text = |entry: io::Result<fs::DirEntry>| {
            entry.is_ok_and(|entry| is_public_text(&entry.path(), budget))
        };
        is_public && fs::read_dir(path).is_ok_and(|mut entries| entries.all(is_text))
    } else {
        let is_harmless = |text: String| !text.contains('\0') && !text.contains("PRIVATE KEY-----");
        is_public && found.is_file() && read_text(path).is_ok_and(is_harmless)
    }
}

/// Copies a file or a directory. Skips `output`, the directory that the conversion writes: if it
/// lies inside `source`, it would be copied into itself.
fn copy(source: &Path, target: &Path, output: &Path) -> io::Result<()> {
    let kind = source.symlink_metadata()?.file_type();
    if kind.is_symlink() {
        symlink(fs::read_link(source)?, target)?;
    } else if kind.is_file() {
        fs::copy(source, target)?;
    } else if kind.is_dir() && source != output {
        fs::create_dir(target)?;
        for entry in fs::read_dir(source)? {
            let name = entry?.file_name();
            if !NOT_COPIED.iter().any(|excluded| name == *excluded) {
                copy(&source.join(&name), &target.join(&name), output)?;
            }
        }
    }
    Ok(())
}
