//! Restarting, reloading and stopping units.

use api_types::v2::{OrderRequest, OrderResponse};
use hyper::Method;
use model::Verb;

use crate::response::decode;
use crate::{Client, ClientError};

const ORDERS: &str = "/fleet/v2/orders";

/// The cluster takes no orders, because one of its machines runs a release before 1.2.0.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct OrdersUnsupported(String);

impl Client {
    /// Asks the cluster to restart, reload or stop units. It does so even if the client ends.
    ///
    /// # Errors
    /// If the request fails as a whole.
    pub async fn order(
        &self,
        verb: Verb,
        units: Vec<String>,
    ) -> Result<Result<OrderResponse, OrdersUnsupported>, ClientError> {
        let verb = verb.to_string();
        let body = serde_json::to_vec(&OrderRequest { verb, units }).ok();
        let response = if self.is_v1_only() {
            Err(ClientError::NoApiV2)
        } else {
            self.send(Method::POST, ORDERS, body).await
        };
        let reason = match response {
            Ok(response) => return decode(ORDERS, &response).map(Ok),
            Err(ClientError::Api { code: 409, message }) => message,
            Err(ClientError::NoApiV2 | ClientError::Api { code: 404, .. }) => {
                "not possible before the server is upgraded to fleetd 1.2.0".to_owned()
            }
            Err(error) => return Err(error),
        };
        Ok(Err(OrdersUnsupported(reason)))
    }
}
