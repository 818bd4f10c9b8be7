//! The front, and the domains that it serves.

use std::collections::BTreeMap;

use model::address::IpNetwork;
use serde::{Deserialize, Serialize};

use super::{Traffic, Visit};

/// The settings of the front: the reverse proxy (Caddy) that serves the domains of units.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct FrontSettings {
    /// Whether it runs.
    pub enabled: bool,
    /// An expression over metadata that selects its machines, as in `Constraint=`; empty for all.
    pub machines: String,
    /// The URL of the ACME directory; empty for Let's Encrypt.
    pub authority: String,
    /// The CA certificate (PEM) for connections to the ACME server, if the machines do not trust
    /// that server already.
    pub authority_ca: String,
    /// The load balancers whose headers `X-Forwarded-For` and `X-Forwarded-Proto` the front trusts.
    pub trusted_proxies: Vec<IpNetwork>,
    /// Whether each request is logged.
    pub access_log: bool,
    /// The port for HTTP, if it is not 80.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub http_port: Option<u16>,
    /// The port for HTTPS, if it is not 443.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub https_port: Option<u16>,
}

impl FrontSettings {
    /// The ports for HTTP and HTTPS.
    pub fn ports(&self) -> [u16; 2] {
        [self.http_port.unwrap_or(80), self.https_port.unwrap_or(443)]
    }
}

/// The state of the front.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct FrontStatus {
    /// Its settings.
    pub settings: FrontSettings,
    /// Its machines that are online.
    pub machines: Vec<FrontMachine>,
    /// The domains, by host name and path.
    pub domains: Vec<DomainStatus>,
    /// Why the `traffic` of the domains lacks the requests of a machine, by machine ID.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub uncounted: BTreeMap<String, String>,
    /// The web UI of the machine that answers, if it has a permanent address.
    #[serde(rename = "webUI", skip_serializing_if = "Option::is_none")]
    pub web_ui: Option<WebUi>,
}

/// Where a machine serves the web UI.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
pub struct WebUi {
    /// `web_url`: the address in a browser, without a slash at its end.
    pub url: String,
    /// `web_listen`: the address and port without TLS.
    pub listen: std::net::SocketAddr,
}

impl WebUi {
    /// The comment that ends the web UI's line among the directives of a host name.
    pub const MARK: &str = " # web UI";

    /// Whether directives pass their host name to the web UI.
    pub fn is_in(directives: &str) -> bool {
        directives.lines().any(|line| line.ends_with(Self::MARK))
    }

    /// Whether browsers are to open the web UI with HTTPS at a host name, on any port.
    pub fn is_at(&self, host: &str) -> bool {
        let port = self.url.strip_prefix(&format!("https://{host}"));
        port.is_some_and(|port| port.is_empty() || port.starts_with(':'))
    }
}

/// A machine of the front.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct FrontMachine {
    /// Its ID.
    #[serde(rename = "machineID")]
    pub machine_id: String,
    /// Its address.
    pub address: String,
    /// Whether the machine has yet to apply the latest settings, domains and certificates.
    pub changing: bool,
    /// Why the machine does not serve the domains; empty if it does.
    pub problem: String,
}

/// The state of a domain that the front serves: a host name, or a path below a host name.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct DomainStatus {
    /// Where it is served.
    pub url: String,
    /// The set to which it belongs; may be empty.
    pub set: String,
    /// Its units, and whether each gets requests.
    pub units: BTreeMap<String, bool>,
    /// When its certificate expires, in seconds since the Unix epoch.
    pub expires: Option<u64>,
    /// When a certificate is ordered next, in seconds since the Unix epoch.
    pub next_order: Option<u64>,
    /// What is wrong with its certificate or its directives, such as the authority's last complaint.
    pub problem: String,
    /// Its requests on all fronts. Only with `traffic=1`, and if a front has reported them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub traffic: Option<Traffic>,
    /// What a visitor gets now. Only with `visit=1`, and if a front can make the request.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub visit: Option<Visit>,
}

/// Changes the front's custom settings for one host name. An omitted field keeps its setting, and
/// an empty string removes it.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "camelCase", default)]
pub struct SiteChange {
    /// Directives of a Caddyfile.
    pub directives: Option<String>,
    /// A certificate with its chain and its private key, PEM.
    pub certificate: Option<String>,
    /// Whether the fronts log its requests.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub access_log: Option<bool>,
    /// The HTML to show when no instance answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub error_page: Option<String>,
}

impl FrontStatus {
    /// Describes what is wrong. `name` returns what people call the machine with an ID.
    pub fn problems(&self, name: impl Fn(&str) -> String) -> Vec<String> {
        if self.machines.is_empty() && !self.domains.is_empty() {
            return vec![
                "No machine serves the domains: see \"fleetctl cluster front enable --help\"."
                    .to_owned(),
            ];
        }
        let machines = self.machines.iter().map(|machine| {
            (
                format!("The front on {}", name(&machine.machine_id)),
                &machine.problem,
            )
        });
        let domains = self.domains.iter().map(|it| (it.url.clone(), &it.problem));
        let failing = machines
            .chain(domains)
            .filter(|(_, problem)| !problem.is_empty());
        failing
            .map(|(subject, problem)| format!("{subject}: {problem}"))
            .collect()
    }
}

impl DomainStatus {
    /// Says how many units get requests: `1 of 2`.
    pub fn ready(&self) -> String {
        format!(
            "{} of {}",
            self.units.values().filter(|it| **it).count(),
            self.units.len()
        )
    }

    /// Says how long the certificate lasts. `now` is in seconds since the Unix epoch.
    pub fn certificate(&self, now: u64) -> String {
        match self.expires {
            Some(end) if end > now => format!("expires in {}", model::text::rough_span(end - now)),
            Some(_) => "expired".to_owned(),
            None if self.awaits_certificate() => "ordered".to_owned(),
            None => "none".to_owned(),
        }
    }

    /// Whether the first order of a certificate has no outcome yet.
    pub fn awaits_certificate(&self) -> bool {
        self.expires.is_none() && self.next_order.is_some() && self.problem.is_empty()
    }
}
