//! Volumes and their backups.

use std::collections::VecDeque;

use api_types::v2::{BackupTarget, VolumeCandidates, VolumeReply, VolumeRequest, Volumes};
use hyper::Method;

use crate::json_lines::{Lines, decode_lines};
use crate::operations::if_supported;
use crate::{Client, ClientError};

const VOLUMES: &str = "/fleet/v2/volumes";
const BACKUP_TARGET: &str = "/fleet/v2/cluster/backup-target";

/// The replies to a request about volumes.
pub struct VolumeReplies {
    lines: Lines,
    received: VecDeque<VolumeReply>,
}

impl Client {
    /// Lists the volumes. `None` if the server has an earlier release.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn volumes(&self, with_sizes: bool) -> Result<Option<Volumes>, ClientError> {
        let query = if with_sizes { "?sizes=1" } else { "" };
        if_supported(
            self.exchange(Method::GET, &format!("{VOLUMES}{query}"), &())
                .await,
        )
    }

    /// Lists the states with which the volumes of a unit could continue.
    ///
    /// # Errors
    /// If the request fails, or the server has an earlier release.
    pub async fn volume_candidates(&self, unit: &str) -> Result<VolumeCandidates, ClientError> {
        let path = format!(
            "{VOLUMES}/candidates?unit={}",
            crate::client::percent_encode(unit)
        );
        self.exchange(Method::GET, &path, &()).await
    }

    /// Begins to back up, restore, adopt or remove volumes.
    ///
    /// # Errors
    /// If the request is refused.
    pub async fn request_volumes(
        &self,
        request: &VolumeRequest,
    ) -> Result<VolumeReplies, ClientError> {
        let lines = self
            .open_lines(Method::POST, VOLUMES, serde_json::to_vec(request).ok())
            .await?;
        Ok(VolumeReplies {
            lines,
            received: VecDeque::new(),
        })
    }

    /// Returns where backups go, and their key. With a `target`, it sets that first.
    ///
    /// # Errors
    /// If the request fails.
    pub async fn backup_target(
        &self,
        target: Option<&BackupTarget>,
    ) -> Result<BackupTarget, ClientError> {
        let method = if target.is_some() {
            Method::PUT
        } else {
            Method::GET
        };
        self.exchange(method, BACKUP_TARGET, &target).await
    }
}

impl VolumeReplies {
    /// Waits for the next reply. `None` if the connection has ended.
    pub async fn next(&mut self) -> Option<VolumeReply> {
        while self.received.is_empty() {
            self.received
                .extend(decode_lines(&self.lines.receive().await.ok()?));
        }
        self.received.pop_front()
    }
}
