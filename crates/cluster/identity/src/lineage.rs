//! Which CA has replaced which.
//!
//! The name of a CA says to which cluster it belongs, and how many it has had before. A machine or user
//! with an outdated CA can therefore tell a replacement from another cluster. Anyone can write such a
//! name: it explains a refusal, and never makes a certificate trusted.

use rcgen::{DistinguishedName, DnType};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::prelude::{FromDer, X509Certificate, X509Name};

use crate::{Error, Fingerprint};

/// The common name of a cluster's first CA. Later ones have their generation after it.
pub(crate) const CA_NAME: &str = "fleet cluster CA";

/// The place of a CA among those of its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Lineage {
    /// The fingerprint of the cluster's first CA.
    origin: Fingerprint,
    /// How many CAs the cluster has had before.
    pub generation: u32,
}

impl Lineage {
    /// The lineage of the first CA in a PEM text.
    ///
    /// # Errors
    /// If the text has no certificate.
    pub fn of_authority(certificate: &str) -> Result<Self, Error> {
        let der = CertificateDer::from_pem_slice(certificate.as_bytes())?;
        Ok(Lineage::of_authority_der(&der))
    }

    pub(crate) fn of_authority_der(certificate: &[u8]) -> Self {
        // a CA is its own issuer
        Lineage::of_later_issuer(certificate).unwrap_or_else(|| Lineage {
            origin: Fingerprint::of_der(certificate),
            generation: 0,
        })
    }

    /// The lineage of the CA that has issued a certificate. `None` if that is the first of its cluster.
    pub(crate) fn of_later_issuer(certificate: &[u8]) -> Option<Self> {
        let (_, parsed) = X509Certificate::from_der(certificate).ok()?;
        Lineage::from_name(parsed.issuer())
    }

    pub(crate) fn from_name(name: &X509Name<'_>) -> Option<Self> {
        let origin = name.iter_organization().next()?.as_str().ok()?;
        let common_name = name.iter_common_name().next()?.as_str().ok()?;
        Some(Lineage {
            origin: origin.parse().ok()?,
            generation: common_name.strip_prefix(CA_NAME)?.trim().parse().ok()?,
        })
    }

    /// Whether this is a later CA of the same cluster.
    pub fn succeeds(self, other: Lineage) -> bool {
        self.origin == other.origin && self.generation > other.generation
    }

    /// The name of the CA that replaces this one.
    pub(crate) fn name_of_successor(self) -> DistinguishedName {
        let generation = self.generation.saturating_add(1);
        let mut name = DistinguishedName::new();
        name.push(DnType::OrganizationName, self.origin.to_string());
        name.push(DnType::CommonName, format!("{CA_NAME} {generation}"));
        name
    }
}
