//! To whom a certificate belongs.

use model::MachineId;
use rcgen::{CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, ServerName};
use x509_parser::prelude::{AttributeTypeAndValue, FromDer, X509Certificate, X509Name};

use crate::{Error, Fingerprint, Lineage};

/// The end of certificates that never expire, 9999-12-31, in seconds since the Unix epoch.
pub(crate) const NEVER: u64 = 253_402_214_400;

/// The DNS name in the certificate of every machine. Clients that accept any member verify it.
pub const MEMBER_NAME: &str = "member.fleet.internal";

/// The organizational unit in the certificates of machines.
const MACHINE_UNIT: &str = "machine";
/// The organizational unit in the certificates of users.
const USER_UNIT: &str = "user";
/// Limit for the common name of a certificate (RFC 5280, `ub-common-name`).
const MAX_NAME_LENGTH: usize = 64;

/// The machine or user that a certificate names.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    /// A machine, by ID.
    Machine(MachineId),
    /// A user, by name.
    User(String),
}

/// The DNS name in the certificate of one machine. A machine ID alone is not always a valid DNS
/// name: it may consist of digits.
pub fn machine_name(machine: &MachineId) -> String {
    format!("{machine}.{MEMBER_NAME}")
}

/// Checks that a text can be the name of a user.
///
/// # Errors
/// If the name is empty, longer than 64 characters, or has characters other than letters, digits,
/// `-`, `_`, `.` and `@`. The first character must be a letter or a digit.
pub fn check_user_name(name: &str) -> Result<(), Error> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.@".contains(c);
    let is_valid = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.len() <= MAX_NAME_LENGTH
        && name.chars().all(is_allowed);
    if is_valid {
        Ok(())
    } else {
        Err(Error::UserName(name.to_owned()))
    }
}

impl Subject {
    /// The content of a certificate for this subject.
    ///
    /// # Errors
    /// If the name is not valid in a certificate.
    pub(crate) fn certificate_params(&self) -> Result<CertificateParams, Error> {
        let (name, unit, dns_names) = match self {
            Subject::Machine(machine) => {
                let own_name = machine_name(machine);
                if machine.as_str().len() > MAX_NAME_LENGTH
                    || ServerName::try_from(own_name.as_str()).is_err()
                {
                    return Err(Error::MachineName(machine.to_string()));
                }
                let names = vec![own_name, MEMBER_NAME.to_owned(), "localhost".to_owned()];
                (machine.as_str(), MACHINE_UNIT, names)
            }
            Subject::User(name) => {
                check_user_name(name)?;
                (name.as_str(), USER_UNIT, Vec::new())
            }
        };
        let mut params = CertificateParams::new(dns_names)?;
        params.distinguished_name = DistinguishedName::new();
        params.distinguished_name.push(DnType::CommonName, name);
        params
            .distinguished_name
            .push(DnType::OrganizationalUnitName, unit);
        params.extended_key_usages = match self {
            Subject::Machine(_) => vec![
                ExtendedKeyUsagePurpose::ServerAuth,
                ExtendedKeyUsagePurpose::ClientAuth,
            ],
            Subject::User(_) => vec![ExtendedKeyUsagePurpose::ClientAuth],
        };
        Ok(params)
    }
}

/// The owner of a certificate, whose signature has been verified.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CertificateOwner {
    /// The machine or user.
    pub subject: Subject,
    /// Identifies the certificate. It is revoked if no record of the cluster lists this
    /// fingerprint.
    pub fingerprint: Fingerprint,
    /// The [generation](Lineage::generation) of the CA that has signed the certificate.
    pub ca_generation: u32,
    /// When the certificate expires, in seconds since the Unix epoch; `None` if it never does.
    pub expires: Option<u64>,
}

impl CertificateOwner {
    /// Reads the owner from a DER-encoded certificate. The caller has verified its signature.
    ///
    /// # Errors
    /// If the certificate names neither a machine nor a user.
    pub fn from_der(certificate: &[u8]) -> Result<Self, Error> {
        let (_, parsed) =
            X509Certificate::from_der(certificate).map_err(|_| Error::UnknownSubject)?;
        let subject = subject_of(parsed.subject()).ok_or(Error::UnknownSubject)?;
        let expires = u64::try_from(parsed.validity().not_after.timestamp()).unwrap_or(0);
        Ok(CertificateOwner {
            subject,
            fingerprint: Fingerprint::of_der(certificate),
            ca_generation: Lineage::from_name(parsed.issuer()).map_or(0, |it| it.generation),
            expires: (expires < NEVER).then_some(expires),
        })
    }

    /// Reads the owner from the first certificate in a PEM text.
    ///
    /// # Errors
    /// If the text has no certificate of a machine or user.
    pub fn from_pem(certificate: &str) -> Result<Self, Error> {
        CertificateOwner::from_der(&CertificateDer::from_pem_slice(certificate.as_bytes())?)
    }
}

fn subject_of(subject: &X509Name<'_>) -> Option<Subject> {
    let name = only_text(subject.iter_common_name())?;
    match only_text(subject.iter_organizational_unit())? {
        MACHINE_UNIT => MachineId::parse(name).ok().map(Subject::Machine),
        USER_UNIT => Some(Subject::User(name.to_owned())),
        _ => None,
    }
}

/// The text of an attribute that occurs exactly once.
fn only_text<'a>(
    mut attributes: impl Iterator<Item = &'a AttributeTypeAndValue<'a>>,
) -> Option<&'a str> {
    let first = attributes.next()?;
    match attributes.next() {
        Some(_) => None,
        None => first.as_str().ok(),
    }
}

#[cfg(test)]
mod tests {
    use super::check_user_name;

    #[test]
    fn user_names() {
        for valid in ["alice", "alice@example.com", "0", "a-b_c.d"] {
            assert!(check_user_name(valid).is_ok(), "{valid}");
        }
        for invalid in ["", "-a", ".a", "a/b", "a b", "é", &"a".repeat(65)] {
            assert!(check_user_name(invalid).is_err(), "{invalid}");
        }
    }
}
