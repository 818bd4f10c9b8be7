//! Alarms: the cluster's problems, sent to a webhook.

use serde::{Deserialize, Serialize};

/// Where alarms go. No response has these URLs.
#[derive(Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct AlarmTarget {
    /// The webhook.
    pub url: String,
    /// What it expects.
    pub format: AlarmFormat,
    /// What the messages call the cluster.
    pub name: String,
    /// A URL that gets a request every minute while the alarms work; may be empty.
    pub heartbeat: String,
}

/// The body of a message.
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
