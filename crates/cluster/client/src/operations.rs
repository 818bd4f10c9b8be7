//! Operations that the cluster plans and carries out: `scale`, `rebalance`, and the undo of a unit.

use api_types::v2::{Operation, Rebalancing, ScaleRequest, Scaled, UnitUndo, UnitUndoRequest};
use hyper::Method;

use crate::client::percent_encode;
use crate::{Client, ClientError, Watch};

impl Client {
    /// Sets the number of instances of a template. `None` if the cluster takes no such operation.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn scale(
        &self,
        template: &str,
        request: &ScaleRequest,
    ) -> Result<Option<Scaled>, ClientError> {
        let path = format!("/fleet/v2/units/{}/scale", percent_encode(template));
        if_supported(self.exchange(Method::POST, &path, request).await)
    }

    /// Returns a unit, or a template with its instances, to an earlier version. `None` if the server does
    /// not plan that.
    ///
    /// # Errors
    /// If the request fails, or the version is not kept.
    pub async fn undo_unit(
        &self,
        unit: &str,
        request: &UnitUndoRequest,
    ) -> Result<Option<UnitUndo>, ClientError> {
        let path = format!("/fleet/v2/units/{}/undo", percent_encode(unit));
        if_supported(self.exchange(Method::POST, &path, request).await)
    }

    /// Begins a rebalance, or joins the one in progress. `None` if the cluster takes no such operation.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn begin_rebalance(
        &self,
        max_moves: Option<u32>,
    ) -> Result<Option<Rebalancing>, ClientError> {
        let max = max_moves.map(|max| format!("?max={max}"));
        let path = format!("/fleet/v2/rebalance{}", max.unwrap_or_default());
        if_supported(self.exchange(Method::POST, &path, &()).await)
    }

    /// Cancels the operation on a subject. `None` if the server knows no operations.
    ///
    /// # Errors
    /// If the request fails, or no such operation is in progress.
    pub async fn cancel_operation(&self, subject: &str) -> Result<Option<Operation>, ClientError> {
        if_supported(self.exchange(Method::DELETE, &path(subject), &()).await)
    }

    /// Follows the latest operation on a subject.
    ///
    /// # Errors
    /// If the server cannot be reached for a while, or there is no such operation.
    pub async fn watch_operation(&self, subject: &str) -> Result<Watch<Operation>, ClientError> {
        self.watch(format!("{}?follow=1", path(subject))).await
    }
}

fn path(subject: &str) -> String {
    format!("/fleet/v2/operations/{}", percent_encode(subject))
}

/// `None` if the server lacks the path or its method, another machine has an earlier release, or the
/// store has no room for the record.
pub(crate) fn if_supported<T>(response: Result<T, ClientError>) -> Result<Option<T>, ClientError> {
    match response {
        Err(
            ClientError::NoApiV2
            | ClientError::Api {
                code: 405 | 413 | 501,
                ..
            },
        ) => Ok(None),
        response => response.map(Some),
    }
}
