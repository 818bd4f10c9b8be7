//! Asks a daemon what it can do. For a daemon before 1.4.0, that follows from the versions.

use api_types::v2::{Capabilities, MachineSummary};
use hyper::header::SERVER;

use crate::{Client, ClientError, Request};

impl Client {
    /// Returns what the server and its cluster can do. A client asks only once.
    ///
    /// # Errors
    /// If a request fails.
    pub async fn capabilities(&self) -> Result<&Capabilities, ClientError> {
        if let Some(known) = self.capabilities.get() {
            return Ok(known);
        }
        let found = match self.get("/capabilities").if_supported().await? {
            Some(stated) => stated,
            None => self.capabilities_by_version().await?,
        };
        Ok(self.capabilities.get_or_init(|| found))
    }

    async fn capabilities_by_version(&self) -> Result<Capabilities, ClientError> {
        let request: Request<Vec<MachineSummary>> = self.get("/machines");
        let (head, body) = self.http.exchange(&request.message).await?.into_parts();
        match request.check(head.status, &body) {
            Err(ClientError::Unsupported(_)) => return Ok(Capabilities::default()),
            checked => checked?,
        }
        let server = head.headers.get(SERVER);
        let version = server.and_then(|it| it.to_str().ok()?.strip_prefix("fleetd/"));
        Ok(Capabilities::of_versions(version, &request.decode(&body)?))
    }

    /// Awaits a request that every release of Flotilla takes. `None` if the server is fleet 1.0.
    pub(crate) async fn unless_fleet_1_0<T>(
        &self,
        request: impl IntoFuture<Output = Result<T, ClientError>>,
    ) -> Result<Option<T>, ClientError> {
        if self.capabilities.get().is_some_and(|it| it.protocol == 0) {
            return Ok(None);
        }
        match request.await {
            Err(ClientError::Unsupported(_)) => {
                self.capabilities.get_or_init(Capabilities::default);
                Ok(None)
            }
            response => response.map(Some),
        }
    }
}
