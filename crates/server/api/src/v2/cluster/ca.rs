//! `POST /fleet/v2/cluster/ca`: begins to replace the cluster's CA. The members finish that.

use std::sync::Arc;

use api_types::v2::{RenewedUser, ReplaceCaRequest, ReplaceCaResponse};
use axum::Extension;
use axum::extract::State;
use identity::{Authority, retire_credential_key};
use members::Caller;
use model::UnknownFields;
use model::ca_replacement::Phase;
use records::{AuthorityRecord, CaReplacementRecord, NewAuthority};

use super::{read_authority_record, unusable_authority, users};
use crate::Api;
use crate::author::Author;
use crate::error::ApiError;
use crate::request::JsonBody;
use crate::response::Json;

/// Begins a replacement, and gives a calling user a certificate of the new CA on request.
///
/// If a replacement is in progress, it returns that one, and no certificate: the sender may have
/// the leaked key of an admin.
pub(crate) async fn post(
    State(api): State<Arc<Api>>,
    caller: Option<Extension<Caller>>,
    Author(author): Author,
    body: JsonBody<ReplaceCaRequest>,
) -> Result<Json<ReplaceCaResponse>, ApiError> {
    let cluster = api.cluster()?;
    let request = body.read_small().await?;
    let failed = |error| ApiError::registry("replacing the CA", &error);
    // start over if the CA or the calling user changes between the read and the write
    loop {
        let list = cluster.records.read_access_list().await.map_err(failed)?;
        let latest = list.ca_replacement.as_ref();
        if let Some(replacement) = latest.filter(|replacement| replacement.phase != Phase::Finished)
        {
            let (generation, user) = (replacement.generation, None);
            return Ok(Json::of(&ReplaceCaResponse { generation, user }));
        }
        // the front's keys may have leaked too; this request waits until the CA has been replaced
        super::front::request_new_keys(&api, list.ca_generation()).await?;
        let old = read_authority_record(cluster).await?;
        let (authority, mut new) =
            successor(old, &author).map_err(|error| unusable_authority(&error))?;
        let mut user = None;
        if let Some(Caller::User { name, .. }) = caller.as_deref()
            && let Some(present) = list.users.get(name)
            && !request.certificate_request.is_empty()
        {
            let (request, name) = (request.certificate_request.clone(), name.clone());
            let (role, expires) = (present.role, present.expires);
            let (mut record, identity) =
                users::issue(cluster, authority, request, &name, role, expires).await?;
            // keep accepting the old certificate, so that the connection of this request stays open
            record.previous_fingerprint = Some(present.fingerprint.clone());
            new.user = Some((name.clone(), record));
            user = Some(RenewedUser { name, identity });
        }
        let (records, writer) = (&cluster.records, &cluster.machine);
        let begun = api
            .registry
            .begin_ca_replacement(records, writer, &new, list.revision);
        if begun.await.map_err(failed)? {
            tracing::info!(%author, "replacing the CA");
            let generation = new.replacement.generation;
            return Ok(Json::of(&ReplaceCaResponse { generation, user }));
        }
    }
}

/// Creates the CA that replaces `old`, and its records.
fn successor(
    old: AuthorityRecord,
    author: &str,
) -> Result<(Authority, NewAuthority), identity::Error> {
    let authority = Authority::from_pem(&old.certificate, &old.key)?.create_successor()?;
    let mut retired_credential_keys = old.retired_credential_keys;
    retired_credential_keys.push(retire_credential_key(&old.key)?);
    let new = NewAuthority {
        authority: AuthorityRecord {
            certificate: authority.certificate().to_owned(),
            key: authority.key().to_owned(),
            retired_credential_keys,
        },
        replacement: CaReplacementRecord {
            ca: authority.certificate().to_owned(),
            generation: authority.lineage().generation,
            phase: Phase::Preparing,
            author: author.to_owned(),
            unknown_fields: UnknownFields::default(),
        },
        user: None,
    };
    Ok((authority, new))
}
