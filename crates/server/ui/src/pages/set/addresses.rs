//! Where the services of an application answer.

use std::collections::{BTreeMap, BTreeSet};

use api_types::v2::UnitStatus;
use client::Client;
use futures_util::future::join_all;
use maud::{Markup, html};
use model::Rollout;
use unitfile::UnitName;

use super::LISTED;
use crate::links::unit_link;
use crate::paging::more;
use crate::widgets::table;

/// Addresses in one cell.
const SHOWN: usize = 5;

#[derive(Default)]
struct Service {
    /// The values of `Address=`.
    addresses: BTreeSet<String>,
    endpoints: BTreeSet<String>,
}

/// Lists each service that has `Address=` or a running unit with `Port=`. Empty if there is none.
pub(super) async fn list(client: &Client, units: &[&UnitStatus]) -> Markup {
    let mut endpoints: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for endpoint in client.unit_endpoints(&[], None).await.unwrap_or_default() {
        let address = endpoint.host_and_port();
        endpoints.entry(endpoint.unit).or_default().push(address);
    }
    let mut services: BTreeMap<UnitName, Service> = BTreeMap::new();
    for unit in units {
        let own = endpoints.remove(&unit.name).unwrap_or_default();
        if let Ok(name) = UnitName::parse(&unit.name)
            && !(own.is_empty() && unit.addresses.is_empty())
        {
            let service = services.entry(Rollout::service(&name)).or_default();
            service
                .addresses
                .extend(unit.addresses.iter().map(|it| it.address.clone()));
            service.endpoints.extend(own);
        }
    }
    let rows = join_all(
        services
            .iter()
            .take(LISTED)
            .map(|(name, it)| row(client, name, it)),
    )
    .await;
    html! {
        (domains(client, units).await)
        @if !rows.is_empty() {
            section #addresses {
                h2 { "Addresses" }
                (table(["Service", "Address", "DNS name", "Endpoints"], rows, ""))
                (more(services.len(), LISTED, None))
            }
        }
    }
}

async fn domains(client: &Client, units: &[&UnitStatus]) -> Markup {
    let mut domains = client.front().await.unwrap_or_default().domains;
    let names = BTreeSet::from_iter(units.iter().map(|it| &it.name));
    domains.retain(|it| it.units.keys().any(|unit| names.contains(unit)));
    let now = os::time::unix_time().as_secs();
    let traffic = crate::pages::domains::graphs(client, &domains, now).await;
    html! {
        @if !domains.is_empty() {
            section #domains {
                h2 { "Domains" }
                (crate::pages::domains::list(&domains[..domains.len().min(LISTED)], now))
                (more(domains.len(), LISTED, Some("/domains")))
            }
            (traffic)
        }
    }
}

async fn row(client: &Client, name: &UnitName, service: &Service) -> [Markup; 4] {
    let resolution = client.resolve(name.as_str(), None).await.ok();
    let dns_name = resolution.map(|it| it.name).filter(|it| !it.is_empty());
    [
        unit_link(name.as_str()),
        cell(&service.addresses),
        cell(&dns_name.into_iter().collect()),
        cell(&service.endpoints),
    ]
}

fn cell(addresses: &BTreeSet<String>) -> Markup {
    html! {
        @for address in addresses.iter().take(SHOWN) { code { (address) } " " }
        @if addresses.len() > SHOWN { "and " (addresses.len() - SHOWN) " more" }
    }
}
