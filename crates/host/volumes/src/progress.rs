//! What the client of a request learns while the machine works.

use api_types::v2::VolumeReply;
use tokio::sync::mpsc;

/// Passes replies to a client, which may have left.
#[derive(Default)]
pub(crate) struct ProgressSender(pub(crate) Option<mpsc::Sender<VolumeReply>>);

impl ProgressSender {
    pub(crate) async fn say(&self, text: String) {
        self.send(VolumeReply::Progress(text)).await;
    }

    /// Returns whether the client is still there.
    pub(crate) async fn send(&self, reply: VolumeReply) -> bool {
        match &self.0 {
            Some(client) => client.send(reply).await.is_ok(),
            None => false,
        }
    }
}
