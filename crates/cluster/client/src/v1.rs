//! Requests of API v1, which every server supports.

use api_types::v1;
use hyper::{Method, StatusCode};
use serde::de::DeserializeOwned;

use crate::client::percent_encode;
use crate::response::decode;
use crate::{Client, ClientError};

/// Number of items to request per page. Servers of fleet 1.0 ignore it.
const PAGE_SIZE: usize = 1000;

impl Client {
    /// Lists all units.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn units(&self) -> Result<Vec<v1::Unit>, ClientError> {
        self.list("units", |page: v1::UnitPage| {
            (page.units, page.next_page_token)
        })
        .await
    }

    /// Lists the states that machines report, of one unit or of all.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn unit_states(&self, unit: Option<&str>) -> Result<Vec<v1::UnitState>, ClientError> {
        let resource = match unit {
            Some(name) => format!("state?unitName={}", percent_encode(name)),
            None => "state".to_owned(),
        };
        self.list(&resource, |page: v1::UnitStatePage| {
            (page.states, page.next_page_token)
        })
        .await
    }

    /// Lists the live machines.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn machines(&self) -> Result<Vec<v1::Machine>, ClientError> {
        self.list("machines", |page: v1::MachinePage| {
            (page.machines, page.next_page_token)
        })
        .await
    }

    /// Returns a unit, or `None` if it does not exist.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn unit(&self, name: &str) -> Result<Option<v1::Unit>, ClientError> {
        let path = unit_path(name);
        match self.request(Method::GET, &path, None).await? {
            (StatusCode::NOT_FOUND, _) => Ok(None),
            (status, body) => decode(&path, &self.check_status(status, body)?).map(Some),
        }
    }

    /// Deletes a unit. Returns whether it existed.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn delete_unit(&self, name: &str) -> Result<bool, ClientError> {
        let path = unit_path(name);
        match self.request(Method::DELETE, &path, None).await? {
            (StatusCode::NOT_FOUND, _) => Ok(false),
            (status, body) => self.check_status(status, body).map(|_| true),
        }
    }

    /// Requests all pages of a list. `split` takes a page apart: its items, and the token of the
    /// next page.
    async fn list<Page: DeserializeOwned, Item>(
        &self,
        resource: &str,
        split: fn(Page) -> (Vec<Item>, String),
    ) -> Result<Vec<Item>, ClientError> {
        let separator = if resource.contains('?') { '&' } else { '?' };
        let first_page = format!("/fleet/v1/{resource}{separator}limit={PAGE_SIZE}");
        let mut all = Vec::new();
        let mut path = first_page.clone();
        loop {
            let (status, body) = self.request(Method::GET, &path, None).await?;
            let (items, next_page) = split(decode(&path, &self.check_status(status, body)?)?);
            all.extend(items);
            if next_page.is_empty() {
                return Ok(all);
            }
            path = format!("{first_page}&nextPageToken={}", percent_encode(&next_page));
        }
    }
}

pub(crate) fn unit_path(name: &str) -> String {
    format!("/fleet/v1/units/{}", percent_encode(name))
}
