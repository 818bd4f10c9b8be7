//! The pipes or the terminal between fleetd and a command.
//!
//! They are real pipes, so that a command can also open `/dev/stdin` and `/dev/stderr`.

use std::fs::{File, OpenOptions, Permissions};
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};

use api_types::v2::exec::{MAX_FRAME_BYTES, Terminal, WindowSize};
use nix::fcntl::OFlag;
use nix::pty::{grantpt, posix_openpt, ptsname_r, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};
use tokio::net::unix::pipe::{Receiver, Sender};

/// The ends that fleetd uses.
pub(super) struct Streams {
    pub(super) input: Sender,
    pub(super) output: Receiver,
    /// None with a terminal.
    pub(super) errors: Option<Receiver>,
    pub(super) terminal: Option<OwnedFd>,
}

/// The ends for the command. The output ends only after they are dropped.
pub(super) struct CommandEnds {
    /// The lines of `[Service]` with which systemd opens them by their paths.
    pub(super) options: String,
    files: [File; 3],
}

impl CommandEnds {
    /// Returns copies for the command's task.
    pub(super) fn duplicate(&self) -> io::Result<os::program::Streams> {
        let [input, output, errors] = self.files.each_ref().map(File::try_clone);
        Ok([input?.into(), output?.into(), errors?.into()])
    }
}

impl Streams {
    pub(super) fn open(terminal: Option<&Terminal>) -> io::Result<(Streams, CommandEnds)> {
        terminal.map_or_else(open_pipes, open_terminal)
    }
}

fn open_pipes() -> io::Result<(Streams, CommandEnds)> {
    let (stdin, input) = io::pipe()?;
    let (output, stdout) = io::pipe()?;
    let (errors, stderr) = io::pipe()?;
    os::file::widen_pipe(&stdin, MAX_FRAME_BYTES);
    os::file::widen_pipe(&stdout, MAX_FRAME_BYTES);
    let files = [OwnedFd::from(stdin), stdout.into(), stderr.into()].map(File::from);
    let mut options = String::new();
    for (stream, file) in ["Input", "Output", "Error"].into_iter().zip(&files) {
        // the open mode is safe: only a process that has the pipe can reach it in /proc
        file.set_permissions(Permissions::from_mode(0o666))?;
        let (process, number) = (std::process::id(), file.as_raw_fd());
        options += &format!("Standard{stream}=file:/proc/{process}/fd/{number}\n");
    }
    let streams = Streams {
        input: Sender::from_owned_fd(input.into())?,
        output: Receiver::from_owned_fd(output.into())?,
        errors: Some(Receiver::from_owned_fd(errors.into())?),
        terminal: None,
    };
    Ok((streams, CommandEnds { options, files }))
}

fn open_terminal(terminal: &Terminal) -> io::Result<(Streams, CommandEnds)> {
    let flags = OFlag::O_RDWR | OFlag::O_NOCTTY | OFlag::O_CLOEXEC | OFlag::O_NONBLOCK;
    let master = posix_openpt(flags)?;
    grantpt(&master)?;
    unlockpt(&master)?;
    let path = ptsname_r(&master)?;
    let mut open = OpenOptions::new();
    open.read(true)
        .write(true)
        .custom_flags(OFlag::O_NOCTTY.bits());
    let ends = CommandEnds {
        options: format!(
            "TTYPath={path}\nStandardInput=tty-force\nStandardOutput=tty\nStandardError=tty\n"
        ),
        files: [open.open(&path)?, open.open(&path)?, open.open(&path)?],
    };
    resize(&master, terminal.size);
    let copy = || master.as_fd().try_clone_to_owned();
    let streams = Streams {
        input: Sender::from_owned_fd_unchecked(copy()?)?,
        output: Receiver::from_owned_fd_unchecked(copy()?)?,
        errors: None,
        terminal: Some(copy()?),
    };
    Ok((streams, ends))
}

/// Sets the size of a terminal. The kernel tells the command.
pub(super) fn resize(terminal: impl AsFd, size: WindowSize) {
    let size = Winsize {
        ws_row: size.rows,
        ws_col: size.columns,
        ws_xpixel: 0,
        ws_ypixel: 0,
    };
    if let Err(error) = tcsetwinsize(terminal, size) {
        tracing::debug!(%error, "cannot resize a terminal");
    }
}
