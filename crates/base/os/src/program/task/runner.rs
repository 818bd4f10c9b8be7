//! `fleetd run-task SOCKET [WRAPPER]...`: the main process of a task's service.
//!
//! A *task* runs programs outside of fleetd's sandbox, in a transient service of systemd. This
//! process, the *runner*, connects to fleetd. It receives the three standard streams and then the
//! request as a line of JSON, and answers with the exit status. fleetd gives the task up by closing
//! the program's input or, if there is none, the connection.

use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, IoSliceMut, Read as _, Write as _};
use std::mem::MaybeUninit;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::Path;
use std::process::{self, ExitStatus};

use rustix::net::{RecvAncillaryBuffer, RecvAncillaryMessage, RecvFlags, recvmsg};

use super::{END_OF_STEP, Request, Step, Streams, Work};
use crate::program::start_error;

/// Carries out the request that it gets at `socket`, and reports the status there. If this process
/// is killed, fleetd notices the missing report. The result of the service would not show that,
/// because systemd counts SIGTERM as a success.
///
/// `wrapper` goes before a program that replaces the runner, as `podman exec NAME` does. It comes from
/// the unit file, so that systemd expands its variables.
///
/// # Errors
/// The connection fails. Other errors go to the task's error output.
pub fn run_task(socket: &Path, wrapper: Vec<String>) -> io::Result<()> {
    let mut connection = UnixStream::connect(socket)?;
    let streams = receive_streams(&connection)?;
    let mut line = String::new();
    BufReader::new(&connection).read_line(&mut line)?;
    let request: Request = serde_json::from_str(&line)?;
    if !request.has_input {
        let mut watched = connection.try_clone()?;
        std::thread::spawn(move || {
            // nothing more arrives, so this returns when the task is given up
            _ = watched.read(&mut [0]);
            process::exit(0);
        });
    }
    let mut errors = File::from(streams[2].try_clone()?);
    // A program that replaces the runner sends no report. So ask `TaskSocket::hand_over` first:
    // until that has answered, fleetd knows that the program has not run.
    if matches!(request.work, Work::Become(_)) {
        connection.write_all(b"?")?;
        connection.read_exact(&mut [0])?;
    }
    match request.carry_out(streams, wrapper) {
        // ignore a failure: the task was given up
        Ok(status) => _ = connection.write_all(&status.into_raw().to_be_bytes()),
        Err(error) => writeln!(errors, "{error}")?,
    }
    Ok(())
}

fn receive_streams(connection: &UnixStream) -> io::Result<Streams> {
    let mut space = [MaybeUninit::uninit(); rustix::cmsg_space!(ScmRights(3))];
    let (mut messages, mut byte) = (RecvAncillaryBuffer::new(&mut space), [0]);
    let buffers = &mut [IoSliceMut::new(&mut byte)];
    recvmsg(connection, buffers, &mut messages, RecvFlags::CMSG_CLOEXEC)?;
    let descriptors: Vec<OwnedFd> = match messages.drain().next() {
        Some(RecvAncillaryMessage::ScmRights(descriptors)) => descriptors.collect(),
        _ => Vec::new(),
    };
    Streams::try_from(descriptors).map_err(|_| io::Error::other("fleetd has refused the task"))
}

impl Request {
    fn carry_out(self, streams: Streams, wrapper: Vec<String>) -> io::Result<ExitStatus> {
        for (path, text) in &self.files {
            fs::write(path, text)?;
        }
        match self.work {
            Work::One(step) => step.run(streams),
            Work::Each(steps) => run_each(steps, streams),
            Work::Become(step) => process::exit(execute(&[wrapper, step.line].concat(), streams)),
        }
    }
}

/// Runs all steps, whatever their exit status. Each step writes its output and its errors to
/// `output`, followed by [`END_OF_STEP`].
fn run_each(steps: Vec<Step>, streams: Streams) -> io::Result<ExitStatus> {
    let [input, output, _] = streams;
    let mut separators = File::from(output.try_clone()?);
    for step in steps {
        step.run([input.try_clone()?, output.try_clone()?, output.try_clone()?])?;
        write!(separators, "{END_OF_STEP}")?;
    }
    Ok(ExitStatus::default())
}

impl Step {
    fn run(self, [input, output, errors]: Streams) -> io::Result<ExitStatus> {
        let (program, arguments) = self.line.split_first().ok_or(io::ErrorKind::InvalidInput)?;
        let mut command = crate::command!(program);
        command.args(arguments).envs(self.variables);
        command.stdin(input).stdout(output).stderr(errors);
        let child = command.as_std_mut().spawn();
        let mut child = child.map_err(|error| start_error(&command, &error))?;
        // close the command's copies of the streams, so that fleetd notices when the program closes
        // a stream
        drop(command);
        child.wait()
    }
}

/// Replaces this process with a program. If that fails, it returns the exit code of a shell.
fn execute(line: &[String], [input, output, errors]: Streams) -> i32 {
    let program = line.first().map_or("", String::as_str);
    let mut command = process::Command::new(program);
    command.args(line.iter().skip(1));
    command.envs(std::env::current_dir().map(|directory| ("PWD", directory)));
    let error = command.stdin(input).stdout(output).stderr(errors).exec();
    // this process has the program's streams by now
    if error.kind() == io::ErrorKind::NotFound {
        eprintln!("{program}: not found");
        return 127;
    }
    eprintln!("{program}: {error}");
    126
}
