//! The records of the front. They contain private keys, so they are kept in the vault, the
//! encrypted part of the registry, and must not be printed.

use std::collections::{BTreeMap, BTreeSet};

use api_types::v2::FrontSettings;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::{Certificate, Orders};

/// How the names of the records begin.
pub const PREFIX: &str = "front/";

/// Names a record.
#[derive(Clone, Copy)]
pub enum Key<'a> {
    /// The API writes the settings.
    Settings,
    /// The API writes the first [`Account`], and the leader replaces it.
    Account,
    /// The API begins a [`KeyReplacement`], and the leader carries it out.
    KeyReplacement,
    /// The API writes the [`OwnSite`] of a host name.
    Site(&'a str),
    /// The leader writes the [`Orders`] of a host name, and the API may ask for another.
    Orders(&'a str),
    /// Each machine writes its [`Report`].
    Report(&'a str),
}

/// All records of the front.
#[derive(Clone, Default)]
pub struct Records {
    /// The settings. `None` until the front is first enabled, and after the records were lost.
    pub settings: Option<FrontSettings>,
    /// The account at the ACME authority, such as Let's Encrypt.
    pub account: Option<Account>,
    /// The replacement of the keys that is under way.
    pub key_replacement: Option<KeyReplacement>,
    /// What administrators have added, by host name.
    pub sites: BTreeMap<String, OwnSite>,
    /// The ordered certificates, by host name.
    pub orders: BTreeMap<String, Orders>,
    /// The reports of the machines, by machine ID.
    pub reports: BTreeMap<String, Report>,
}

/// The key with which the cluster orders certificates.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
pub struct Account {
    /// The private key, PEM.
    pub key: String,
    /// The public half of each answer to a challenge (RFC 8555, section 8.1).
    pub thumbprint: String,
}

/// How far the replacement of the ACME account and of the certificates' keys is, after
/// `fleetctl cluster replace-ca`. The leader takes the steps in this order.
#[derive(Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum KeyReplacement {
    /// Waits until the cluster's own CA has a later generation than this, so that a leaked key of
    /// the old CA gives no access to the new keys.
    AwaitsAuthority(u32),
    /// Replaces this old account. Certificate orders wait until all fronts answer challenges for
    /// the new account.
    Retires(Account),
    /// Asks the ACME server to close this old account, while the new account orders certificates.
    Closes(Account),
}

/// What an administrator has added to a host name.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct OwnSite {
    /// Directives of a Caddyfile.
    pub directives: String,
    /// A certificate that is served in place of an ordered certificate.
    pub certificate: Option<Certificate>,
    /// The options that fleetd applies itself. Unlike directives, Caddy cannot refuse them.
    #[serde(flatten)]
    pub options: SiteOptions,
}

/// The access log and the error page of a host name.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct SiteOptions {
    /// Whether the fronts log its requests.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub access_log: bool,
    /// The HTML to show when no instance answers; empty for the default.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub error_page: String,
}

impl SiteOptions {
    pub(crate) fn is_default(&self) -> bool {
        *self == SiteOptions::default()
    }
}

/// A machine's report on whether its Caddy serves the current sites.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// The [version](crate::Front::version) of the sites that the machine has tried to serve.
    pub version: String,
    /// Why Caddy does not serve that version; empty if it does.
    pub problem: String,
    /// The host names whose directives or certificate its Caddy refuses. The reason may quote a
    /// password, and is only logged.
    pub refused: BTreeSet<String>,
    /// The host names that lead to the web UI, although the machine does not serve it at them.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub without_web_ui: BTreeSet<String>,
}

impl Key<'_> {
    /// The name in the vault.
    pub fn name(self) -> String {
        match self {
            Key::Settings => format!("{PREFIX}settings"),
            Key::Account => format!("{PREFIX}account"),
            Key::KeyReplacement => format!("{PREFIX}key-replacement"),
            Key::Site(host) => format!("{PREFIX}site/{host}"),
            Key::Orders(host) => format!("{PREFIX}orders/{host}"),
            Key::Report(machine) => format!("{PREFIX}report/{machine}"),
        }
    }
}

impl Records {
    /// Stores a record by its [name](Key::name). A missing or malformed value removes the record.
    pub fn enter(&mut self, name: &str, value: Option<&[u8]>) {
        match Vec::from_iter(name.split('/').skip(1))[..] {
            ["settings"] => self.settings = decode(value),
            ["account"] => self.account = decode(value),
            ["key-replacement"] => self.key_replacement = decode(value),
            ["site", host] => set(&mut self.sites, host, value),
            ["orders", host] => set(&mut self.orders, host, value),
            ["report", machine] => set(&mut self.reports, machine, value),
            _ => {}
        }
    }

    /// Whether the front is to run.
    pub fn is_enabled(&self) -> bool {
        self.settings
            .as_ref()
            .is_some_and(|settings| settings.enabled)
    }
}

fn decode<T: DeserializeOwned>(value: Option<&[u8]>) -> Option<T> {
    serde_json::from_slice(value?).ok()
}

fn set<T: DeserializeOwned>(map: &mut BTreeMap<String, T>, key: &str, value: Option<&[u8]>) {
    map.remove(key);
    map.extend(decode(value).map(|record| (key.to_owned(), record)));
}
