//! The causes between a visitor and the programs: the front, certificates, and error responses.

use std::collections::BTreeSet;

use api_types::v2::{DomainStatus, ProblemKind};
use model::domain::Domain;
use model::text::age;

use super::{Cause, Rank, of_programs};
use crate::facts::Facts;

/// The statuses with which programs refuse a host name that they do not know.
const WRONG_HOST: [u16; 2] = [400, 421];

pub(super) fn causes(facts: &Facts<'_>) -> Vec<Cause> {
    let mut causes = of_front(facts);
    for domain in &facts.domains {
        causes.extend(of_certificate(domain, facts.lists.now));
        causes.extend(of_visit(facts, domain));
    }
    causes
}

/// Whether visitors get an error. Other refusals, such as 404, are no fault: an API needs no front page.
fn fails(domain: &DomainStatus) -> bool {
    domain.visit.is_some_and(|visit| {
        visit.is_failure() || visit.status.is_some_and(|it| WRONG_HOST.contains(&it))
    })
}

/// Whether only the log can tell that a site works. Rails refuses an unknown host name with 403.
pub(crate) fn may_fail(domain: &DomainStatus) -> bool {
    fails(domain) || domain.visit.is_some_and(|visit| visit.status == Some(403))
}

pub(super) fn has_no_backend(domain: &DomainStatus) -> bool {
    !domain.units.values().any(|is_ready| *is_ready)
}

fn of_front(facts: &Facts<'_>) -> Vec<Cause> {
    let domains = BTreeSet::from_iter(facts.target.copies().flat_map(|unit| &unit.domains));
    let (Some(first), front) = (domains.first(), &facts.lists.front) else {
        return Vec::new();
    };
    if front.machines.is_empty() {
        let message =
            format!("No machine serves {first}: the front is off, or its machines are lost");
        let remedy = "Run \"fleetctl cluster front enable\".";
        return vec![Rank::Front.cause(message, remedy)];
    }
    let broken = Vec::from_iter(front.machines.iter().filter(|it| !it.problem.is_empty()));
    let rank = if broken.len() == front.machines.len() {
        Rank::Front
    } else {
        Rank::Part
    };
    let mut causes = Vec::from_iter(broken.iter().map(|machine| {
        let (id, problem) = (&machine.machine_id, &machine.problem);
        let message = format!("The front on machine {id:.8} does not work: {problem}");
        rank.cause(
            message,
            "Correct that; \"fleetctl cluster front status\" shows the result.",
        )
    }));
    let closed = facts.lists.problems.iter().filter(|problem| {
        problem.is_fault() && problem.kind == ProblemKind::Front && problem.units.is_empty()
    });
    causes.extend(closed.map(|problem| Rank::Part.cause(problem.message.clone(), "")));
    causes
}

fn of_certificate(domain: &DomainStatus, now: u64) -> Option<Cause> {
    let (url, problem) = (&domain.url, &domain.problem);
    let host = Domain::parse(url)?.host().to_owned();
    let (rank, mut message) = match domain.expires {
        Some(end) if end <= now => (
            Rank::Front,
            format!("The certificate of {host} has expired {}", age(end, now)),
        ),
        _ if problem.is_empty() => return None,
        None if url.starts_with("https:") => (Rank::Front, format!("{host} has no certificate")),
        _ => (Rank::Risk, url.clone()),
    };
    // the problem of an expired certificate that no CA renews only repeats that
    if !problem.is_empty()
        && (rank == Rank::Risk || domain.next_order.is_some() || domain.expires.is_none())
    {
        message += &format!(": {problem}");
    }
    let remedy = match domain.next_order {
        Some(_) => format!("Correct that, and run \"fleetctl cluster front renew {host}\"."),
        None if rank == Rank::Risk => String::new(),
        None => {
            format!("Replace it with \"fleetctl cluster front set {host} --certificate FILE\".")
        }
    };
    Some(rank.cause(message, remedy))
}

fn of_visit(facts: &Facts<'_>, domain: &DomainStatus) -> Option<Cause> {
    let logs = facts
        .backends(domain)
        .into_iter()
        .filter_map(|it| facts.logs.get(it));
    let is_blocked = may_fail(domain) && logs.flatten().any(|line| line.contains("Blocked host"));
    let visit = domain.visit.filter(|_| fails(domain) || is_blocked)?;
    let message = format!("Visitors of {} get {visit}", domain.url);
    let mut cause = of_programs(facts, Rank::Visit, message, facts.backends(domain));
    let hint = match visit.status {
        _ if visit.too_many_redirects => "Let the program trust the header X-Forwarded-Proto. ",
        Some(status) if is_blocked || WRONG_HOST.contains(&status) => {
            "Add the domain to the hosts that the program accepts, such as ALLOWED_HOSTS. "
        }
        _ => "",
    };
    cause.remedy.insert_str(0, hint);
    Some(cause)
}
