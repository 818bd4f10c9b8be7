//! A task's end of a session.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::Shutdown;
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;

use anyhow::{Context, Result, bail};
use model::MachineId;
use os::program::{Command, find};

use super::{read_line, write_line};
use crate::protocol::{Reading, Session, socket_path};

/// Names the session of `fleetd volume connect`.
const VARIABLE: &str = "FLEET_SESSION";

/// The size to which pipes are enlarged. A pipe of the default size holds only one write of SFTP,
/// which then wakes each process on its way.
const PIPE_BYTES: usize = 1 << 20;

/// An open session.
pub(super) type Connection = BufReader<UnixStream>;

/// Opens a session with another machine.
pub(super) fn open(machine: &MachineId, session: &Session) -> Result<Connection> {
    let mut stream = UnixStream::connect(socket_path()).context("cannot reach fleetd")?;
    write_line(&mut stream, &(machine, session))?;
    let mut connection = BufReader::with_capacity(256 << 10, stream);
    match read_line::<Result<(), String>>(&mut connection)? {
        Ok(()) => Ok(connection),
        Err(problem) => bail!("machine {}: {problem}", machine.short()),
    }
}

/// Returns the command line that a program runs in place of ssh to open a session.
pub(super) fn remote_shell(
    program: &mut Command,
    machine: &MachineId,
    session: &Session,
) -> Result<String> {
    program.env(VARIABLE, serde_json::to_string(&(machine, session))?);
    Ok(format!(
        "'{}' volume connect",
        os::program::own_program().display()
    ))
}

/// `fleetd volume connect`: connects the standard streams with a session. rsync appends a host and the
/// command that it expects there.
pub(super) fn relay(arguments: &[String]) -> Result<()> {
    let (machine, mut session): (MachineId, Session) =
        serde_json::from_str(&std::env::var(VARIABLE)?)?;
    if let Session::Read {
        reading: Reading::Rsync(remote),
        ..
    } = &mut session
    {
        *remote = arguments.get(2..).unwrap_or_default().to_vec();
    }
    let mut connection = open(&machine, &session)?;
    os::file::widen_pipe(io::stdin(), PIPE_BYTES);
    let mut stream = connection.get_ref().try_clone()?;
    std::thread::spawn(move || {
        // ignore errors: the other direction reports the end of the session
        let _ = pass_on(&mut io::stdin().lock(), &mut stream);
        let _ = stream.shutdown(Shutdown::Write);
    });
    Ok(pass_on(&mut connection, &mut raw_output()?)?)
}

/// Copies what has arrived. `io::copy` would splice, which blocks the other direction of a socket.
fn pass_on(from: &mut impl BufRead, to: &mut impl Write) -> io::Result<()> {
    let mut buffer = vec![0; 256 << 10];
    loop {
        match Read::read(from, &mut buffer)? {
            0 => return Ok(()),
            length => to.write_all(&buffer[..length])?,
        }
    }
}

/// The standard output, without its buffer for lines.
pub(super) fn raw_output() -> io::Result<File> {
    Ok(io::stdout().as_fd().try_clone_to_owned()?.into())
}

/// Tells fleetd that this task serves its session. An error before that reaches the other machine.
pub(super) fn accept() -> Result<File> {
    let mut output = raw_output()?;
    output.write_all(b"\n")?;
    Ok(output)
}

/// Accepts the session, and lets a program serve it.
pub(super) fn hand_over(program: &mut Command) -> Result<()> {
    use std::os::unix::process::CommandExt;
    let path = find(program.as_std().get_program())?;
    os::file::widen_pipe(io::stdin(), PIPE_BYTES);
    accept()?;
    Err(program.as_std_mut().exec()).with_context(|| format!("cannot run {}", path.display()))
}
