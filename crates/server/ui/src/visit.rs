//! Who looks at the page.

use client::Client;

/// The context of one request of a browser.
#[derive(Clone)]
pub struct Visit {
    /// Sends requests to the API with the permissions of the user.
    pub client: Client,
    /// The name of the user.
    pub user: String,
    /// Whether to offer actions. The API decides whether they are allowed.
    pub is_operator: bool,
    /// Whether the browser has a session at the permanent address, and can sign out.
    pub is_signed_in: bool,
    /// The time of the request, in seconds since the Unix epoch.
    pub now: u64,
}
