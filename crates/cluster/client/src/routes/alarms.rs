//! Requests about alarms.

use api_types::v2::{AlarmStatus, AlarmTarget};

use crate::{Client, Request};

const PATH: &str = "/cluster/alarms";

impl Client {
    /// Describes the alarms.
    pub fn alarms(&self) -> Request<AlarmStatus> {
        self.get(PATH)
    }

    /// Tests and sets the webhook, or removes it.
    pub fn set_alarms(&self, target: Option<&AlarmTarget>) -> Request<()> {
        target
            .map_or_else(|| self.delete(PATH), |it| self.put(PATH).json(it))
            .slow()
    }

    /// Sends a test message.
    pub fn test_alarms(&self) -> Request<()> {
        self.post(&format!("{PATH}/test")).slow()
    }
}
