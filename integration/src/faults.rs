//! Faults of a machine: power loss, network loss, suspended programs.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};
use nix::sys::signal::Signal;

use crate::{Machine, Process, shell, wait_for};

/// Shuts down the sockets of the process `argv[1]` that are connected to the system bus, with
/// pidfd_getfd(2).
const DISCONNECT: &str = r#"
import ctypes, os, socket, sys
pid = int(sys.argv[1])
process = os.pidfd_open(pid)
closed = 0
for fd in os.listdir(f"/proc/{pid}/fd"):
    if not os.readlink(f"/proc/{pid}/fd/{fd}").startswith("socket:"):
        continue
    copy = socket.socket(fileno=ctypes.CDLL(None).syscall(438, process, int(fd), 0))
    try:
        if copy.getpeername() == "/run/dbus/system_bus_socket":
            copy.shutdown(socket.SHUT_RDWR)
            closed += 1
    except OSError:
        pass
sys.exit(closed == 0)
"#;

impl Machine {
    /// Cuts the power: no program can react, and the kernel does not close connections.
    ///
    /// # Errors
    /// A process does not end.
    pub fn kill(&self) -> Result<()> {
        self.interface.delete()?;
        self.cgroup.kill()?;
        self.wait_until_off()
    }

    /// Shuts the machine down and waits until it is off.
    ///
    /// # Errors
    /// The machine is off already, or takes longer than 100 s. systemd gives each unit 90 s.
    pub fn poweroff(&self) -> Result<()> {
        self.read(["systemctl", "--no-block", "poweroff"])?;
        self.cgroup.wait_empty(Duration::from_secs(100))?;
        self.wait_until_off()?;
        self.interface.delete()
    }

    /// Waits until the machine's process 1 has ended. An empty control group does not prove that,
    /// because the process leaves its group shortly before it ends.
    fn wait_until_off(&self) -> Result<()> {
        let what = format!("{} to be off", self.name());
        wait_for(&what, Duration::from_secs(10), || match self.leader() {
            Ok(leader) => Err(format!("process {} is ending", leader.pid)),
            Err(_) => Ok(()),
        })
    }

    /// Disconnects the machine from the network. Connections stay open, but transmit nothing.
    ///
    /// # Errors
    /// The machine is off.
    pub fn cut(&self) -> Result<()> {
        self.interface.connect(false)
    }

    /// Limits the machine's link to this many megabits per second, until its power is cut.
    ///
    /// # Errors
    /// The machine is off.
    pub fn slow_down(&self, megabits: u32) -> Result<()> {
        self.interface.limit_rate(megabits)
    }

    /// Reconnects the machine to the network.
    ///
    /// # Errors
    /// The machine is off.
    pub fn heal(&self) -> Result<()> {
        self.interface.connect(true)?;
        self.interface.end_outage()
    }

    /// Closes the connection of the machine's systemd to the system bus, as a fault of dbus-daemon
    /// does. Some versions of systemd return to the bus only when a signal tells them to.
    ///
    /// # Errors
    /// The machine is off, or systemd is not on the bus.
    pub fn disconnect_systemd(&self) -> Result<()> {
        let mut script = Command::new("python3");
        script.args(["-c", DISCONNECT, &self.leader()?.pid.to_string()]);
        shell::read(&mut script).map(drop)
    }

    /// Suspends all processes of a program (SIGSTOP) and returns their number.
    ///
    /// # Errors
    /// No process of that name runs.
    pub fn freeze(&self, program: &str) -> Result<usize> {
        self.signal(program, Signal::SIGSTOP)
    }

    /// Resumes all processes of a program (SIGCONT) and returns their number.
    ///
    /// # Errors
    /// No process of that name runs.
    pub fn thaw(&self, program: &str) -> Result<usize> {
        self.signal(program, Signal::SIGCONT)
    }

    /// Sends a signal to all processes of a program and returns their number.
    ///
    /// # Errors
    /// No process of that name runs.
    pub fn signal(&self, program: &str, signal: Signal) -> Result<usize> {
        let mut reached = 0;
        for process in self.processes(program) {
            // a process that has just ended does not count
            reached += usize::from(process.signal(signal)?);
        }
        ensure!(reached > 0, "no process {program} runs on {}", self.name());
        Ok(reached)
    }

    /// The processes of a program on the machine.
    pub fn processes(&self, program: &str) -> Vec<Process> {
        // the kernel keeps 15 bytes of a program's name
        let short = &program.as_bytes()[..program.len().min(15)];
        let has_name = |process: &Process| {
            process
                .program()
                .is_some_and(|name| name.as_bytes() == short)
        };
        self.cgroup
            .processes()
            .into_iter()
            .filter(has_name)
            .collect()
    }

    /// Suspends the whole machine, as a hypervisor does. Its clock keeps running.
    ///
    /// # Errors
    /// The machine is off.
    pub fn pause(&self) -> Result<()> {
        self.cgroup.freeze(true)
    }

    /// Resumes a paused machine.
    ///
    /// # Errors
    /// The machine is off.
    pub fn resume(&self) -> Result<()> {
        self.cgroup.freeze(false)
    }
}
