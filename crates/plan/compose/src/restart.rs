//! What happens when the container of a service exits.
//!
//! Compose reads `restart: on-failure:3`, and Swarm reads `deploy.restart_policy`, which takes
//! precedence here. A service is a *job* if another one waits for its successful completion.

use crate::Converter;
use crate::lifecycle::COMPLETED;
use crate::unit::Unit;
use crate::yaml::Node;

/// The default `RestartSec=`. It is constant, although Docker's pause grows from 100 ms to a
/// minute: unlike Docker, `RestartSteps=` would not shrink the pause when the container runs again.
const PAUSE: &str = "2s";

#[derive(Clone, Copy, PartialEq)]
enum Restart {
    No,
    OnFailure,
    Always,
}

/// Permits `attempts` restarts within the `window`. Without a positive number, there is no limit.
fn add_start_limit(unit: &mut Unit, attempts: &str, window: Option<&str>) {
    if let Ok(attempts @ 1..) = attempts.parse::<u32>() {
        // systemd counts the first start too
        let starts = attempts.saturating_add(1);
        unit.add_to("Unit", "StartLimitBurst", &starts.to_string());
        unit.add_to(
            "Unit",
            "StartLimitIntervalSec",
            window.unwrap_or("infinity"),
        );
    } else {
        unit.add_to("Unit", "StartLimitIntervalSec", "0");
    }
}

impl Converter<'_> {
    pub(crate) fn convert_restart(
        &mut self,
        name: &str,
        service: &mut Node,
        deploy: &mut Node,
        unit: &mut Unit,
    ) {
        let mut policy = deploy.take("restart_policy").unwrap_or_default();
        let text = policy
            .take_text("condition")
            .or(service.take_text("restart"))
            .unwrap_or_default();
        let (condition, attempts) = text.split_once(':').unwrap_or((&text, ""));
        let is_job = self.is_awaited(name, COMPLETED);
        let restart = match condition {
            "no" | "none" | "false" => Restart::No,
            "on-failure" => Restart::OnFailure,
            "" if is_job || !deploy.is_map() => Restart::No,
            // the default of a `restart_policy` without a `condition`
            "" if policy.is_map() => Restart::Always,
            "" => self.default_restart(name, deploy),
            _ if is_job => {
                self.note(
                    service,
                    format!("{name} is awaited as a job, so it restarts only after a failure"),
                );
                Restart::OnFailure
            }
            "always" | "unless-stopped" | "any" => Restart::Always,
            other => {
                let remedy = "use no, always, on-failure or unless-stopped";
                self.report(
                    service,
                    format!("{name} has the unknown restart policy {other:?}; {remedy}"),
                );
                Restart::No
            }
        };
        if is_job {
            unit.add_to("Service", "Type", "oneshot");
            unit.add_to("Service", "RemainAfterExit", "yes");
        }
        self.note_early_exit(name, restart, is_job);
        let [delay, limit, window] =
            ["delay", "max_attempts", "window"].map(|key| policy.take_text(key));
        self.report_rest(policy, &format!("{name}.deploy.restart_policy"));
        match restart {
            Restart::No => return,
            Restart::OnFailure => unit.add_to("Service", "Restart", "on-failure"),
            Restart::Always => unit.add_to("Service", "Restart", "always"),
        }
        unit.add_to("Service", "RestartSec", delay.as_deref().unwrap_or(PAUSE));
        add_start_limit(
            unit,
            limit.as_deref().unwrap_or(attempts),
            window.as_deref(),
        );
    }

    /// Chooses the policy of a service that has `deploy` but names none. Swarm restarts by default,
    /// and Compose does not. The file counts as a Swarm stack if any `deploy` has a key other than
    /// `resources`, which both read.
    fn default_restart(&mut self, name: &str, deploy: &Node) -> Restart {
        let deploys = self.services.values().filter_map(|it| it.get("deploy"));
        let (restart, effect) = if deploys.flat_map(Node::keys).all(|it| it == "resources") {
            (
                Restart::No,
                "is not restarted, as with Compose but not Swarm",
            )
        } else {
            (
                Restart::Always,
                "always restarts, as with Swarm but not Compose",
            )
        };
        self.note(
            deploy,
            format!("{name} {effect}; set \"restart\" to choose"),
        );
        restart
    }

    /// Adds a note if the container is likely to exit soon after its start. That fails a
    /// deployment, whereas `docker compose up` succeeds. The file does not say which containers
    /// exit, so this is a guess.
    fn note_early_exit(&mut self, name: &str, restart: Restart, is_job: bool) {
        let Some(service) = self.services.get(name) else {
            return;
        };
        let has = |keys: &[&str]| keys.iter().any(|key| service.get(key).is_some());
        let may_be_job = has(&["command", "entrypoint", "restart", "depends_on"])
            && !has(&["ports", "expose", "healthcheck"]);
        let mut needed = service
            .get("depends_on")
            .into_iter()
            .flat_map(Node::children);
        let starts_early = needed.any(|dependency| {
            dependency
                .get("condition")
                .is_none_or(|condition| condition.text() == "service_started")
        });
        let message = match restart {
            Restart::No if is_job => return,
            _ if is_job => format!(
                "a failure of {name} can fail the deployment, even if a later attempt would succeed"
            ),
            Restart::No | Restart::OnFailure if may_be_job => format!(
                "if {name} exits when its work is done, add Type=oneshot and RemainAfterExit=yes in [Service]; otherwise its exit fails the deployment"
            ),
            Restart::OnFailure | Restart::Always if starts_early => format!(
                "if {name} keeps crashing until its dependencies are ready, the deployment fails; wait for them with \"condition: service_healthy\""
            ),
            _ => return,
        };
        self.result.notes.insert(service.problem(message));
    }
}
