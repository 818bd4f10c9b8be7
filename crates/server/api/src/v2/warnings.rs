//! `POST /fleet/v2/warnings`: the warnings that several changes would get together. Nothing is changed.

use admission::{Change, Edit};
use api_types::v2::Proposal;
use api_types::warning::Warning;
use model::MachineId;
use unitfile::UnitName;

use crate::error::ApiError;
use crate::judge::Judge;
use crate::reach::Reach;
use crate::request::JsonBody;
use crate::response::Json;
use crate::rules::UnitRequest;

pub(crate) async fn post(
    judge: Judge,
    reach: Reach,
    body: JsonBody<Proposal>,
) -> Result<Json<Vec<Warning>>, ApiError> {
    let proposal = body.read().await?;
    reach.require(
        !proposal.concerns_machines(),
        "this request needs a user for the whole cluster",
    )?;
    let Proposal {
        moves,
        units,
        replace_data,
        destroy,
        drain,
        reboot,
        forget,
        sticky,
    } = proposal;
    reach.check_all(destroy.iter().chain(&replace_data))?;
    let requests = units
        .into_iter()
        .flat_map(|unit| UnitRequest::new_v2(unit, None));
    let stored = judge.change_of(requests.collect()).await?;
    let machine = |id: &String| MachineId::parse(id).map_err(ApiError::bad_request);
    let unit = |name: &String| UnitName::parse(name).map_err(ApiError::bad_request);
    let edits = moves
        .iter()
        .map(|(name, to)| Ok(Edit::Move(unit(name)?, machine(to)?)))
        .chain(stored.edits.into_iter().map(Ok))
        .chain(
            replace_data
                .iter()
                .map(|name| unit(name).map(Edit::ReplaceData)),
        )
        .chain(destroy.iter().map(|name| unit(name).map(Edit::Destroy)))
        .chain(drain.iter().map(|id| machine(id).map(Edit::Drain)))
        .chain(reboot.iter().map(|id| machine(id).map(Edit::Reboot)))
        .chain(forget.iter().map(|id| machine(id).map(Edit::Forget)));
    let change = Change {
        edits: edits.collect::<Result<_, _>>()?,
        sticky,
        ..Change::default()
    };
    Ok(Json::of(
        &judge.for_dry_run(true).verdict(change, Vec::new()).await?,
    ))
}
