//! Rollouts: their current state, and every change as it happens.

use api_types::v2::{Rollout, UnitVersion};
use hyper::Method;

use crate::client::percent_encode;
use crate::json_lines::{Lines, decode_lines};
use crate::reconnect::reopen;
use crate::{Client, ClientError};

const ROLLOUTS: &str = "/fleet/v2/rollouts";

/// The rollouts of some services: first the current state of each, then every change. A state may
/// be repeated. The watch survives a restart of the server.
pub struct RolloutWatch {
    client: Client,
    path: String,
    lines: Lines,
}

impl Client {
    /// Returns the present version of a unit and the earlier ones, latest first.
    ///
    /// # Errors
    /// If the request fails, or the unit does not exist.
    pub async fn unit_versions(&self, unit: &str) -> Result<Vec<UnitVersion>, ClientError> {
        let path = format!("/fleet/v2/units/{}/versions", percent_encode(unit));
        self.get(&path).await
    }

    /// Lists the latest rollout of one service, or of each.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn rollouts(&self, service: Option<&str>) -> Result<Vec<Rollout>, ClientError> {
        let query = service.map(|service| format!("?service={}", percent_encode(service)));
        self.get(&format!("{ROLLOUTS}{}", query.unwrap_or_default()))
            .await
    }

    /// Follows the rollouts of these services.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn watch_rollouts(&self, services: &[String]) -> Result<RolloutWatch, ClientError> {
        let mut path = format!("{ROLLOUTS}?follow=1");
        for service in services {
            path.push_str(&format!("&service={}", percent_encode(service)));
        }
        Ok(RolloutWatch {
            client: self.clone(),
            lines: self.open_lines(Method::GET, &path, None).await?,
            path,
        })
    }
}

impl RolloutWatch {
    /// Waits for the next states; returns at least one. Cancel safe.
    ///
    /// # Errors
    /// If the connection is lost and cannot be restored.
    pub async fn next(&mut self) -> Result<Vec<Rollout>, ClientError> {
        loop {
            let Ok(text) = self.lines.receive().await else {
                self.reopen().await?;
                continue;
            };
            let rollouts = decode_lines(&text);
            if !rollouts.is_empty() {
                return Ok(rollouts);
            }
        }
    }

    async fn reopen(&mut self) -> Result<(), ClientError> {
        let open = || self.client.open_lines(Method::GET, &self.path, None);
        self.lines = reopen(&self.client, open).await?;
        Ok(())
    }
}
