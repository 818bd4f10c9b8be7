//! `/fleet/v2/cluster/front`: the front's settings, and what administrators add to host names.

use std::sync::Arc;

use api_types::v2::{FrontSettings, FrontStatus, SiteChange};
use axum::extract::{Path, State};
use axum::http::{StatusCode, Uri};
use front_plan::{Front, Key, KeyReplacement, Orders, OwnSite, PREFIX, Records, SiteOptions};
use model::domain::Domain;
use model::limits::SITE;
use model::requirements::Expression;

use super::traffic;
use crate::error::ApiError;
use crate::query::{Query, param};
use crate::reach::Reach;
use crate::request::JsonBody;
use crate::response::{Json, NoContent, Opaque};
use crate::{Api, clock};

/// `GET /fleet/v2/domains`
pub(crate) async fn get(
    State(api): State<Arc<Api>>,
    reach: Reach,
    query: Query<(param::Set, param::Traffic, param::History, param::Visit)>,
    uri: Uri,
) -> Result<Json<FrontStatus>, ApiError> {
    let set = query.first(param::Set);
    let mut front = status(&api, records(&api).await?, &reach, set).await?;
    if query.is_on(param::Traffic) {
        let with_history = Vec::from_iter(query.all(param::History).map(str::to_owned));
        traffic::add_counts(&api, &mut front, &with_history, &uri).await?;
    }
    if query.is_on(param::Visit) {
        if set.is_none() {
            return Err(ApiError::bad_request(
                "visit=1 needs the name of a set in set=",
            ));
        }
        traffic::add_visits(&api, &mut front).await;
    }
    Ok(Json::of(&front))
}

/// `GET /fleet/v2/cluster/site-instances`
pub(crate) async fn instances(State(api): State<Arc<Api>>) -> Result<Json<Opaque>, ApiError> {
    let local = api
        .site_instances
        .as_ref()
        .ok_or_else(|| ApiError::not_found("this fleetd runs no sites"))?;
    let answer = local
        .answer()
        .await
        .map_err(|error| ApiError::new(StatusCode::SERVICE_UNAVAILABLE, error.to_string()))?;
    Ok(Json::of(&answer).opaque())
}

/// Checks and stores the front's settings. The first request also stores the account with which
/// certificates are ordered.
pub(crate) async fn put(
    State(api): State<Arc<Api>>,
    body: JsonBody<FrontSettings>,
) -> Result<NoContent, ApiError> {
    let settings = body.read().await?;
    check(&settings).map_err(invalid)?;
    let next = Records {
        settings: Some(settings.clone()),
        ..Records::default()
    };
    if settings.enabled
        && api
            .query(|snapshot| Front::new(next, snapshot.cluster()).machines.is_empty())
            .await?
    {
        return Err(ApiError::conflict(format!(
            "no machine matches {:?}",
            settings.machines
        )));
    }
    let (vault, new) = (api.vault()?, front::new_account().map_err(invalid)?);
    vault
        .update(&Key::Account.name(), |stored| {
            _ = stored.get_or_insert(new.clone())
        })
        .await
        .map_err(ApiError::vault)?;
    vault
        .update(&Key::Settings.name(), |stored| {
            *stored = Some(settings.clone())
        })
        .await
        .map_err(ApiError::vault)?;
    Ok(NoContent)
}

fn check(settings: &FrontSettings) -> anyhow::Result<()> {
    let FrontSettings {
        machines,
        authority,
        authority_ca,
        ..
    } = settings;
    SITE.check(serde_json::to_vec(settings)?.len())?;
    let [http, https] = settings.ports();
    anyhow::ensure!(
        http != https && http.min(https) > 0,
        "invalid ports {http} and {https}: expected two different ports from 1 to 65535"
    );
    if !machines.is_empty() {
        Expression::parse(machines)
            .map_err(|error| anyhow::anyhow!("invalid machines {machines:?}: {error}"))?;
    }
    anyhow::ensure!(
        authority.is_empty() || authority.starts_with("https://"),
        "invalid authority {authority:?}: expected https://HOST/PATH"
    );
    http_client::Client::new(authority_ca).map(drop)
}

/// Changes the settings of a host name; a field that is absent keeps its value. The answer has the
/// directives, but never the certificate with its private key.
pub(crate) async fn put_site(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
    body: JsonBody<SiteChange>,
) -> Result<Json<SiteChange>, ApiError> {
    let host = host(&name)?;
    let SiteChange {
        directives,
        certificate,
        access_log,
        error_page,
    } = body.read().await?;
    SITE.check(
        directives
            .iter()
            .chain(&certificate)
            .chain(&error_page)
            .map(String::len)
            .sum(),
    )
    .map_err(ApiError::too_large)?;
    // without Caddy here, the machines of the front find the mistake
    if let Some(text) = &directives
        && let Ok(Err(refusal)) = front::adapt(text).await
    {
        return Err(ApiError::bad_request(refusal));
    }
    // an empty certificate removes the stored one
    let new = certificate.clone().filter(|pem| !pem.is_empty());
    let new = new
        .map(|pem| front::check_certificate(&host, &pem))
        .transpose()
        .map_err(invalid)?;
    let change = |stored: &mut Option<OwnSite>| {
        let mut site = stored.take().unwrap_or_default();
        site.directives = directives.clone().unwrap_or(site.directives);
        site.options.access_log = access_log.unwrap_or(site.options.access_log);
        site.options.error_page = error_page.clone().unwrap_or(site.options.error_page);
        site.certificate = if certificate.is_some() {
            new.clone()
        } else {
            site.certificate
        };
        // delete the record if only defaults are left
        *stored = Some(site.clone()).filter(|site| {
            !site.directives.is_empty()
                || site.certificate.is_some()
                || site.options != SiteOptions::default()
        });
        SiteChange {
            directives: Some(site.directives),
            access_log: site.options.access_log.then_some(true),
            ..SiteChange::default()
        }
    };
    Ok(Json::of(
        &api.vault()?
            .update(&Key::Site(&host).name(), change)
            .await
            .map_err(ApiError::vault)?,
    ))
}

pub(crate) async fn renew(
    State(api): State<Arc<Api>>,
    Path(name): Path<String>,
) -> Result<NoContent, ApiError> {
    let request =
        |stored: &mut Option<Orders>| stored.as_mut().map(|orders| orders.requested = true);
    let found = api
        .vault()?
        .update(&Key::Orders(&host(&name)?).name(), request)
        .await
        .map_err(ApiError::vault)?;
    found
        .map(|()| NoContent)
        .ok_or_else(|| ApiError::not_found("no certificate was ordered for this host name"))
}

/// Asks the leader to replace the keys of the front, if it has any, once the CA of `ca_generation`
/// has been replaced.
pub(super) async fn request_new_keys(api: &Api, ca_generation: u32) -> Result<(), ApiError> {
    if records(api).await?.account.is_none() {
        return Ok(());
    }
    let request =
        |stored: &mut Option<_>| *stored = Some(KeyReplacement::AwaitsAuthority(ca_generation));
    let (vault, name) = (api.vault()?, Key::KeyReplacement.name());
    vault.update(&name, request).await.map_err(ApiError::vault)
}

/// Describes the front if it is enabled.
pub(super) async fn diagnose(api: &Api, reach: &Reach) -> Option<FrontStatus> {
    status(
        api,
        records(api).await.ok().filter(Records::is_enabled)?,
        reach,
        None,
    )
    .await
    .ok()
}

async fn records(api: &Api) -> Result<Records, ApiError> {
    match api.vault() {
        Ok(vault) => vault
            .read(PREFIX, Records::enter)
            .await
            .map_err(ApiError::vault),
        Err(_) => Ok(Records::default()),
    }
}

/// Describes the front with the domains of one set, or with all domains.
async fn status(
    api: &Api,
    records: Records,
    reach: &Reach,
    set: Option<&str>,
) -> Result<FrontStatus, ApiError> {
    let described = api.query(move |snapshot| {
        let (cluster, table) = snapshot.front_table(&records);
        // the empty name stands for the domains that belong to no set
        let relevant = match set.filter(|set| !set.is_empty()) {
            Some(set) => table.excerpt_for_set(cluster, set),
            None => cluster.clone(),
        };
        let (front, now) = (
            Front::from_table(records, table.entries()),
            clock::unix_time(),
        );
        let mut status = front.status(&relevant, now.as_secs());
        status
            .domains
            .retain(|domain| set.is_none_or(|set| domain.set == set));
        let is_relevant = |unit: &_| relevant.unit_states.contains_key(unit);
        let silent = diagnosis::silent_backends(cluster, &is_relevant, now);
        for (unit, gets_requests) in status
            .domains
            .iter_mut()
            .flat_map(|domain| &mut domain.units)
        {
            *gets_requests &= !silent.contains(unit.as_str());
        }
        status
    });
    let mut status = described.await?;
    status.domains.retain(|domain| {
        !reach.is_limited() || domain.units.keys().any(|unit| reach.contains(unit))
    });
    let web_ui = api.web_url.clone().zip(api.web_listen);
    status.web_ui = web_ui.map(|(url, listen)| api_types::v2::WebUi { url, listen });
    Ok(status)
}

fn host(name: &str) -> Result<String, ApiError> {
    let domain = Domain::parse(&model::domain::standard_spelling(name))
        .filter(|domain| domain.path().is_empty());
    domain
        .map(|domain| domain.host().to_owned())
        .ok_or_else(|| ApiError::bad_request(format!("invalid host name {name:?}")))
}

fn invalid(error: impl std::fmt::Display) -> ApiError {
    ApiError::bad_request(format!("{error:#}"))
}
