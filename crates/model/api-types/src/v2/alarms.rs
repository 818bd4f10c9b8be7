//! Alarms: the cluster's problems, sent to a webhook.

use serde::{Deserialize, Serialize};

/// Where the cluster sends its alarms. The API never returns these URLs, only their host names.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AlarmTarget {
    /// The URL of the webhook.
    pub url: String,
    /// The format that the webhook expects.
    pub format: AlarmFormat,
    /// The name of the cluster in the messages.
    pub name: String,
    /// A URL that gets a request every minute while the alarms work; may be empty.
    pub heartbeat: String,
}

/// The format of the messages that the webhook receives.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum AlarmFormat {
    /// `{"cluster":"...","text":"...","begun":["..."],"ended":["..."]}`
    #[default]
    Json,
    /// An incoming webhook of Slack or Mattermost.
    Slack,
    /// Plain text for a topic of ntfy.
    Ntfy,
}

/// The state of the alarms.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AlarmStatus {
    /// The host name of the webhook; empty if there is none.
    pub webhook: String,
    /// The host name that gets the heartbeat; may be empty.
    pub heartbeat: String,
    /// The problems that were sent, and have not ended.
    pub open: Vec<String>,
    /// Why the latest message has not arrived; empty if it has.
    pub failure: String,
}
