//! Requests about the front.

use api_types::v2::{FrontSettings, FrontStatus, SiteChange};
use model::protocol::VAULT;

use crate::client::percent_encode;
use crate::{Client, Request};

impl Client {
    /// Describes the front and its domains.
    pub fn front(&self) -> Request<FrontStatus> {
        self.get("/domains").since(VAULT)
    }

    /// Replaces the settings of the front.
    pub fn set_front(&self, settings: &FrontSettings) -> Request<()> {
        self.put("/cluster/front").json(settings).since(VAULT)
    }

    /// Changes the own directives or certificate of a host name, and returns its directives.
    pub fn change_site(&self, host: &str, change: &SiteChange) -> Request<SiteChange> {
        self.put(&format!("/cluster/front/{}", percent_encode(host)))
            .json(change)
            .since(VAULT)
            .slow()
    }

    /// Asks for a new certificate.
    pub fn renew_certificate(&self, host: &str) -> Request<()> {
        self.post(&format!("/cluster/front/{}/renew", percent_encode(host)))
            .since(VAULT)
    }
}
