//! Runs the admission checks on a change before anything is written. The crate `admission` finds
//! the risks, and the caller's policy decides whether each finding is a warning or a refusal.
//!
//! Every handler that changes units, their data or their machines takes a [`Judge`].
//!
//! A *strict* caller has asked for refusals in place of warnings. A *limited* caller may affect
//! only the units of some namespaces, its *reach*. A strict *cluster* refuses the warnings about lost
//! or exposed data for every caller.

pub(crate) mod header;

use std::sync::Arc;
use std::time::Duration;

use admission::{Change, ClosedVolume, Edit};
use api_types::warning::{
    ALLOW_HEADER, Finding, Refusal, STRICT_HEADER, Warning, WarningKind, WarningPolicy,
};
use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use futures_util::future::join_all;
use tokio::time::timeout;

use self::header::HeaderWarnings;
use crate::error::ApiError;
use crate::reach::Reach;
use crate::rules::UnitRequest;
use crate::{Api, worker};

const USER_AGENT: &str = "user-agent";

/// How long a machine may take to list the writers of a volume.
const WRITERS_TIMEOUT: Duration = Duration::from_secs(3);

/// Applies the policy for the caller of one request.
#[derive(Clone)]
pub(crate) struct Judge {
    api: Arc<Api>,
    policy: WarningPolicy,
    reach: Reach,
    header: HeaderWarnings,
    /// Whether the request changes nothing, so that no warning refuses it.
    is_dry_run: bool,
    /// Whether the client is fleetctl.
    pub(crate) is_fleetctl: bool,
}

impl Judge {
    /// Refuses a change, or adds its warnings to the headers of the response.
    pub(crate) async fn admit(&self, change: Change) -> Result<(), ApiError> {
        self.admit_with(change, Vec::new()).await
    }

    /// As [`admit`](Self::admit), with the `findings` that the handler has made.
    pub(crate) async fn admit_with(
        &self,
        change: Change,
        findings: Vec<Finding>,
    ) -> Result<(), ApiError> {
        let mut warnings = self.verdict(change, findings).await?;
        warnings.retain(|warning| !self.policy.allows(warning));
        self.header.set(warnings);
        Ok(())
    }

    /// Refuses a change, or returns its warnings for the body of the response. `findings` are those
    /// that its planner has made already.
    pub(crate) async fn verdict(
        &self,
        change: Change,
        mut findings: Vec<Finding>,
    ) -> Result<Vec<Warning>, ApiError> {
        if !change.edits.is_empty() && !self.is_harmless(&change).await? {
            // the simulator takes its records from the mirror, which must be current
            self.api.current_records().await?;
            let (simulator, context) = (self.api.simulator(), self.api.plan_context());
            let judged = worker::judge(move || {
                let (simulator, mirror) = &mut *simulator.lock();
                simulator.note(mirror.update());
                admission::judge(simulator, mirror.cluster(), &change, &context)
            });
            let judged = judged.await?;
            findings.extend(judged.findings);
            let closed = judged.closed_volumes.iter();
            let of_writers = join_all(closed.map(|volume| self.other_writers(volume))).await;
            findings.extend(of_writers.into_iter().flatten());
        }
        let verdict = self
            .policy
            .verdict(&findings, &|unit| self.reach.contains(unit));
        let warnings = verdict.map_err(|refusal| match refusal {
            Refusal::OutOfReach(_) => self.reach.refusal(refusal),
            _ => ApiError::conflict(refusal),
        })?;
        if !self.is_dry_run
            && let Some(refusal) = self.policy.refusal_by_strict_cluster(&warnings)
            && self.api.is_strict().await?
        {
            return Err(ApiError::conflict(refusal));
        }
        Ok(warnings)
    }

    /// Whether a change certainly gets neither a warning nor a refusal, so that the full check can
    /// be skipped.
    ///
    /// While thousands of units start, the mirror may be seconds behind, and the requests for further
    /// units would time out if each waited for it. Only a strict or limited caller waits that long.
    async fn is_harmless(&self, change: &Change) -> Result<bool, ApiError> {
        let cluster = if self.policy.strict || self.reach.is_limited() {
            self.api.current_records().await?
        } else {
            Arc::new(self.api.recent_feed().await?.cluster())
        };
        Ok(admission::is_harmless(&cluster, change))
    }

    /// Returns findings about the processes that write to a volume without belonging to its units.
    /// The change closes the volume for writing, as a move or a restore does. If the holder does
    /// not answer, there are no findings, and only the later event of the closing names the
    /// processes.
    async fn other_writers(&self, volume: &ClosedVolume) -> Vec<Finding> {
        let Ok(volumes) = self.api.volumes() else {
            return Vec::new();
        };
        let question = volumes.other_writers(&volume.machine, &volume.name);
        match timeout(WRITERS_TIMEOUT, question).await {
            Ok(Ok(writers)) => volume.findings(&writers),
            Ok(Err(_)) | Err(_) => Vec::new(),
        }
    }

    /// Admits one request of a larger command, whose warnings the client has already seen. It is
    /// judged only if the caller is limited to namespaces.
    pub(crate) async fn admit_part(self, change: Change) -> Result<(), ApiError> {
        if self.reach.is_limited() {
            let is_dry_run = true;
            self.for_dry_run(is_dry_run)
                .verdict(change, Vec::new())
                .await?;
        }
        Ok(())
    }

    /// The judge of a dry run, which lists the warnings even for a strict caller.
    pub(crate) fn for_dry_run(mut self, is_dry_run: bool) -> Self {
        self.policy.strict &= !is_dry_run;
        self.is_dry_run = is_dry_run;
        self
    }

    /// Converts requests for units to the change to judge. Refuses a request that names something
    /// outside of the caller's namespaces.
    pub(crate) async fn change_of(&self, requests: Vec<UnitRequest>) -> Result<Change, ApiError> {
        for request in &requests {
            self.reach.check_all(
                request
                    .set
                    .as_deref()
                    .into_iter()
                    .chain([request.name.as_str()]),
            )?;
        }
        let change =
            worker::compute(move || Change::of(requests.iter().flat_map(UnitRequest::edits)))
                .await?;
        for edit in &change.edits {
            if let Edit::Store(unit, file, _) = edit {
                self.reach.check_file(unit, file)?;
            }
        }
        Ok(change)
    }
}

impl FromRequestParts<Arc<Api>> for Judge {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, api: &Arc<Api>) -> Result<Self, ApiError> {
        let reach = Reach::from_request_parts(parts, api).await?;
        let values = |name| {
            parts
                .headers
                .get_all(name)
                .iter()
                .flat_map(|value| value.to_str())
        };
        // a later client may allow warnings that this release does not give
        let names = values(ALLOW_HEADER)
            .flat_map(|list| list.split(','))
            .map(str::trim);
        let policy = WarningPolicy {
            strict: values(STRICT_HEADER).any(|value| !matches!(value, "0" | "false")),
            allowed: names.filter_map(WarningKind::named).collect(),
        };
        let header = parts.extensions.get().cloned().unwrap_or_default();
        Ok(Judge {
            api: Arc::clone(api),
            policy,
            reach,
            header,
            is_dry_run: false,
            is_fleetctl: values(USER_AGENT).any(|agent| agent.starts_with("fleetctl/")),
        })
    }
}
