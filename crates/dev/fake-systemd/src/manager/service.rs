//! The states of a service, from `ExecStartPre=` to `RestartSec=` (systemd.service(5)).

use std::time::Duration;

use tokio::time::Instant;
use unitfile::UnitName;

use super::Manager;
use super::jobs::JobType;
use crate::definition::{Command, ServiceType};
use crate::unit::{Event, Failure, State};

/// The exit status of a process whose credentials systemd cannot read.
const EXIT_CREDENTIALS: u8 = 243;
const SIGTERM: u8 = 15;

impl Manager {
    pub(crate) fn start_service(&mut self, name: &UnitName) {
        // no process begins if an environment file is missing
        if self
            .definition(name)
            .service
            .environment_files
            .iter()
            .all(|path| path.exists())
        {
            self.begin_invocation(name);
        }
        let unit = self.unit(name);
        (unit.failure, unit.is_stopped) = (None, false);
        if !std::mem::take(&mut unit.is_restarting) {
            unit.restarts = 0;
        }
        match self.definition(name).service.start_pre {
            Some(command) => self.run_command(name, command, State::StartPre),
            None => self.run_main_command(name),
        }
    }

    pub(crate) fn stop_service(&mut self, name: &UnitName) {
        self.unit(name).is_stopped = true;
        match self.state(name) {
            State::AutoRestart => self.set_state(name, State::Dead),
            State::StartPre | State::Start => self.terminate(name),
            State::Running | State::Exited => self.run_stop_command(name),
            _ => {}
        }
    }

    /// Handles the end of the command that the service waits for.
    pub(crate) fn process_ended(&mut self, name: &UnitName, mut failure: Option<Failure>) {
        let (state, definition) = (self.state(name), self.definition(name));
        let unit = self.unit(name);
        match state {
            State::Start if definition.service.service_type == ServiceType::Notify => {
                failure = failure.or(Some(Failure::Protocol));
            }
            State::StartPre | State::Start | State::Running | State::Stop | State::StopSigterm => {}
            _ => return,
        }
        unit.failure = unit.failure.or(failure);
        // the main process can remain only if the command that has ended is `ExecStop=`
        unit.has_main_process &= state == State::Stop;
        if let Some(attempt) = &mut unit.attempt {
            attempt.has_exited |= state == State::Running;
        }
        match state {
            State::Stop => self.terminate(name),
            State::StopSigterm => self.end_run(name),
            _ if failure.is_some() => self.end_run(name),
            State::StartPre => self.run_main_command(name),
            _ if definition.service.remain_after_exit => self.set_state(name, State::Exited),
            _ => self.run_stop_command(name),
        }
    }

    pub(crate) fn service_ready(&mut self, name: &UnitName) {
        if self.state(name) == State::Start {
            self.set_state(name, State::Running);
        }
    }

    /// Lets a service wait for the rest of its `RestartSec=`.
    pub(crate) fn schedule_restart(&mut self, name: &UnitName) {
        let unit = self.unit(name);
        let delay = unit.loaded.definition.service.restart_delay;
        let elapsed = unit.down_at.map(|it| it.elapsed()).unwrap_or_default();
        // without a pause, a service that ends at once would keep the manager busy forever
        let remaining = delay.saturating_sub(elapsed).max(Duration::from_millis(1));
        self.expect(name, Event::RestartDue, Some(remaining));
    }

    /// Restarts a service whose `RestartSec=` is over, and with it the units that require it.
    pub(crate) fn restart_service(&mut self, name: &UnitName) {
        if self.jobs.get(name) == Some(JobType::Stop) {
            return;
        }
        if self.enqueue(name, JobType::Restart).is_ok() {
            let unit = self.unit(name);
            (unit.restarts, unit.is_restarting) = (unit.restarts + 1, true);
        } else {
            let unit = self.unit(name);
            (unit.failure, unit.is_stopped) = (unit.failure.or(Some(Failure::Resources)), true);
            self.end_run(name);
        }
    }

    fn run_main_command(&mut self, name: &UnitName) {
        let service = &self.definition(name).service;
        let Some(command) = service.start else {
            // the unit file has gone during `ExecStartPre=`
            self.unit(name).failure = Some(Failure::Resources);
            return self.end_run(name);
        };
        self.unit(name).has_main_process = true;
        match (service.service_type, self.notify_program.clone()) {
            (ServiceType::Oneshot, _) => self.run_command(name, command, State::Start),
            _ if name.as_str() == fence_guard::SERVICE => {
                self.run_guard(name);
                self.set_state(name, State::Running);
            }
            (ServiceType::Notify, Some(program)) => {
                self.run_program(name, &program);
                self.set_state(name, State::Start);
            }
            (ServiceType::Notify, None) if command.succeeds => {
                let command = Command {
                    duration: command.duration.filter(|it| !it.is_zero()),
                    ..command
                };
                self.run_command(name, command, State::Running);
            }
            (ServiceType::Notify, None) => self.run_command(name, command, State::Start),
            (ServiceType::Simple, _) => self.run_command(name, command, State::Running),
        }
    }

    fn run_stop_command(&mut self, name: &UnitName) {
        match self.definition(name).service.stop {
            Some(command) => self.run_command(name, command, State::Stop),
            None => self.terminate(name),
        }
    }

    /// Starts a command, during which the service has this state.
    fn run_command(&mut self, name: &UnitName, command: Command, state: State) {
        let service = &self.definition(name).service;
        if !service.environment_files.iter().all(|path| path.exists()) {
            let unit = self.unit(name);
            unit.failure = unit.failure.or(Some(Failure::Resources));
            return match state {
                State::Stop => self.terminate(name),
                _ => self.end_run(name),
            };
        }
        if state != State::Stop && !service.credentials.iter().all(|path| path.exists()) {
            let failure = Some(Failure::ExitStatus(EXIT_CREDENTIALS));
            self.expect(name, Event::ProcessEnded(failure), Some(Duration::ZERO));
        } else {
            let failure = (!command.succeeds).then_some(Failure::ExitStatus(1));
            self.expect(name, Event::ProcessEnded(failure), command.duration);
        }
        self.set_state(name, state);
    }

    /// Sends SIGTERM to the remaining process. That counts as a failure during `ExecStartPre=` and
    /// with `Type=oneshot`, and as a clean end otherwise.
    fn terminate(&mut self, name: &UnitName) {
        let is_oneshot = self.definition(name).service.service_type == ServiceType::Oneshot;
        let unit = self.unit(name);
        let is_preparing = unit.state == State::StartPre;
        if !is_preparing && !unit.has_main_process {
            return self.end_run(name);
        }
        let failure = (is_preparing || is_oneshot).then_some(Failure::Signal(SIGTERM));
        self.expect(name, Event::ProcessEnded(failure), Some(Duration::ZERO));
        self.set_state(name, State::StopSigterm);
    }

    /// Ends the run of a service without processes, and applies `Restart=`.
    fn end_run(&mut self, name: &UnitName) {
        let service = &self.definition(name).service;
        let is_stop_queued = self.jobs.get(name) == Some(JobType::Stop);
        let unit = self.unit(name);
        unit.has_main_process = false;
        let (state, may_restart) = match unit.failure {
            Some(_) => (State::Failed, service.restart_on_failure),
            None => (State::Dead, service.restart_on_success),
        };
        let restarts = may_restart && !unit.is_stopped && !is_stop_queued;
        self.set_state(name, state);
        if restarts {
            // a service that has failed without a process has not changed its state
            self.unit(name).down_at = Some(Instant::now());
            self.schedule_restart(name);
            self.set_state(name, State::AutoRestart);
        }
    }
}
