//! Changes the desired state of a unit.

use api_types::v1;
use api_types::v2::PutUnits;
use client::Client;
use model::DesiredState;

use crate::error::Result;

pub(super) async fn set_state(client: &Client, name: &str, desired: DesiredState) -> Result<()> {
    let unit = v1::Unit {
        name: name.to_owned(),
        desired_state: desired.to_string(),
        ..v1::Unit::default()
    };
    let request = PutUnits {
        units: vec![unit],
        start: desired == DesiredState::Launched,
        ..PutUnits::default()
    };
    let results = client.put_units(&request).await?;
    results
        .iter()
        .find_map(|it| client.put_error(it))
        .map_or(Ok(()), |error| Err(error.into()))
}
