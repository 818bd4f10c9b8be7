//! The socket at which one task gets its request. Only a process of the task's service gets an answer.
//!
//! A *task* runs programs in a transient service of systemd. The main process of that service, the
//! *runner*, is `fleetd run-task SOCKET`.

use std::fs::{self, Permissions};
use std::io::{self, IoSlice};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;

use nix::sys::socket::{ControlMessage, MsgFlags, sendmsg};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, Interest};
use tokio::net::{UnixListener, UnixStream};
use tokio::process::ChildStdout;

use super::{Request, Step, Streams, Work};

const DIRECTORY: &str = "/run/fleet";

/// systemd keeps track of processes in one of these hierarchies: that of cgroup v2, or its own of v1.
const HIERARCHIES: [&str; 2] = ["", "name=systemd"];

/// The user of a task's service.
#[derive(Debug, Clone, Copy)]
pub enum Peer {
    /// Only root may connect.
    Root,
    /// The user is not known yet, so every user may connect.
    AnyUser,
}

/// The socket of one task. Dropping it removes its file.
pub struct TaskSocket {
    listener: UnixListener,
    path: PathBuf,
    service: String,
}

impl TaskSocket {
    /// Listens for the runner of `service`. `id` tells the socket from those of other tasks.
    pub fn bind(id: &str, service: String, peer: Peer) -> io::Result<TaskSocket> {
        let path = Path::new(DIRECTORY).join(format!("task-{id}.sock"));
        let listener = UnixListener::bind(&path).map_err(|error| {
            let message = format!("cannot create the socket of a task in {DIRECTORY}: {error}");
            io::Error::new(error.kind(), message)
        })?;
        let socket = TaskSocket {
            listener,
            path,
            service,
        };
        let mode = match peer {
            Peer::Root => 0o600,
            Peer::AnyUser => 0o666,
        };
        fs::set_permissions(&socket.path, Permissions::from_mode(mode))?;
        Ok(socket)
    }

    /// The argument of `fleetd run-task`.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Gives the runner its request and its streams, and returns the status that it reports.
    /// `launcher` is the output of systemd-run. Fails if that ends before the runner has connected.
    pub(super) async fn serve(
        self,
        request: Request,
        streams: Streams,
        mut launcher: ChildStdout,
    ) -> io::Result<ExitStatus> {
        let mut sink = tokio::io::sink();
        let mut runner = tokio::select! {
            runner = self.accept_runner() => runner?,
            _ = tokio::io::copy(&mut launcher, &mut sink) => return Err(io::ErrorKind::NotConnected.into()),
        };
        drop(self);
        send(&mut runner, &request, streams).await?;
        Ok(ExitStatus::from_raw(runner.read_i32().await?))
    }

    /// Waits for the runner of a service that the caller starts itself, and lets it `exec` the
    /// command `line`. The program cannot run before the last step of this function.
    pub async fn hand_over(self, line: Vec<String>, streams: Streams) -> io::Result<()> {
        let request = Request {
            files: Vec::new(),
            work: Work::Become(Step {
                line,
                ..Step::default()
            }),
            has_input: true,
        };
        let mut runner = self.accept_runner().await?;
        send(&mut runner, &request, streams).await?;
        // The runner sends one byte just before the `exec`, and waits for the echo. If the
        // service's sandbox kills it earlier, this fails, and the program has certainly not run.
        let question = runner.read_u8().await?;
        runner.write_u8(question).await
    }

    async fn accept_runner(&self) -> io::Result<UnixStream> {
        loop {
            let (peer, _) = self.listener.accept().await?;
            if peer
                .peer_cred()?
                .pid()
                .is_some_and(|pid| self.is_runner(pid))
            {
                return Ok(peer);
            }
        }
    }

    fn is_runner(&self, pid: i32) -> bool {
        let groups = |pid| fs::read_to_string(format!("/proc/{pid}/cgroup"));
        if let (Ok(own), Ok(systemd)) = (groups(pid), groups(1)) {
            return is_in_service(&own, &systemd, &self.service);
        }
        // `hidepid=` may hide the process
        let list = format!("/sys/fs/cgroup/system.slice/{}/cgroup.procs", self.service);
        fs::read_to_string(list).is_ok_and(|it| it.lines().any(|line| line.parse() == Ok(pid)))
    }
}

impl Drop for TaskSocket {
    fn drop(&mut self) {
        _ = fs::remove_file(&self.path);
    }
}

async fn send(runner: &mut UnixStream, request: &Request, streams: Streams) -> io::Result<()> {
    send_streams(runner, streams).await?;
    let mut line = serde_json::to_vec(request)?;
    line.push(b'\n');
    runner.write_all(&line).await
}

/// Passes the descriptors with one byte, and closes them here.
async fn send_streams(runner: &UnixStream, streams: Streams) -> io::Result<()> {
    let descriptors = streams.each_ref().map(AsRawFd::as_raw_fd);
    let send = || {
        let (byte, rights) = (IoSlice::new(b"s"), ControlMessage::ScmRights(&descriptors));
        let (socket, flags) = (runner.as_raw_fd(), MsgFlags::MSG_NOSIGNAL);
        Ok(sendmsg::<()>(socket, &[byte], &[rights], flags, None)?)
    };
    runner.async_io(Interest::WRITABLE, send).await.map(drop)
}

/// Whether a process belongs to a service of the system, from `/proc/PID/cgroup` of the process and of
/// systemd. Only slices may lead to the service: a user can give any name to a group below `user@.service`.
fn is_in_service(process: &str, systemd: &str, service: &str) -> bool {
    HIERARCHIES.into_iter().any(|hierarchy| {
        let root = control_group(systemd, hierarchy).and_then(|it| it.strip_suffix("/init.scope"));
        let group = control_group(process, hierarchy).zip(root);
        let below = group.and_then(|(group, root)| group.strip_prefix(root));
        let mut names = below.unwrap_or_default().split('/').skip(1);
        names.find(|name| !name.ends_with(".slice")) == Some(service)
    })
}

fn control_group<'a>(groups: &'a str, controllers: &str) -> Option<&'a str> {
    let mut lines = groups.lines().filter_map(|line| line.split_once(':'));
    lines.find_map(|(_, rest)| rest.strip_prefix(controllers)?.strip_prefix(':'))
}

#[cfg(test)]
mod tests {
    use super::is_in_service;

    #[test]
    fn only_a_process_of_the_service_is_the_runner() {
        let is_runner = |groups| is_in_service(groups, "0::/init.scope\n", "a.service");
        assert!(is_runner("0::/system.slice/a.service\n"));
        assert!(is_runner("1:name=systemd:/\n0::/system.slice/a.service\n"));
        assert!(!is_runner("0::/system.slice/b.service\n"));
        assert!(!is_runner("0::/user.slice/user@1000.service/a.service\n"));
        assert!(!is_runner(""));
        let (runner, systemd) = ("0::/box/system.slice/a.service", "0::/box/init.scope");
        assert!(is_in_service(runner, systemd, "a.service"));
    }
}
