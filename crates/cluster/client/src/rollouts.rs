//! Rollouts: their current state, and every change as it happens.

use api_types::v2::{Rollout, UnitVersion};

use crate::client::percent_encode;
use crate::{Client, ClientError, Watch};

const ROLLOUTS: &str = "/fleet/v2/rollouts";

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
    pub async fn watch_rollouts(&self, services: &[String]) -> Result<Watch<Rollout>, ClientError> {
        let mut path = format!("{ROLLOUTS}?follow=1");
        for service in services {
            path.push_str(&format!("&service={}", percent_encode(service)));
        }
        self.watch(path).await
    }
}
