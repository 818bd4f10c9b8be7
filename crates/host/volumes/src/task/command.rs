//! Runs programs, and turns their failures into one line.

use std::fs::{self, DirBuilder, File};
use std::io::{self, Read};
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread::JoinHandle;

use anyhow::{Context, Result, anyhow, bail};
use model::volume::VolumeName;
use nix::fcntl::{FcntlArg, FdFlag, fcntl};

/// The number of lines of a program's messages that an error quotes.
const QUOTED_LINES: usize = 2;

/// Builds a command from values of different types.
macro_rules! command {
    ($program:expr $(, $argument:expr)* $(,)?) => {{
        let mut command = std::process::Command::new($program);
        command.stdin(std::process::Stdio::null())$(.arg($argument))*;
        command
    }};
}

/// Runs a program, and returns its output.
macro_rules! run {
    ($($word:expr),+ $(,)?) => {
        $crate::task::command::output(&mut $crate::task::command::command!($($word),+))
    };
}

pub(super) use {command, run};

/// A program that runs.
pub(super) struct Process {
    pub(super) child: Child,
    program: String,
    messages: JoinHandle<String>,
}

impl Process {
    /// Starts a program whose output is a pipe.
    pub(super) fn start(command: &mut Command) -> Result<Process> {
        let program = command.get_program().to_string_lossy().into_owned();
        let started = command
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn();
        let mut child = started.map_err(|error| start_error(&program, &error))?;
        let errors = child.stderr.take();
        let messages = std::thread::spawn(move || errors.map(read_text).unwrap_or_default());
        Ok(Process {
            child,
            program,
            messages,
        })
    }

    /// Waits for the end, and returns the rest of the output. `tolerated` is an exit code beside 0.
    pub(super) fn finish(mut self, tolerated: i32) -> Result<String> {
        drop(self.child.stdin.take());
        let output = self.child.stdout.take().map(read_text).unwrap_or_default();
        let status = self.child.wait()?;
        if status.success() || status.code() == Some(tolerated) {
            return Ok(output);
        }
        let messages = self.messages.join().unwrap_or_default();
        let lines = messages.lines().map(str::trim).filter(|it| !it.is_empty());
        match Vec::from_iter(lines.take(QUOTED_LINES)).join("; ") {
            text if text.is_empty() => bail!("{}: {status}", self.program),
            text if text.starts_with(&self.program) => bail!(text),
            text => bail!("{}: {text}", self.program),
        }
    }
}

pub(super) fn output(command: &mut Command) -> Result<String> {
    Process::start(command)?.finish(0)
}

pub(super) fn start_error(program: &str, error: &io::Error) -> anyhow::Error {
    match error.kind() {
        io::ErrorKind::NotFound => anyhow!("{program} is not installed"),
        _ => anyhow!("cannot run {program}: {error}"),
    }
}

pub(super) fn read_text(mut input: impl Read) -> String {
    let mut bytes = Vec::new();
    // the exit code says whether the text is complete
    let _ = input.read_to_end(&mut bytes);
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Whether a program is on the search path.
pub(crate) fn is_installed(program: &str) -> bool {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|it| it.join(program).exists())
}

/// Waits for the lock of a volume. Programs inherit it, so it lasts until the last of them has ended.
pub(super) fn lock(volume: &VolumeName) -> Result<File> {
    let file = File::create(Path::new(crate::TASK_DIRECTORY).join(volume.file_name()))?;
    fcntl(&file, FcntlArg::F_SETFD(FdFlag::empty()))?;
    file.lock()?;
    Ok(file)
}

/// Creates a directory with its parents, unless it exists.
pub(super) fn create_directory(path: &Path, mode: u32) -> Result<()> {
    if let Some(parent) = path.parent().filter(|it| !it.exists()) {
        let is_private = parent.ends_with("var/lib/private");
        create_directory(parent, if is_private { 0o700 } else { 0o755 })?;
    }
    let created = DirBuilder::new().recursive(true).mode(mode).create(path);
    created.with_context(|| format!("cannot create {}", path.display()))
}

/// Deletes a directory, if it exists, but no file system that is mounted in it.
pub(super) fn remove(path: &Path) -> Result<()> {
    if fs::symlink_metadata(path).is_ok() {
        run!("rm", "-rf", "--one-file-system", "--", path)?;
    }
    Ok(())
}

/// Renames a file, and writes that to the disk.
pub(super) fn rename(from: &Path, to: &Path) -> Result<()> {
    let renamed = fs::rename(from, to).and_then(|()| {
        let mut parents = [from, to].into_iter().filter_map(Path::parent);
        parents.try_for_each(|it| File::open(it)?.sync_all())
    });
    renamed.with_context(|| format!("cannot rename {} to {}", from.display(), to.display()))
}

/// Writes all changes of the file system with `path` to the disk.
pub(super) fn sync(path: &Path) -> Result<()> {
    let synced = File::open(path).and_then(|it| Ok(nix::unistd::syncfs(it)?));
    synced.with_context(|| format!("cannot write {} to the disk", path.display()))
}

/// Fails unless `bytes` fit beside `path`, with some room left for the rest of the machine.
pub(super) fn require_space(path: &Path, bytes: u64) -> Result<()> {
    let room = crate::files::space(path)?.room();
    if bytes > room {
        let [needed, free] = [bytes, room].map(|it| it >> 20);
        bail!(
            "too little space for {}: it needs {needed} MiB, and {free} MiB are free",
            path.display()
        );
    }
    Ok(())
}
