//! Reads files on all processors: their digests, and whether they are programs or private keys.

use std::collections::HashMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read};
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::{panic, thread};

use anyhow::Context;
use model::content::{Content, Hasher};
use tempfile::TempPath;

use super::{OwnFile, python};
use crate::local_file::cannot_read;

/// How much of a file is in memory at a time. Its type is told from the first part.
const PART: u64 = 128 << 10;
/// More threads would only wait for the disk.
const MAX_THREADS: usize = 8;

/// The processors by their numbers in ELF, with the names that machines register.
const PROCESSORS: [(u16, &str); 9] = [
    (3, "x86"),
    (20, "powerpc"),
    (21, "powerpc64"),
    (22, "s390x"),
    (40, "arm"),
    (62, "x86_64"),
    (183, "aarch64"),
    (243, "riscv64"),
    (258, "loongarch64"),
];

/// What `check` wants to know about a file.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum FileType {
    /// Machine code for this kind of processor, or for this other operating system.
    Program(&'static str),
    /// A text with a private key in the format of OpenSSL, OpenSSH or OpenPGP.
    PrivateKey,
    /// A key or a backup of Flotilla.
    Own(OwnFile),
    /// A script whose first line ends in CRLF. Linux takes the CR for a part of the interpreter's name.
    ScriptWithCrlf,
    /// Another script, with its interpreter.
    Script(String),
    /// A compiled module of Python that is valid only for a source with a certain time.
    TimedModule,
}

/// A file that is to be read.
pub(super) struct ListedFile {
    /// The path in the manifest.
    pub(super) path: String,
    /// The path on this computer.
    pub(super) source: PathBuf,
    pub(super) executable: bool,
}

type Summary = (Content, Option<FileType>);

/// The files that were read, by their paths on this computer.
#[derive(Debug, Default)]
pub(super) struct Summaries {
    known: HashMap<OsString, Summary>,
    /// The copies that travel in place of compiled modules.
    pub(super) modules: HashMap<PathBuf, Arc<TempPath>>,
}

impl Summaries {
    /// Replaces the compiled modules of Python with copies that stay valid on the machines.
    pub(super) fn adapt_modules(&mut self, files: &mut [ListedFile]) -> anyhow::Result<()> {
        for file in files {
            if !self.modules.contains_key(&file.source) {
                let copy = python::with_hash(&file.source).with_context(cannot_read(&file.path))?;
                self.modules
                    .extend(copy.map(|it| (file.source.clone(), Arc::new(it))));
            }
            if let Some(copy) = self.modules.get(&file.source) {
                file.source = copy.to_path_buf();
            }
        }
        Ok(())
    }

    /// Reads the files that are not known yet.
    pub(super) fn read(&mut self, files: &[ListedFile]) -> anyhow::Result<()> {
        let is_new = |file: &&ListedFile| !self.known.contains_key(file.source.as_os_str());
        let new: Vec<&ListedFile> = files.iter().filter(is_new).collect();
        let next = AtomicUsize::new(0);
        let work = || -> anyhow::Result<Vec<(OsString, Summary)>> {
            let (mut read, mut buffer) = (Vec::new(), Vec::with_capacity(PART as usize));
            while let Some(file) = new.get(next.fetch_add(1, Relaxed)) {
                let summary = summarize(&file.source, &mut buffer);
                let summary = summary.with_context(cannot_read(&file.path))?;
                read.push((file.source.clone().into(), summary));
            }
            Ok(read)
        };
        let processors = thread::available_parallelism().map_or(1, NonZero::get);
        let count = processors.min(MAX_THREADS).min(new.len());
        thread::scope(|scope| {
            let threads: Vec<_> = (0..count).map(|_| scope.spawn(work)).collect();
            threads.into_iter().try_for_each(|thread| {
                let read = thread
                    .join()
                    .unwrap_or_else(|payload| panic::resume_unwind(payload));
                read.map(|read| self.known.extend(read))
            })
        })
    }

    /// The summary of a file that was read.
    pub(super) fn of(&self, file: &ListedFile) -> Summary {
        self.known[file.source.as_os_str()].clone()
    }
}

fn summarize(path: &Path, buffer: &mut Vec<u8>) -> io::Result<Summary> {
    let mut file = File::open(path)?;
    let (mut hasher, mut size, mut found) = (Hasher::default(), 0, None);
    loop {
        buffer.clear();
        let length = file.by_ref().take(PART).read_to_end(buffer)? as u64;
        if size == 0 {
            let own = OwnFile::with_start(path, buffer)?;
            found = own.map(FileType::Own).or_else(|| file_type(buffer));
        }
        hasher.update(buffer);
        size += length;
        if length < PART {
            let digest = hasher.finish();
            return Ok((Content { digest, size }, found));
        }
    }
}

/// Recognizes a file by its first bytes.
fn file_type(start: &[u8]) -> Option<FileType> {
    match *start {
        [0x7f, b'E', b'L', b'F', _, byte_order, ..] => {
            // the field `e_machine` of the ELF header
            let number: [u8; 2] = start.get(18..20)?.try_into().ok()?;
            let number = match byte_order {
                1 => u16::from_le_bytes(number),
                _ => u16::from_be_bytes(number),
            };
            let known = PROCESSORS.iter().find(|(known, _)| *known == number);
            known.map(|(_, name)| FileType::Program(name))
        }
        // a 64-bit Mach-O program
        [0xcf, 0xfa, 0xed, 0xfe, ..] => Some(FileType::Program("macOS")),
        // a magic number of Python 3, and no flags
        [_, 0x0d..=0x0f, b'\r', b'\n', 0, 0, 0, 0, ..] => Some(FileType::TimedModule),
        _ => {
            let text = start.utf8_chunks().next()?.valid();
            if has_private_key(text) {
                return Some(FileType::PrivateKey);
            }
            let (first_line, _) = text.split_once('\n')?;
            let interpreter = first_line.strip_prefix("#!")?.split_whitespace().next()?;
            if first_line.ends_with('\r') {
                return Some(FileType::ScriptWithCrlf);
            }
            // an attribute of Rust begins in the same way
            (!interpreter.starts_with('[')).then(|| FileType::Script(interpreter.to_owned()))
        }
    }
}

/// Whether the header of a key is followed by another line, also within a string of JSON. Programs that
/// only mention the header do not count.
fn has_private_key(text: &str) -> bool {
    text.split("-----BEGIN ").skip(1).any(|block| {
        block.split_once("-----").is_some_and(|(label, rest)| {
            let body = rest.trim_start().trim_start_matches("\\n");
            let is_data = |c: char| c.is_ascii_alphanumeric() || "+/-:".contains(c);
            label.contains("PRIVATE KEY")
                && body.len() < rest.len()
                && body
                    .get(..8)
                    .is_some_and(|start| start.chars().all(is_data))
        })
    })
}
