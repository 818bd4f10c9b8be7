//! Rebooting machines one at a time.

use api_types::v2::{Reboot, RebootRequest};
use hyper::Method;

use crate::response::decode;
use crate::{Client, ClientError};

const PATH: &str = "/fleet/v2/reboot";

impl Client {
    /// Begins a reboot, or returns the same one that is in progress.
    ///
    /// # Errors
    /// If the request fails, or another reboot is in progress.
    pub async fn begin_reboot(&self, request: &RebootRequest) -> Result<Reboot, ClientError> {
        let body = serde_json::to_vec(request).ok();
        decode(PATH, &self.send(Method::POST, PATH, body).await?)
    }

    /// Returns the latest reboot.
    ///
    /// # Errors
    /// If the request fails, or there was none.
    pub async fn reboot(&self) -> Result<Reboot, ClientError> {
        self.get(PATH).await
    }

    /// Asks the leader to end the reboot that is in progress.
    ///
    /// # Errors
    /// If the request fails, or there is none.
    pub async fn cancel_reboot(&self) -> Result<Reboot, ClientError> {
        decode(PATH, &self.send(Method::DELETE, PATH, None).await?)
    }
}
