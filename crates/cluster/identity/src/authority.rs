//! The cluster's CA.

use std::time::Duration;

use rcgen::{
    BasicConstraints, CertificateParams, CertificateSigningRequestParams, DistinguishedName,
    DnType, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose, PublicKeyData, date_time_ymd,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::lineage::CA_NAME;
use crate::subject::NEVER;
use crate::{Error, Fingerprint, JoinToken, Lineage, Subject};

/// The cluster's certificate authority: its certificate and private key.
pub struct Authority {
    certificate: String,
    key: String,
    fingerprint: Fingerprint,
    lineage: Lineage,
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Creates a CA with a new key.
    ///
    /// # Errors
    /// If the operating system returns no random bytes.
    pub fn create() -> Result<Self, Error> {
        Authority::create_for(None)
    }

    /// Creates the first CA of a cluster. `token` is a join token that was chosen in advance, and
    /// so cannot contain the CA's fingerprint. The certificate then gets a *seal*, an HMAC of its
    /// public key under the token, by which joining machines recognize it.
    pub(crate) fn create_for(token: Option<&JoinToken>) -> Result<Self, Error> {
        let mut name = DistinguishedName::new();
        name.push(DnType::CommonName, CA_NAME);
        Authority::create_named(name, token)
    }

    /// Creates the CA that replaces this one. Its key is new, and nothing makes one trust the other.
    ///
    /// # Errors
    /// If the operating system returns no random bytes.
    pub fn create_successor(&self) -> Result<Self, Error> {
        Authority::create_named(self.lineage.name_of_successor(), None)
    }

    fn create_named(name: DistinguishedName, token: Option<&JoinToken>) -> Result<Self, Error> {
        let key = KeyPair::generate()?;
        let mut params = CertificateParams::default();
        if let Some(token) = token {
            let seal = token.seal(&key.subject_public_key_info());
            params.key_identifier_method = KeyIdMethod::PreSpecified(seal);
        }
        set_validity(&mut params, None);
        params.distinguished_name = name;
        // it signs machines and users, but no further CA
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![
            KeyUsagePurpose::KeyCertSign,
            KeyUsagePurpose::DigitalSignature,
        ];
        let certificate = params.self_signed(&key)?.pem();
        Authority::from_pem(&certificate, &key.serialize_pem())
    }

    /// Reads a CA from its certificate and private key.
    ///
    /// # Errors
    /// If one of them is invalid, or they do not belong together.
    pub fn from_pem(certificate: &str, key: &str) -> Result<Self, Error> {
        let der = CertificateDer::from_pem_slice(certificate.as_bytes())?;
        let key_pair = KeyPair::from_pem(key)?;
        let is_match = X509Certificate::from_der(&der).is_ok_and(|(_, parsed)| {
            *parsed.public_key().subject_public_key.data == *key_pair.public_key_raw()
        });
        if !is_match {
            return Err(Error::KeyMismatch);
        }
        Ok(Authority {
            certificate: certificate.to_owned(),
            key: key.to_owned(),
            fingerprint: Fingerprint::of_der(&der),
            lineage: Lineage::of_authority_der(&der),
            issuer: Issuer::from_ca_cert_der(&der, key_pair)?,
        })
    }

    /// The certificate, PEM.
    pub fn certificate(&self) -> &str {
        &self.certificate
    }

    /// The private key, PEM.
    pub fn key(&self) -> &str {
        &self.key
    }

    /// The fingerprint of the certificate.
    pub fn fingerprint(&self) -> Fingerprint {
        self.fingerprint
    }

    /// Which cluster the CA belongs to, and how many CAs that cluster has had before.
    pub fn lineage(&self) -> Lineage {
        self.lineage
    }

    /// Signs a certificate for the public key in `certificate_request` (PEM) and returns it as PEM.
    /// All names come from `subject`; those in the request are ignored.
    ///
    /// # Errors
    /// If the request is malformed, or the name is not valid in a certificate.
    pub fn sign(&self, certificate_request: &str, subject: &Subject) -> Result<String, Error> {
        self.sign_until(certificate_request, subject, None)
    }

    /// As [`sign`](Self::sign), for a certificate that `expires`, in seconds since the Unix epoch.
    ///
    /// # Errors
    /// As [`sign`](Self::sign).
    pub fn sign_until(
        &self,
        certificate_request: &str,
        subject: &Subject,
        expires: Option<u64>,
    ) -> Result<String, Error> {
        let request = CertificateSigningRequestParams::from_pem(certificate_request)?;
        let mut params = subject.certificate_params()?;
        set_validity(&mut params, expires);
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.use_authority_key_identifier_extension = true;
        Ok(params.signed_by(&request.public_key, &self.issuer)?.pem())
    }
}

/// Makes a certificate valid from 1970 on, because a machine may boot with its clock there.
fn set_validity(params: &mut CertificateParams, expires: Option<u64>) {
    let seconds = expires.map_or(NEVER, |expires| expires.min(NEVER));
    params.not_before = date_time_ymd(1970, 1, 1);
    params.not_after = params.not_before + Duration::from_secs(seconds);
}
