//! When a service starts, stops and counts as healthy, and Swarm's `deploy`.

use crate::Converter;
use crate::unit::Unit;
use crate::yaml::{Node, Value};

const HEALTHY: &str = "service_healthy";
pub(crate) const COMPLETED: &str = "service_completed_successfully";

const HEALTH_OPTIONS: [(&str, &str); 4] = [
    ("interval", "HealthInterval"),
    ("timeout", "HealthTimeout"),
    ("retries", "HealthRetries"),
    ("start_period", "HealthStartPeriod"),
];

impl Converter<'_> {
    pub(crate) fn convert_lifecycle(&mut self, name: &str, service: &mut Node, unit: &mut Unit) {
        let mut dependencies = service.take_entries("depends_on");
        for link in service.take_items("links") {
            let needed = link.text().split(':').next().unwrap_or_default();
            if self.services.contains_key(needed) {
                dependencies.push((needed.to_owned(), link));
            } else {
                self.note(
                    &link,
                    format!("there is no service {needed:?}, so the link is left out"),
                );
            }
        }
        for (needed, condition) in dependencies {
            self.convert_dependency(&needed, &condition, unit);
        }
        if let Some(check) = service.take("healthcheck") {
            self.convert_health_check(name, check, unit);
        }
        if let Some(period) = service.take("stop_grace_period") {
            self.convert_stop_period(&period, unit);
        }
        let mut deploy = service.take("deploy").unwrap_or_default();
        self.convert_restart(name, service, &mut deploy, unit);
        if self.is_awaited(name, HEALTHY) {
            unit.add("Notify", "healthy");
            unit.add_to("Service", "TimeoutStartSec", "15min");
        }
        service.take("scale");
        self.convert_deploy(name, deploy, unit);
    }

    /// The number of instances.
    pub(crate) fn replicas(&self, name: &str) -> u32 {
        let service = self.services.get(name);
        let number = service.and_then(|service| service.get("deploy")?.get("replicas"));
        let scale = service.and_then(|service| service.get("scale"));
        scale
            .or(number)
            .and_then(|count| count.text().parse().ok())
            .unwrap_or(1)
    }

    /// Whether another service depends on this one with a condition.
    pub(crate) fn is_awaited(&self, name: &str, condition: &str) -> bool {
        let services = self.services.values();
        let mut conditions =
            services.filter_map(|service| service.get("depends_on")?.get(name)?.get("condition"));
        conditions.any(|awaited| awaited.text() == condition)
    }

    /// Converts one entry of `depends_on` to `After=` and usually `Wants=`. `Requires=` would
    /// restart the clients of a database with it, so it is used only for an awaited job and for
    /// `restart: true`.
    fn convert_dependency(&mut self, needed: &str, details: &Node, unit: &mut Unit) {
        self.note_ignored(
            details,
            &format!("depends_on.{needed}"),
            &["condition", "required", "restart"],
        );
        if self.left_out.contains(needed) || self.replicas(needed) == 0 {
            return self.note(
                details,
                format!("{needed} does not run, so the start does not wait for it"),
            );
        }
        if !self.services.contains_key(needed) {
            return self.report(
                details,
                format!("there is no service {needed:?}; correct \"depends_on\""),
            );
        }
        if let Some(condition) = details.get("condition")
            && !["service_started", HEALTHY, COMPLETED].contains(&condition.text())
        {
            let message = format!("condition must be service_started, {HEALTHY} or {COMPLETED}");
            self.report(condition, message);
        }
        let (own_name, replicas) = (self.own_name(needed), self.replicas(needed));
        let is_optional = details
            .get("required")
            .is_some_and(|required| !required.is_true());
        let follows_restarts = details.get("restart").is_some_and(Node::is_true);
        let awaits_job = details
            .get("condition")
            .is_some_and(|condition| condition.text() == COMPLETED);
        let is_required = !is_optional && (awaits_job || follows_restarts);
        let instance = if replicas > 1 { "@1" } else { "" };
        let service = format!("{own_name}{instance}.service");
        unit.add_to(
            "Unit",
            if is_required { "Requires" } else { "Wants" },
            &service,
        );
        if is_optional && follows_restarts {
            unit.add_to("Unit", "PartOf", &service);
        }
        unit.add_to("Unit", "After", &service);
    }

    fn convert_health_check(&mut self, name: &str, mut check: Node, unit: &mut Unit) {
        let test = check.take("test").unwrap_or_default();
        let items = test.clone().into_items();
        let words = Vec::from_iter(items.iter().map(Node::text));
        let json = |words: &[&str]| serde_json::to_string(words).unwrap_or_default();
        let shell = |line: &str| match line.trim() {
            // the generator would remove the quotes at the ends
            line if line.contains(['"', '\'', '\n', '\\']) => json(&["CMD-SHELL", line]),
            line => line.to_owned(),
        };
        let is_disabled = check.take_flag("disable") || matches!(words[..], ["NONE"]);
        if is_disabled {
            unit.add_argument("--no-healthcheck");
            return;
        }
        let command = match (&test.value, &words[..]) {
            (_, []) => None,
            (Value::Text(line), _) => Some(shell(line)),
            (_, ["CMD-SHELL", line @ ..]) => Some(shell(&line.join(" "))),
            // podman gives a list of one word to a shell
            (_, ["CMD", program]) => Some(format!("CMD {program}")),
            (_, ["CMD", words @ ..]) => Some(json(words)),
            _ => return self.report(&test, "the test must begin with CMD, CMD-SHELL or NONE"),
        };
        if let Some(command) = command {
            unit.add("HealthCmd", &command);
            // Compose's default; the cluster's would give up on a slow program sooner
            if check.get("interval").is_none() {
                unit.add("HealthInterval", "30s");
            }
            self.note(&check, "an unhealthy container is restarted, unlike with Compose; HealthCheckAction=report in [X-Fleet] prevents that");
        } else {
            self.note(
                &check,
                "the cluster does not use the check of an image; add \"test\"",
            );
        }
        for (key, option) in HEALTH_OPTIONS {
            // Docker takes 0 for the default, and podman refuses it
            if let Some(value) = check
                .take_text(key)
                .filter(|value| value != "0" && value != "0s")
            {
                unit.add(option, &value);
            }
        }
        // the cluster checks a starting unit often anyway
        check.take("start_interval");
        self.report_rest(check, &format!("{name}.healthcheck"));
    }

    fn convert_stop_period(&mut self, period: &Node, unit: &mut Unit) {
        let Some(seconds) = model::parse_time_span(period.text()) else {
            return self.report(period, "expected a duration such as 1m30s");
        };
        unit.add_argument(&format!("--stop-timeout={seconds}"));
        unit.add_to(
            "Service",
            "TimeoutStopSec",
            &seconds.saturating_add(10).to_string(),
        );
    }

    /// Converts `deploy`: instances, updates, placement, resources and labels. `take` removes each
    /// key that is handled, even if it needs no option. The remaining keys are reported at the end.
    fn convert_deploy(&mut self, name: &str, mut deploy: Node, unit: &mut Unit) {
        let mut add = |option, value: &str| unit.add_to("X-Fleet", option, value);
        deploy.take("replicas");
        let replicas = self.replicas(name);
        if replicas != 1 {
            add("Instances", &replicas.to_string());
        }
        match deploy.take("mode") {
            Some(mode) if mode.text() == "global" => add("Global", "true"),
            Some(mode) if mode.text() != "replicated" => self.report(
                &mode,
                "jobs are not converted; add Type=oneshot in [Service]",
            ),
            _ => {}
        }
        let mut updates = deploy.take("update_config").unwrap_or_default();
        self.convert_update_config(&mut updates, replicas, unit);
        let mut placement = deploy.take("placement").unwrap_or_default();
        for constraint in placement.take_items("constraints") {
            self.convert_constraint(&constraint, unit);
        }
        let mut resources = deploy.take("resources").unwrap_or_default();
        let mut limits = resources.take("limits").unwrap_or_default();
        let mut reserved = resources.take("reservations").unwrap_or_default();
        let values = [
            ("cpus", limits.take_text("cpus")),
            ("memory", limits.take_text("memory")),
            ("pids-limit", limits.take_text("pids")),
            ("memory-reservation", reserved.take_text("memory")),
        ];
        for (argument, value) in values {
            if let Some(value) = value {
                unit.add_argument(&format!("--{argument}={value}"));
            }
        }
        for (label, value) in deploy.take_entries("labels") {
            unit.add_words("Label", &[format!("{label}={}", value.text())]);
        }
        let parts = [
            ("", deploy),
            (".update_config", updates),
            (".placement", placement),
            (".resources", resources),
            (".resources.limits", limits),
            (".resources.reservations", reserved),
        ];
        for (path, rest) in parts {
            self.report_rest(rest, &format!("{name}.deploy{path}"));
        }
    }

    fn convert_update_config(&mut self, updates: &mut Node, replicas: u32, unit: &mut Unit) {
        let mut add = |option, value: &str| unit.add_to("X-Fleet", option, value);
        match updates.take_text("parallelism").as_deref() {
            // all at once
            Some("0") => add("UpdateParallelism", &replicas.max(1).to_string()),
            Some(number) => add("UpdateParallelism", number),
            None => {}
        }
        let (monitor, delay) = (updates.take_text("monitor"), updates.take_text("delay"));
        if let Some(time) = monitor.or(delay) {
            add("UpdateSettleSec", &time);
        }
        // the cluster rolls back anyway; any other action remains, and is reported
        if updates
            .get("failure_action")
            .is_some_and(|action| action.text() == "rollback")
        {
            updates.take("failure_action");
        }
        if let Some(order) = updates.take("order")
            && order.text() != "stop-first"
        {
            let message = "an update stops each instance before it starts its new version, unless you add UpdateOrder=start-first in [X-Fleet]";
            self.note(&order, message);
        }
    }

    /// Converts a placement constraint: `node.labels.disk == ssd` becomes `MachineMetadata=disk=ssd`.
    fn convert_constraint(&mut self, constraint: &Node, unit: &mut Unit) {
        let text = constraint.text().replace(' ', "");
        match text.strip_prefix("node.labels.") {
            Some(equal) if equal.contains("==") => {
                unit.add_to("X-Fleet", "MachineMetadata", &equal.replacen("==", "=", 1));
            }
            Some(unequal) if unequal.contains("!=") => {
                unit.add_to("X-Fleet", "Constraint", unequal);
            }
            _ if text == "node.platform.os==linux" => {}
            _ if text.starts_with("node.role") => {
                let message = "machines have no roles, so any of them may run the service; it stays with its data";
                self.note(constraint, message);
            }
            _ => {
                let message = format!(
                    "the constraint {text} is not converted; give the machines metadata, and use MachineMetadata= or Constraint= in [X-Fleet]"
                );
                self.report(constraint, message);
            }
        }
    }
}
