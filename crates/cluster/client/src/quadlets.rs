//! Requests that the podman of a machine answers.

use std::time::Duration;

use api_types::v2::{CheckResult, ImageRequest, ImageStatus, QuadletCheckRequest};
use hyper::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::response::{check_v2_status, decode};
use crate::{Client, ClientError};

/// The machine starts programs, and may have to be asked by another one.
const EXTRA_TIME: Duration = Duration::from_secs(30);

impl Client {
    /// Returns what podman's generator rejects.
    ///
    /// # Errors
    /// If the request fails; with status 409 if no machine has podman.
    pub async fn check_quadlets(
        &self,
        request: &QuadletCheckRequest,
    ) -> Result<CheckResult, ClientError> {
        self.ask_podman("/fleet/v2/quadlets/check", request).await
    }

    /// Starts or follows the pull of a Quadlet's image. Returns within about a second.
    ///
    /// # Errors
    /// As [`check_quadlets`](Self::check_quadlets).
    pub async fn pull_image(&self, request: &ImageRequest) -> Result<ImageStatus, ClientError> {
        self.ask_podman("/fleet/v2/quadlets/image", request).await
    }

    /// Returns the paths that the image of a Quadlet declares as volumes.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn image_volumes(&self, request: &ImageRequest) -> Result<Vec<String>, ClientError> {
        self.ask_podman("/fleet/v2/quadlets/image-volumes", request)
            .await
    }

    async fn ask_podman<T: DeserializeOwned>(
        &self,
        path: &str,
        request: &impl Serialize,
    ) -> Result<T, ClientError> {
        let body = Some(serde_json::to_vec(request).unwrap_or_default());
        let (status, response) = self
            .http
            .request(Method::POST, path, body, EXTRA_TIME)
            .await?;
        decode(path, &check_v2_status(status, response)?)
    }
}
