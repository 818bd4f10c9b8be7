//! Requests of API v1, which every server supports.

use api_types::v1;
use hyper::Method;
use serde::de::DeserializeOwned;

use crate::client::percent_encode;
use crate::{Client, ClientError, Request};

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
        self.unit_request(Method::GET, name).if_found().await
    }

    /// Deletes a unit. Returns whether it existed.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn delete_unit(&self, name: &str) -> Result<bool, ClientError> {
        let request: Request<()> = self.unit_request(Method::DELETE, name);
        Ok(request.if_found().await?.is_some())
    }

    pub(crate) fn unit_request<T>(&self, method: Method, name: &str) -> Request<T> {
        self.request(method, &format!("/v1/units/{}", percent_encode(name)))
    }

    /// Requests all pages of a list. `split` takes a page apart: its items, and the token of the
    /// next page.
    async fn list<Page: DeserializeOwned + 'static, Item>(
        &self,
        resource: &str,
        split: fn(Page) -> (Vec<Item>, String),
    ) -> Result<Vec<Item>, ClientError> {
        let (mut all, mut token) = (Vec::new(), None);
        loop {
            let request = self.request(Method::GET, &format!("/v1/{resource}"));
            let page = request
                .query("limit", [PAGE_SIZE])
                .query("nextPageToken", token);
            let (items, next_page) = split(page.await?);
            all.extend(items);
            if next_page.is_empty() {
                return Ok(all);
            }
            token = Some(next_page);
        }
    }
}
