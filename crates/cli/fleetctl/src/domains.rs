//! What `apply` and `why` say about domains.

use api_types::v2::{DomainStatus, FrontStatus};
use api_types::warning::WarningKind;
use client::Client;
use terminal::format::short_id;
use terminal::{output, warnings};

use crate::front::settled;
use crate::problems;

/// Prints the URLs of a set that are served, and the problems of its units. The outcome of its deployment
/// does not depend on them.
pub(crate) async fn announce(client: &Client, set: &str, has_domains: bool) {
    let mut front = FrontStatus::default();
    if has_domains
        && let Ok(found) = settled(client, |domain| domain.set == set).await
        && !found.domains.is_empty()
    {
        front = found;
    }
    let backends = Vec::from_iter(front.domains.iter().flat_map(|domain| domain.units.keys()));
    let problems = problems::of_set(client, set, &backends).await;
    // read the domains again, because the checks above may have changed which units are ready
    if !front.domains.is_empty()
        && let Ok(latest) = client.front().await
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
        } else {
            output::print(&format!("Serving {url}"));
        }
    }
    output::eprint(&(problem_lines(&front) + &problems::remarks(&problems)));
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
