//! The values of the identity records.

use std::fmt;

use api_types::v2::Role;
use model::address::IpNetwork;
use model::ca_replacement::Phase;
use model::{Namespace, UnknownFields};
use serde::{Deserialize, Serialize};

/// The cluster's CA.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AuthorityRecord {
    /// The certificate, PEM.
    pub certificate: String,
    /// The private key, PEM.
    pub key: String,
    /// The keys with which earlier CAs have encrypted credentials. They stay, because a request that
    /// began before a replacement may write its value after the end.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retired_credential_keys: Vec<String>,
}

impl fmt::Debug for AuthorityRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // the key must not appear in a log
        f.debug_struct("AuthorityRecord")
            .field("certificate", &self.certificate)
            .finish_non_exhaustive()
    }
}

/// The latest replacement of the CA.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct CaReplacementRecord {
    /// The certificate of the new CA, PEM.
    pub ca: String,
    /// How many CAs the cluster has had before.
    pub generation: u32,
    /// How far the replacement is.
    pub phase: Phase,
    /// Who has asked for it.
    pub author: String,
    /// What a later release has added to the record.
    #[serde(flatten)]
    pub unknown_fields: UnknownFields,
}

impl CaReplacementRecord {
    /// Whether the certificates of the replaced CA are no longer accepted.
    pub fn has_revoked(&self) -> bool {
        self.phase >= Phase::Revoking
    }

    /// The earliest generation of CAs whose certificates are accepted.
    pub fn earliest_generation(&self) -> u32 {
        if self.has_revoked() {
            self.generation
        } else {
            self.generation.saturating_sub(1)
        }
    }
}

/// A machine that is a member of the cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MemberRecord {
    /// The fingerprint of the machine's certificate.
    pub fingerprint: String,
    /// The address at which the other members reach the machine, without the port.
    pub address: String,
    /// The port at which the other members reach the machine.
    pub port: u16,
    /// The name of the machine; empty until its fleetd has started.
    #[serde(default)]
    pub hostname: String,
    /// The machine's certificate, PEM.
    #[serde(default)]
    pub certificate: String,
    /// The request that the certificate was issued for, PEM. A machine that repeats it gets the
    /// same certificate.
    #[serde(default)]
    pub certificate_request: String,
    /// Set while the machine changes to a new CA.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub renewal: Option<Renewal>,
    /// Its address and key in the cluster's WireGuard network. They stay while that network is
    /// disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub peer: Option<model::network::Peer>,
    /// The IP range from which the machine chooses `address` (`fleetctl cluster prefer`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub preferred_network: Option<IpNetwork>,
    /// What a later release has added to the record.
    #[serde(flatten)]
    pub unknown_fields: UnknownFields,
}

/// How far a member has changed to a new CA.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "stage", rename_all = "lowercase")]
pub enum Renewal {
    /// It has a second certificate, from the new CA. Either certificate identifies the member.
    Prepared {
        /// The fingerprint of that certificate.
        fingerprint: String,
        /// The certificate, PEM.
        certificate: String,
    },
    /// It has only the new certificate, but still trusts the old CA.
    Switched,
}

impl MemberRecord {
    /// The machine's certificate (PEM) that has this fingerprint.
    pub fn certificate_with(&self, wanted: &str) -> Option<&str> {
        match &self.renewal {
            Some(Renewal::Prepared {
                fingerprint,
                certificate,
            }) if fingerprint == wanted => Some(certificate),
            _ => (self.fingerprint == wanted).then_some(self.certificate.as_str()),
        }
    }

    /// The certificate (PEM) that the machine has got last.
    pub fn latest_certificate(&self) -> &str {
        match &self.renewal {
            Some(Renewal::Prepared { certificate, .. }) => certificate,
            _ => &self.certificate,
        }
    }
}

/// A person who may use the cluster's API.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UserRecord {
    /// The fingerprint of the user's certificate. Empty for a [limited](Self::limited_to) user, so
    /// ask [`has_certificate`](Self::has_certificate).
    pub fingerprint: String,
    /// What the user may do.
    pub role: Role,
    /// When the certificate expires, in seconds since the Unix epoch; `None` if it never does.
    /// 0 for a limited user, so ask [`expiry`](Self::expiry).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub expires: Option<u64>,
    /// The generation of the CA that has signed the certificate.
    #[serde(default)]
    pub ca_generation: u32,
    /// The fingerprint of the certificate before a renewal, or before this user began to replace the
    /// CA. That certificate is accepted until it expires, or until its CA ends.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub previous_fingerprint: Option<String>,
    /// The sign-in links and browser sessions of this user, oldest first. They end with the record.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub sign_ins: Vec<SignIn>,
    /// Set by [`limited_to`](Self::limited_to).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<UserLimit>,
    /// What a later release has added to the record.
    #[serde(flatten)]
    pub unknown_fields: UnknownFields,
}

/// The namespaces of a limited user, with the fingerprint and the expiry of the certificate.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct UserLimit {
    namespaces: Vec<Namespace>,
    fingerprint: String,
    expires: Option<u64>,
}

/// A secret with which a browser gets access to the cluster's web UI.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SignIn {
    /// What the secret is good for.
    pub kind: SignInKind,
    /// The hash of the secret.
    pub secret_hash: String,
    /// When it ends, in seconds since the Unix epoch.
    pub expires: u64,
}

/// What the secret of a [`SignIn`] is good for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum SignInKind {
    /// It is exchanged once for a session.
    Link,
    /// It is the cookie of a browser.
    Session,
    /// A kind of a later release. It admits no browser.
    #[serde(other)]
    Unknown,
}

impl UserRecord {
    /// Limits a new user to these namespaces, if there are any.
    ///
    /// In the stored form of such a user, the fingerprint and the expiry are in [`UserLimit`]. The
    /// outer fields describe an expired user without a certificate.
    #[must_use]
    pub fn limited_to(mut self, namespaces: Vec<Namespace>) -> Self {
        if !namespaces.is_empty() {
            self.limit = Some(UserLimit {
                namespaces,
                fingerprint: std::mem::take(&mut self.fingerprint),
                expires: self.expires.replace(0),
            });
        }
        self
    }

    /// The namespaces to which the user is limited; empty for the whole cluster.
    pub fn namespaces(&self) -> &[Namespace] {
        self.limit.as_ref().map_or(&[], |limit| &limit.namespaces)
    }

    /// When the certificate expires, even that of a limited user.
    pub fn expiry(&self) -> Option<u64> {
        self.limit
            .as_ref()
            .map_or(self.expires, |limit| limit.expires)
    }

    /// The fingerprint of the latest certificate, even that of a limited user.
    pub fn latest_fingerprint(&self) -> &str {
        self.limit
            .as_ref()
            .map_or(&self.fingerprint, |limit| &limit.fingerprint)
    }

    /// Whether the user has a certificate with this fingerprint.
    pub fn has_certificate(&self, fingerprint: &str) -> bool {
        self.latest_fingerprint() == fingerprint
            || self.previous_fingerprint.as_deref() == Some(fingerprint)
    }
}

/// A join token, whose key is the hash of its secret.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct TokenRecord {
    /// When the token expires, in seconds since the Unix epoch.
    pub(super) expires: u64,
}
