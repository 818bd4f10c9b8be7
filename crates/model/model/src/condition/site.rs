//! How a front finds out whether it reaches an instance of a site.
//!
//! A *site* is a service with `Domain=`. The check is part of the key of its condition, so its text
//! has all that a front needs to carry it out.

use std::fmt;
use std::net::SocketAddr;

use crate::endpoints::UnitCopy;
use crate::requirements::Probe;

/// The check of one instance. Its text is `VERSION,ADDRESS`, followed by `,SECONDS,HOST,PATH` or
/// `,h2` if it has a request.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct SiteCheck {
    /// The beginning of the hash of the unit file. A result says nothing about the next version,
    /// which may get the same address.
    version: String,
    /// The address to which the fronts connect.
    pub address: SocketAddr,
    /// None if the unit has not said which request it may get.
    pub request: Option<SiteRequest>,
}

/// What a front sends to an instance. Any response in the same protocol shows that it is reached.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum SiteRequest {
    /// The request of the unit's `HealthCheck=`.
    Get {
        /// For how many seconds the health check itself would accept silence.
        seconds: u64,
        /// The header `Host`.
        host: String,
        /// The path, with the query.
        path: String,
    },
    /// The beginning of an HTTP/2 connection, for `DomainProtocol=grpc`.
    Http2Preface,
}

impl SiteCheck {
    /// Returns the check of a copy that serves its domains at `address`. It repeats the request of
    /// the unit's health check only if that is plain HTTP to the same port.
    pub fn new(copy: &UnitCopy<'_>, address: SocketAddr) -> SiteCheck {
        let check = copy.requirements.health_check.as_ref();
        let check = check.map(|check| check.with_ports(&copy.state.ports));
        let request = check.and_then(|check| match check.probe {
            Probe::Http {
                address: server,
                path,
                is_tls: false,
            } if server.port == address.port() => Some(SiteRequest::Get {
                seconds: check
                    .timeout
                    .saturating_mul(check.failures)
                    .as_secs()
                    .max(1),
                host: server.site.unwrap_or(server.authority),
                path,
            }),
            _ => None,
        });
        let preface = copy
            .requirements
            .routing
            .is_grpc
            .then_some(SiteRequest::Http2Preface);
        SiteCheck {
            version: format!("{:.8}", copy.state.hash.to_string()),
            address,
            request: preface.or(request),
        }
    }

    pub(super) fn parse(text: &str) -> Option<SiteCheck> {
        let parts = Vec::from_iter(text.splitn(5, ','));
        let ([version, address], rest) = parts.split_first_chunk()?;
        let request = match rest {
            [] => None,
            ["h2"] => Some(SiteRequest::Http2Preface),
            [seconds, host, path] => Some(SiteRequest::Get {
                seconds: seconds.parse().ok()?,
                host: (*host).to_owned(),
                path: (*path).to_owned(),
            }),
            _ => return None,
        };
        Some(SiteCheck {
            version: (*version).to_owned(),
            address: address.parse().ok()?,
            request,
        })
    }
}

impl fmt::Display for SiteCheck {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{},{}", self.version, self.address)?;
        match &self.request {
            None => Ok(()),
            Some(SiteRequest::Http2Preface) => f.write_str(",h2"),
            Some(SiteRequest::Get {
                seconds,
                host,
                path,
            }) => write!(f, ",{seconds},{host},{path}"),
        }
    }
}
