//! What `apply` and `why` say about domains.

use std::collections::BTreeMap;
use std::time::Duration;

use api_types::v2::{DomainStatus, FrontStatus, ProblemKind, Visit};
use api_types::warning::{Warning, WarningKind};
use client::Client;
use terminal::format::short_id;
use terminal::{output, warnings};
use tokio::time::timeout;

use crate::front::settled;
use crate::problems;

/// How long a deployment waits for the answers of the version that it replaces, which may hang.
const EARLIER_VISIT_LIMIT: Duration = Duration::from_secs(2);

/// What the visitors of a set's domains get, by URL.
pub(crate) type Visits = BTreeMap<String, Visit>;

/// Finds out what visitors get before a deployment.
pub(crate) async fn visit(client: &Client, set: &str) -> Visits {
    let front = timeout(EARLIER_VISIT_LIMIT, client.visit_domains(set)).await;
    let domains = front.ok().and_then(Result::ok).unwrap_or_default().domains;
    domains
        .into_iter()
        .filter_map(|it| Some((it.url, it.visit?)))
        .collect()
}

/// Prints what the visitors of a set get, and the problems of its units. The outcome of its deployment
/// does not depend on them. `before` is none for a set without domains.
pub(crate) async fn announce(client: &Client, set: &str, before: Option<&Visits>) {
    let mut front = FrontStatus::default();
    if before.is_some()
        && let Ok(found) = settled(client, Some(set), |domain| domain.set == set).await
        && !found.domains.is_empty()
    {
        front = found;
    }
    let backends = Vec::from_iter(front.domains.iter().flat_map(|domain| domain.units.keys()));
    let mut problems = problems::of_set(client, set, &backends).await;
    // read the domains again, because the checks above may have changed which units are ready
    if !front.domains.is_empty()
        && let Ok(latest) = client.visit_domains(set).await
    {
        front.domains = latest
            .domains
            .into_iter()
            .filter(|domain| domain.set == set)
            .collect();
    }
    let has_front = front
        .machines
        .iter()
        .any(|machine| !machine.changing && machine.problem.is_empty());
    for domain in front
        .domains
        .iter()
        .filter(|domain| has_front && domain.problem.is_empty())
    {
        let url = &domain.url;
        if !domain.units.values().any(|is_ready| *is_ready) {
            output::eprint(&format!("{url} is not served: none of its units answers"));
        } else if domain.awaits_certificate() {
            output::print(&format!("Serving {url} as soon as it has a certificate"));
        } else if let Some(visit) = domain.visit.filter(|visit| !visit.works()) {
            output::eprint(&format!("{url} is deployed, but visitors get {visit}"));
            let earlier = before.and_then(|visits| visits.get(url));
            if let Some(warning) = turned_into_error(domain, earlier, visit) {
                warnings::warn(&warning);
            }
        } else {
            output::print(&format!("Serving {url}"));
            // the fronts need a few seconds to notice that a deployment has repaired a site
            problems.retain(|problem| {
                problem.kind != ProblemKind::Front
                    || !problem
                        .units
                        .iter()
                        .any(|unit| domain.units.contains_key(unit))
            });
        }
    }
    output::eprint(&(problem_lines(&front) + &problems::remarks(&problems)));
}

/// Warns if a site that worked before a deployment has got an error. A site that has never worked at
/// its URL, such as an API without a front page, gets no warning. Neither does a slow first response.
fn turned_into_error(
    domain: &DomainStatus,
    before: Option<&Visit>,
    after: Visit,
) -> Option<Warning> {
    let DomainStatus { url, set, .. } = domain;
    let before =
        before.filter(|before| before.works() && !after.works() && after.status.is_some())?;
    Some(WarningKind::SiteError.says(format!(
        "{url} answered with {before} before this deployment, and now with {after}; \"fleetctl undo --set {set}\" goes back"
    )))
}

/// Describes the domains of a unit.
pub(crate) async fn describe(client: &Client, unit: &str) -> String {
    let mut front = client.front().await.unwrap_or_default();
    front
        .domains
        .retain(|domain| domain.units.contains_key(unit));
    let lines = front.domains.iter().map(|domain| {
        format!(
            "Domain {}: {} units ready; certificate: {}\n",
            domain.url,
            domain.ready(),
            certificate(domain)
        )
    });
    String::from_iter(lines) + &problem_lines(&front)
}

pub(crate) fn certificate(domain: &DomainStatus) -> String {
    domain.certificate(os::time::unix_time().as_secs())
}

pub(crate) fn problem_lines(front: &FrontStatus) -> String {
    let problems = front.problems(|id| short_id(id).to_owned());
    problems
        .iter()
        .map(|problem| warnings::line(&WarningKind::ClusterProblem.says(problem)))
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_success_that_has_turned_into_an_error_is_worth_a_warning() {
        let warns = |before: Option<u16>, status| {
            let before = before.map(|status| Visit {
                status: Some(status),
                ..Visit::default()
            });
            turned_into_error(
                &DomainStatus::default(),
                before.as_ref(),
                Visit {
                    status,
                    ..Visit::default()
                },
            )
            .is_some()
        };
        assert!(
            warns(Some(200), Some(400))
                && warns(Some(302), Some(500))
                && warns(Some(401), Some(404))
        );
        assert!(
            !warns(Some(200), Some(401)) && !warns(Some(200), Some(301)) && !warns(Some(200), None)
        );
        assert!(!warns(Some(404), Some(404)) && !warns(None, Some(500)));
    }
}
