//! TLS handshakes between machines, users and strangers.

use std::sync::Arc;
use std::time::Duration;

use identity::{
    Authority, CertificateOwner, Fingerprint, JoinToken, KeyPair, MEMBER_NAME, MachineIdentity,
    Subject, machine_name, tls,
};
use model::MachineId;
use rustls::pki_types::{ServerName, UnixTime};
use rustls::time_provider::TimeProvider;
use rustls::{
    CertificateError, ClientConfig, ClientConnection, Error, ServerConfig, ServerConnection,
};

const FIRST: &str = "1f8dd9640000000000000000000000a1";
/// An ID that consists of digits alone is no valid DNS name.
const SECOND: &str = "22222222222222222222222222222222";

#[test]
fn machines_know_each_other() {
    let ca = Authority::create().unwrap();
    let client = client_of(&ca, SECOND);
    let owner = handshake(client, &machine_name(&id(FIRST)), server(&ca, FIRST)).unwrap();
    assert_eq!(owner.unwrap().subject, machine(SECOND));
}

#[test]
fn a_machine_with_another_id_is_rejected() {
    let ca = Authority::create().unwrap();
    for (expected, actual) in [(FIRST, SECOND), (SECOND, FIRST)] {
        let client = client_of(&ca, FIRST);
        let result = handshake(client, &machine_name(&id(expected)), server(&ca, actual));
        assert!(
            matches!(
                certificate_error(result),
                CertificateError::NotValidForNameContext { .. }
            ),
            "{actual} passed for {expected}"
        );
    }
}

#[test]
fn users_reach_any_member() {
    let ca = Authority::create().unwrap();
    let alice = Subject::User("alice".to_owned());
    let (certificate, key) = certificate(&ca, &alice);
    let client = tls::client_config(ca.certificate(), Some((&certificate, &key)), &[]).unwrap();
    let owner = handshake(client, MEMBER_NAME, server(&ca, FIRST)).unwrap();
    let expected = CertificateOwner {
        subject: alice,
        fingerprint: Fingerprint::of_pem(&certificate).unwrap(),
        ca_generation: 0,
        expires: None,
    };
    assert_eq!(owner, Some(expected));
}

#[test]
fn a_user_cannot_pass_for_a_member() {
    let ca = Authority::create().unwrap();
    let (certificate, key) = certificate(&ca, &Subject::User("member.fleet.internal".to_owned()));
    let impostor = MachineIdentity {
        certificate,
        key,
        ..identity(&ca, FIRST)
    };
    let server = tls::server_config(&impostor, &[]).unwrap();
    let client = client_of(&ca, SECOND);
    assert!(handshake(client, MEMBER_NAME, server).is_err());
}

#[test]
fn a_client_without_a_certificate_is_a_stranger() {
    let ca = Authority::create().unwrap();
    let client = tls::client_config(ca.certificate(), None, &[]).unwrap();
    assert_eq!(
        handshake(client, MEMBER_NAME, server(&ca, FIRST)).unwrap(),
        None
    );
}

#[test]
fn certificates_of_another_cluster_are_rejected() {
    let ca = Authority::create().unwrap();
    let other = Authority::create().unwrap();
    // the client trusts the server, but has a certificate of another CA
    let (certificate, key) = certificate(&other, &machine(SECOND));
    let client = tls::client_config(ca.certificate(), Some((&certificate, &key)), &[]).unwrap();
    assert!(handshake(client, MEMBER_NAME, server(&ca, FIRST)).is_err());
    // the server belongs to another cluster
    let client = client_of(&ca, SECOND);
    assert!(handshake(client, MEMBER_NAME, server(&other, FIRST)).is_err());
}

#[test]
fn names_in_a_request_are_ignored() {
    let ca = Authority::create().unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    let mut forged = rcgen::CertificateParams::new(vec![machine_name(&id(FIRST))]).unwrap();
    forged.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let request = forged.serialize_request(&key).unwrap().pem().unwrap();
    let identity = MachineIdentity {
        certificate: ca.sign(&request, &machine(SECOND)).unwrap(),
        key: key.serialize_pem(),
        ..identity(&ca, SECOND)
    };
    assert_eq!(identity.owner().unwrap().subject, machine(SECOND));
    let server = tls::server_config(&identity, &[]).unwrap();
    let client = client_of(&ca, SECOND);
    assert!(handshake(client, &machine_name(&id(FIRST)), server).is_err());
}

#[test]
fn the_time_does_not_matter() {
    let ca = Authority::create().unwrap();
    let in_1970 = Arc::new(Clock(Duration::ZERO));
    let in_3000 = Arc::new(Clock(Duration::from_secs(32_503_680_000)));
    for (client_clock, server_clock) in [(&in_1970, &in_3000), (&in_3000, &in_1970)] {
        let mut server = server(&ca, FIRST);
        server.time_provider = server_clock.clone();
        let mut client = client_of(&ca, SECOND);
        client.time_provider = client_clock.clone();
        assert!(handshake(client, MEMBER_NAME, server).unwrap().is_some());
    }
}

#[test]
fn a_join_token_authenticates_the_cluster() {
    let ca = Authority::create().unwrap();
    let client = tls::join_config(&JoinToken::new(ca.fingerprint()).unwrap()).unwrap();
    assert_eq!(
        handshake(client, MEMBER_NAME, server(&ca, FIRST)).unwrap(),
        None
    );
    let other = Authority::create().unwrap();
    let client = tls::join_config(&JoinToken::new(other.fingerprint()).unwrap()).unwrap();
    let result = handshake(client, MEMBER_NAME, server(&ca, FIRST));
    assert_eq!(certificate_error(result), CertificateError::UnknownIssuer);
}

#[test]
fn knowing_the_ca_certificate_is_not_enough_to_pass_for_the_cluster() {
    let ca = Authority::create().unwrap();
    // this server sends the right CA certificate after one that another CA has signed
    let other = Authority::create().unwrap();
    let impostor = MachineIdentity {
        ca: ca.certificate().to_owned(),
        ..identity(&other, FIRST)
    };
    let server = tls::server_config(&impostor, &[]).unwrap();
    let client = tls::join_config(&JoinToken::new(ca.fingerprint()).unwrap()).unwrap();
    assert!(handshake(client, MEMBER_NAME, server).is_err());
}

struct Clock(Duration);

impl std::fmt::Debug for Clock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

impl TimeProvider for Clock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(UnixTime::since_unix_epoch(self.0))
    }
}

fn id(text: &str) -> MachineId {
    MachineId::parse(text).unwrap()
}

fn machine(text: &str) -> Subject {
    Subject::Machine(id(text))
}

/// A new certificate and its key.
fn certificate(ca: &Authority, subject: &Subject) -> (String, String) {
    let key = KeyPair::generate().unwrap();
    let certificate = ca.sign(&key.certificate_request, subject).unwrap();
    (certificate, key.key)
}

fn identity(ca: &Authority, machine_id: &str) -> MachineIdentity {
    let (certificate, key) = certificate(ca, &machine(machine_id));
    MachineIdentity {
        ca: ca.certificate().to_owned(),
        certificate,
        key,
        members: Vec::new(),
        new_authority_key: None,
        is_new_member: false,
    }
}

fn server(ca: &Authority, machine_id: &str) -> ServerConfig {
    tls::server_config(&identity(ca, machine_id), &[]).unwrap()
}

fn client_of(ca: &Authority, machine_id: &str) -> ClientConfig {
    let (certificate, key) = certificate(ca, &machine(machine_id));
    tls::client_config(ca.certificate(), Some((&certificate, &key)), &[]).unwrap()
}

fn certificate_error<T>(result: Result<T, Error>) -> CertificateError {
    match result.map(drop) {
        Err(Error::InvalidCertificate(error)) => error,
        other => panic!("expected an invalid certificate: {other:?}"),
    }
}

/// Connects a client with a server in memory. Returns the owner of the client's certificate, if it
/// has sent one.
fn handshake(
    client: ClientConfig,
    server_name: &str,
    server: ServerConfig,
) -> Result<Option<CertificateOwner>, Error> {
    let name = ServerName::try_from(server_name.to_owned()).unwrap();
    let mut client = ClientConnection::new(Arc::new(client), name)?;
    let mut server = ServerConnection::new(Arc::new(server))?;
    while client.wants_write() || server.wants_write() {
        let mut to_server = Vec::new();
        while client.wants_write() {
            client.write_tls(&mut to_server).unwrap();
        }
        let mut unread = to_server.as_slice();
        while !unread.is_empty() {
            server.read_tls(&mut unread).unwrap();
            server.process_new_packets()?;
        }
        let mut to_client = Vec::new();
        while server.wants_write() {
            server.write_tls(&mut to_client).unwrap();
        }
        let mut unread = to_client.as_slice();
        while !unread.is_empty() {
            client.read_tls(&mut unread).unwrap();
            client.process_new_packets()?;
        }
    }
    assert!(!client.is_handshaking() && !server.is_handshaking());
    let certificate = server.peer_certificates().and_then(<[_]>::first);
    Ok(certificate.map(|der| CertificateOwner::from_der(der).unwrap()))
}
