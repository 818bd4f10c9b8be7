//! `/domains`: the URLs that the front serves, with their units and certificates.

mod traffic;

use api_types::v2::{DomainStatus, FrontMachine};
use axum::Extension;
use axum::extract::Query;
use maud::{Markup, html};

use crate::error::Result;
use crate::links::{set_link, unit_link};
use crate::machine_index::MachineIndex;
use crate::page::{Page, Section};
use crate::widgets::{Health, table};
use crate::{Visit, paging};

pub(super) use traffic::graphs;

const PAGE_SIZE: usize = 100;

/// The units that the row of a domain names.
const SHOWN_UNITS: usize = 3;

pub(crate) async fn get(
    Extension(visit): Extension<Visit>,
    Query(parameters): Query<paging::Parameters>,
) -> Result<Page> {
    let (mut front, machines) =
        tokio::try_join!(visit.client.front(), MachineIndex::read(&visit.client))?;
    front
        .domains
        .sort_by_key(|domain| domain.problem.is_empty() && has_ready_unit(domain));
    let (shown, pages) = paging::page(&front.domains, PAGE_SIZE, parameters.page, "/domains");
    let traffic = graphs(&visit.client, shown, visit.now).await;
    let servers = front.machines.iter().map(|machine| {
        [
            machines.link(&machine.machine_id),
            html! { code { (machine.address) } },
            state(machine),
        ]
    });
    let no_server = "No machine serves domains; see \"fleetctl cluster front enable --help\"";
    let body = html! {
        div.title { h1 { "Domains" } p.muted { "The URLs of units, and their certificates" } }
        section #domains { (list(shown, visit.now)) (pages) }
        (traffic)
        section #front { h2 { "Served by" } (table(["Machine", "Address", "State"], servers, no_server)) }
    };
    Ok(Page::new(Section::Domains, "Domains", body))
}

/// Shows what `fleetctl list-domains` prints.
pub(super) fn list(domains: &[DomainStatus], now: u64) -> Markup {
    let rows = domains.iter().map(|domain| {
        let health = if has_ready_unit(domain) { Health::Good } else { Health::Bad };
        [
            html! { a href=(domain.url) rel="noreferrer" { (domain.url) } },
            html! { @if !domain.set.is_empty() { (set_link(&domain.set)) } },
            html! { span data-label="ready" { (health.badge(&domain.ready())) } },
            certificate(domain, now),
            html! {
                @for unit in domain.units.keys().take(SHOWN_UNITS) { (unit_link(unit)) " " }
                @if domain.units.len() > SHOWN_UNITS { "and " (domain.units.len() - SHOWN_UNITS) " more" }
            },
        ]
    });
    let header = ["URL", "Application", "Ready", "Certificate", "Units"];
    table(
        header,
        rows,
        "No domains; a service gets one with Domain= in [X-Fleet]",
    )
}

fn has_ready_unit(domain: &DomainStatus) -> bool {
    domain.units.values().any(|is_ready| *is_ready)
}

fn certificate(domain: &DomainStatus, now: u64) -> Markup {
    let has_problem = !domain.problem.is_empty();
    let text = domain.certificate(now);
    let badge = match domain.expires {
        Some(end) if end <= now => Health::Bad.badge(&text),
        Some(_) if has_problem => Health::Warning.badge(&text),
        Some(_) => Health::Good.badge(&text),
        None if has_problem => Health::Bad.badge(&text),
        None if domain.awaits_certificate() => Health::Busy.badge(&text),
        None => html! { (text) },
    };
    html! { span data-label="certificate" { (badge) } @if has_problem { p.reason { (domain.problem) } } }
}

fn state(machine: &FrontMachine) -> Markup {
    if !machine.problem.is_empty() {
        html! { (Health::Bad.badge("failing")) p.reason { (machine.problem) } }
    } else if machine.changing {
        Health::Busy.badge("changing")
    } else {
        Health::Good.badge("serving")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failing_renewal_shows_before_the_certificate_expires() {
        let domain = DomainStatus {
            expires: Some(1000),
            problem: "<b>refused".to_owned(),
            ..DomainStatus::default()
        };
        let before = certificate(&domain, 0).0;
        assert!(
            before.contains(Health::Warning.class()) && before.contains("&lt;b&gt;refused"),
            "{before}"
        );
        assert!(
            certificate(&domain, 1000)
                .0
                .contains(&Health::Bad.badge("expired").0)
        );
    }
}
