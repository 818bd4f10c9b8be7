//! Requests about the front.

use std::time::Duration;

use api_types::v2::{FrontSettings, FrontStatus, SiteChange};

use crate::client::percent_encode;
use crate::{Client, Request};

/// How long the server waits for the sites that it visits.
const VISIT_TIME: Duration = Duration::from_secs(8);

impl Client {
    /// Describes the front and its domains.
    pub fn front(&self) -> Request<FrontStatus> {
        self.get("/domains")
    }

    /// As [`front`](Self::front), with the domains of one set if it is given.
    pub fn front_of(&self, set: Option<&str>) -> Request<FrontStatus> {
        self.front().query("set", set)
    }

    /// As [`front`](Self::front), with the counts of requests, and the history of the domains with these
    /// URLs.
    pub fn front_with_traffic(&self, with_history: &[&str]) -> Request<FrontStatus> {
        self.front()
            .flag("traffic", true)
            .query("history", with_history)
    }

    /// Returns the domains of a set, each with what a visitor gets now.
    pub fn visit_domains(&self, set: &str) -> Request<FrontStatus> {
        self.front_of(Some(set))
            .flag("visit", true)
            .taking(VISIT_TIME)
    }

    /// Replaces the settings of the front.
    pub fn set_front(&self, settings: &FrontSettings) -> Request<()> {
        self.put("/cluster/front").json(settings)
    }

    /// Changes the own directives or certificate of a host name, and returns its directives.
    pub fn change_site(&self, host: &str, change: &SiteChange) -> Request<SiteChange> {
        self.put(&format!("/cluster/front/{}", percent_encode(host)))
            .json(change)
            .slow()
    }

    /// Asks for a new certificate.
    pub fn renew_certificate(&self, host: &str) -> Request<()> {
        self.post(&format!("/cluster/front/{}/renew", percent_encode(host)))
    }
}
