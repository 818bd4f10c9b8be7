//! `POST /fleet/v2/orders`: restarts, reloads or stops units.
//!
//! An order goes either into the unit's record at once, or into a rollout that passes it on later.
//! Each write fails if its record has changed since it was read. The units without a result are
//! then planned again, with a new serial number.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use admission::{Change, Edit};
use api_types::v2::{self, OrderResponse};
use axum::extract::State;
use axum::http::StatusCode;
use model::{Event, Rollout, Verb};
use records::{Precondition, StoredRollout, UnitWrite, WriteOutcome};
use unitfile::UnitName;

use super::units::put_result;
use crate::author::Author;
use crate::error::ApiError;
use crate::judge::Judge;
use crate::reach::Reach;
use crate::request::JsonBody;
use crate::response::Json;
use crate::rules::{OrderPlan, OrderRequest};
use crate::write_units::{Accepted, MAX_ATTEMPTS, keeps_changing};
use crate::{Api, clock};

/// The result for each unit that has one so far.
type Results = BTreeMap<UnitName, Result<Accepted, ApiError>>;

pub(crate) async fn post(
    State(api): State<Arc<Api>>,
    judge: Judge,
    reach: Reach,
    Author(author): Author,
    body: JsonBody<v2::OrderRequest>,
) -> Result<Json<OrderResponse>, ApiError> {
    let v2::OrderRequest { verb, units } = body.read().await?;
    reach.check_all(&units)?;
    let verb: Verb = verb.parse().map_err(ApiError::bad_request)?;
    let parsed: Result<Vec<UnitName>, _> = units.iter().map(|name| UnitName::parse(name)).collect();
    let names = parsed.map_err(ApiError::bad_request)?;
    let stopped = names.iter().filter(|_| verb != Verb::Reload);
    judge
        .admit(Change::of(stopped.cloned().map(Edit::Interrupt)))
        .await?;
    let mut writer = OrderWriter {
        api: &api,
        verb,
        author,
        id: uuid::Uuid::new_v4().simple().to_string().into(),
        serial: u64::MAX,
        next_turn: 0,
        results: Results::new(),
    };
    for _ in 0..MAX_ATTEMPTS {
        let mut seen = BTreeSet::new();
        let mut open = names.clone();
        open.retain(|name| !writer.results.contains_key(name) && seen.insert(name.clone()));
        if !open.is_empty() {
            writer.write(&open).await?;
        }
    }
    let results = names.iter().map(|name| {
        let result = writer.results.get(name).cloned();
        put_result(
            name.to_string(),
            result.unwrap_or_else(|| Err(keeps_changing())),
        )
    });
    Ok(Json::of(&OrderResponse {
        serial: writer.serial,
        results: results.collect(),
    }))
}

/// Writes the orders of one request.
struct OrderWriter<'a> {
    api: &'a Api,
    verb: Verb,
    author: Arc<str>,
    id: Arc<str>,
    /// The lowest serial number of all attempts. The client waits until each unit reports at least
    /// this number.
    serial: u64,
    /// The number of rollouts that were written in all attempts. The rollouts of one request run
    /// one after the other, by their `turn`.
    next_turn: u32,
    results: Results,
}

impl OrderWriter<'_> {
    /// Decides on one snapshot, and writes. Units whose records have changed since get no result.
    async fn write(&mut self, names: &[UnitName]) -> Result<(), ApiError> {
        let previous = self.api.read_rollouts(names).await?;
        let snapshot = self.api.read_units(names).await?;
        let mut units = Vec::new();
        for name in names {
            match snapshot.cluster.units.get(name) {
                Some(unit) => units.push(unit),
                None => {
                    self.results
                        .insert(name.clone(), Err(ApiError::no_such_unit()));
                }
            }
        }
        let withdrawn_jobs = self.api.withdrawn_jobs(&units).await?;
        let request = OrderRequest {
            withdrawn_jobs: &withdrawn_jobs,
            verb: self.verb,
            units: &units,
            cluster: &snapshot.cluster,
            rollouts: &previous,
            id: &self.id,
            author: &self.author,
            now: clock::unix_time(),
        };
        let OrderPlan {
            serial,
            records,
            rollouts,
            refusals,
        } = request.plan();
        self.serial = self.serial.min(serial);
        let refusals = refusals
            .into_iter()
            .map(|(name, refusal)| (name, Err(refusal.into())));
        self.results.extend(refusals);
        let writes = Vec::from_iter(records.into_iter().map(|(name, record)| {
            let revision = snapshot.revisions.get(&name).copied().unwrap_or_default();
            UnitWrite {
                name,
                record,
                file: None,
                precondition: Precondition::Revision(revision),
                machine: None,
            }
        }));
        // the records of units come first, because a rollout restarts only launched units
        let are_all_written = self.write_units(&writes, serial).await?;
        if are_all_written {
            self.write_rollouts(rollouts, &previous).await?;
        }
        Ok(())
    }

    /// Writes the rollouts in their order, and gives their units a result. Stops at the first
    /// rollout whose `previous` record has changed, so that the next attempt keeps the order.
    async fn write_rollouts(
        &mut self,
        rollouts: Vec<(UnitName, Rollout)>,
        previous: &BTreeMap<UnitName, StoredRollout>,
    ) -> Result<(), ApiError> {
        for (service, mut rollout) in rollouts {
            rollout.turn = self.next_turn;
            let result = match rollout.check_size() {
                Ok(()) => {
                    let revision = previous.get(&service).map_or(0, |record| record.revision);
                    let (registry, files) = (&self.api.registry, BTreeMap::new());
                    let is_written = registry
                        .put_rollout(&service, revision, &rollout, &files)
                        .await
                        .map_err(|error| ApiError::registry("writing a rollout", &error))?;
                    if !is_written {
                        return Ok(());
                    }
                    self.next_turn += 1;
                    Ok(Accepted {
                        status: StatusCode::ACCEPTED,
                        rollout: Some(Arc::clone(&self.id)),
                    })
                }
                Err(exceeded) => Err(ApiError::too_large(exceeded)),
            };
            for id in rollout.targets.into_keys() {
                self.results
                    .entry(id.unit)
                    .or_insert_with(|| result.clone());
            }
        }
        Ok(())
    }

    /// Writes the records, and accepts each unit whose record carries the order. The other units
    /// get their results with their rollouts. Returns whether all records were written.
    async fn write_units(
        &mut self,
        writes: &[UnitWrite<'_>],
        serial: u64,
    ) -> Result<bool, ApiError> {
        let has_order = |write: &UnitWrite<'_>| {
            write
                .record
                .order
                .is_some_and(|order| order.serial == serial)
        };
        let ordered = writes.iter().filter(|write| has_order(write));
        let events =
            ordered.map(|write| Event::requested(&write.name, self.verb.as_str(), &self.author));
        let outcomes = self.api.put_units(writes, events.collect()).await?;
        for (write, outcome) in writes.iter().zip(&outcomes) {
            if has_order(write) && *outcome != WriteOutcome::Conflict {
                let (status, rollout) = (StatusCode::NO_CONTENT, None);
                let accepted = Accepted { status, rollout };
                self.results.insert(write.name.clone(), Ok(accepted));
            }
        }
        Ok(!outcomes.contains(&WriteOutcome::Conflict))
    }
}
