//! Keeps this machine's Caddy as the records say, and reports the outcome.

use std::collections::BTreeMap;
use std::io;

use front_plan::caddy::{OwnHandlers, configuration};
use front_plan::{Front, Key, Report};
use members::Vault;
use model::MachineId;
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::{INTERVAL, View, caddy, next};

#[derive(Default)]
struct Server {
    report: Report,
    checked: Option<Instant>,
    /// What Caddy has made of directives, by their text.
    adapted: BTreeMap<String, Result<Value, String>>,
}

/// A machine that the records say nothing about keeps serving: they may be lost.
pub(crate) async fn run(
    machine: &MachineId,
    vault: &Vault,
    has_names: bool,
    mut view: watch::Receiver<View>,
) {
    let mut server = Server::default();
    loop {
        let (front, _) = next(&mut view).await;
        let is_disabled = front.records.settings.is_some() && !front.settings.enabled;
        let report = if front.machines.contains(machine) {
            server.reconcile(&front, has_names).await;
            Some(&server.report)
        } else if is_disabled || front.others.contains(machine) {
            server = Server::default();
            caddy::uninstall().await;
            None
        } else {
            continue;
        };
        if front.records.reports.get(machine.as_str()) != report {
            // the next round repeats a write that has failed
            _ = vault
                .update(&Key::Report(machine.as_str()).name(), |it| {
                    *it = report.cloned()
                })
                .await;
        }
    }
}

impl Server {
    async fn reconcile(&mut self, front: &Front, has_names: bool) {
        let version = front.version();
        let is_settled = self.checked.is_some_and(|it| it.elapsed() < INTERVAL)
            || (self.report.problem.is_empty() && caddy::is_running());
        if version == self.report.version && is_settled {
            return;
        }
        let problem = if has_names {
            self.serve(front)
                .await
                .err()
                .map(|it| it.to_string())
                .unwrap_or_default()
        } else {
            "it needs the cluster's names; remove dns=false from fleet.conf".to_owned()
        };
        if !problem.is_empty() && problem != self.report.problem {
            tracing::error!(problem, "cannot serve the domains");
        }
        (self.report.version, self.report.problem, self.checked) =
            (version, problem, Some(Instant::now()));
    }

    async fn serve(&mut self, front: &Front) -> io::Result<()> {
        let (mut own, mut adapted) = (OwnHandlers::new(), BTreeMap::new());
        for (host, site) in front
            .records
            .sites
            .iter()
            .filter(|it| !it.1.directives.is_empty())
        {
            let handler = match self.adapted.get(&site.directives) {
                Some(known) => known.clone(),
                None => caddy::adapt(&site.directives)
                    .await?
                    .inspect_err(|error| tracing::error!(host, error, "Caddy refuses directives")),
            };
            adapted.insert(site.directives.clone(), handler.clone());
            own.insert(host.clone(), handler);
        }
        self.adapted = adapted;
        self.report.refused = own
            .iter()
            .filter(|it| it.1.is_err())
            .map(|it| it.0.clone())
            .collect();
        caddy::serve(&configuration(front, &own)).await
    }
}
