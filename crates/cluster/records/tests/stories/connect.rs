//! Connecting to etcd: fail-over, authentication, TLS, and errors.

use std::error::Error as _;
use std::time::{Duration, Instant};

use records::{DEFAULT_PREFIX, Error, Options, Precondition, Registry};
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::etcd_process::{Etcd, free_port};
use crate::fixtures::{file, soon, write};
use crate::mirror::until;

/// Long enough for a server that answers, however busy the host is.
const TIMEOUT: Duration = Duration::from_secs(4);

fn options(endpoints: &[&str]) -> Options {
    let endpoints = endpoints.iter().map(ToString::to_string).collect();
    Options {
        endpoints,
        request_timeout: TIMEOUT,
        ..Options::default()
    }
}

#[tokio::test]
async fn refused_connection_fails_in_time() {
    let refusing = format!("http://127.0.0.1:{}", free_port());
    let registry = Registry::connect(&options(&[&refusing]), DEFAULT_PREFIX)
        .await
        .unwrap();
    let error = soon("the error", registry.ping()).await.unwrap_err();
    assert!(matches!(error, Error::Etcd { .. }), "{error:?}");
    assert!(error.source().is_some(), "the error has a cause");
    assert_eq!(registry.last_contact(), None);
}

#[tokio::test]
async fn silent_server_fails_in_time() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let silent = format!("http://{}", listener.local_addr().unwrap());
    let registry = Registry::connect(&options(&[&silent]), DEFAULT_PREFIX)
        .await
        .unwrap();
    let error = soon("the error", registry.ping()).await.unwrap_err();
    assert!(matches!(error, Error::TimedOut { .. }), "{error:?}");
}

#[tokio::test]
async fn server_without_the_v3_api_is_reported() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let old = format!("http://{}", listener.local_addr().unwrap());
    let server = tokio::spawn(async move {
        // like a server with HTTP/1 only: reads, refuses, and closes after the client
        while let Ok((mut connection, _)) = listener.accept().await {
            let mut request = [0; 1024];
            assert!(connection.read(&mut request).await.unwrap() > 0);
            let refusal = b"HTTP/1.1 400 Bad Request\r\nConnection: close\r\n\r\n400 Bad Request";
            connection.write_all(refusal).await.unwrap();
            tokio::spawn(async move { connection.read(&mut request).await });
        }
    });
    let registry = Registry::connect(&options(&[&old]), DEFAULT_PREFIX)
        .await
        .unwrap();
    let error = registry.ping().await.unwrap_err();
    assert!(matches!(error, Error::NotV3 { .. }), "{error:?}");
    server.abort();
}

#[tokio::test]
async fn invalid_options_are_refused() {
    let error_of = |options: Options| async move {
        Registry::connect(&options, DEFAULT_PREFIX)
            .await
            .unwrap_err()
            .to_string()
    };
    assert!(error_of(options(&[])).await.contains("no endpoint"));
    assert!(
        error_of(options(&["http://a:1", "https://b:1"]))
            .await
            .contains("mixed")
    );
    let tls = options(&["https://b:1"]);
    let cert_only = Options {
        cert_file: Some("cert.pem".into()),
        ..tls.clone()
    };
    assert!(error_of(cert_only).await.contains("together"));
    let no_file = Options {
        ca_file: Some("/nonexistent/ca.pem".into()),
        ..tls
    };
    assert!(error_of(no_file).await.contains("/nonexistent/ca.pem"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_uses_the_live_endpoint() {
    let Some(etcd) = Etcd::start(&[]).await else {
        return;
    };
    let refusing = format!("http://127.0.0.1:{}", free_port());
    let registry = Registry::connect(&options(&[&refusing, &etcd.url()]), DEFAULT_PREFIX)
        .await
        .unwrap();
    for _ in 0..50 {
        registry.ping().await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_avoids_a_silent_endpoint_after_one_attempt() {
    let Some(etcd) = Etcd::start(&[]).await else {
        return;
    };
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let silent = format!("http://{}", listener.local_addr().unwrap());
    // the client may begin with either server
    for endpoints in [[&silent, &etcd.url()], [&etcd.url(), &silent]] {
        let registry = Registry::connect(&options(&endpoints.map(String::as_str)), DEFAULT_PREFIX)
            .await
            .unwrap();
        registry.ping().await.unwrap();
        let start = Instant::now();
        for _ in 0..20 {
            registry.ping().await.unwrap();
        }
        let waiting_each_time = TIMEOUT * 20;
        assert!(start.elapsed() < waiting_each_time / 2);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn client_renews_an_expired_token() {
    let Some(etcd) = Etcd::start(&["--auth-token-ttl", "1"]).await else {
        return;
    };
    enable_auth(&etcd).await;
    let refused = etcd.registry().await.ping().await.unwrap_err();
    assert!(
        refused
            .source()
            .unwrap()
            .to_string()
            .contains("user name is empty"),
        "{refused:?}"
    );

    let valid = Options {
        username: "root".into(),
        password: "secret".into(),
        ..etcd.options()
    };
    let wrong_password = Options {
        password: "guess".into(),
        ..valid.clone()
    };
    let refused = Registry::connect(&wrong_password, DEFAULT_PREFIX)
        .await
        .unwrap()
        .ping()
        .await
        .unwrap_err();
    assert!(
        refused
            .source()
            .unwrap()
            .to_string()
            .contains("authentication failed"),
        "{refused:?}"
    );

    let registry = Registry::connect(&valid, DEFAULT_PREFIX).await.unwrap();
    let mut mirror = registry.mirror().await;
    // etcd counts a token's time from its last use, in whole seconds
    tokio::time::sleep(Duration::from_secs(3)).await;
    registry
        .put_units(&[write("a.service", &file("a"), Precondition::Absent)])
        .await
        .unwrap();
    until(&mut mirror, "the unit", |cluster| cluster.units.len() == 1).await;
}

async fn enable_auth(etcd: &Etcd) {
    let mut client = etcd.client().await;
    client.role_add("root").await.unwrap();
    client.user_add("root", "secret", None).await.unwrap();
    client.user_grant_role("root", "root").await.unwrap();
    client.auth_enable().await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn credentials_are_ignored_if_etcd_requires_none() {
    let Some(etcd) = Etcd::start(&[]).await else {
        return;
    };
    let options = Options {
        username: "root".into(),
        password: "secret".into(),
        ..etcd.options()
    };
    Registry::connect(&options, DEFAULT_PREFIX)
        .await
        .unwrap()
        .ping()
        .await
        .unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tls_verifies_server_and_client() {
    let certificates = Certificates::generate();
    let path = |name: &str| certificates.dir.path().join(name);
    let text = |name: &str| path(name).to_str().unwrap().to_owned();
    let (ca, cert, key) = (text("ca.pem"), text("server.pem"), text("server.key"));
    let args = [
        "--cert-file",
        &cert,
        "--key-file",
        &key,
        "--trusted-ca-file",
        &ca,
        "--client-cert-auth",
    ];
    let Some(etcd) = Etcd::spawn(&args) else {
        return;
    };

    let valid = Options {
        ca_file: Some(path("ca.pem")),
        cert_file: Some(path("client.pem")),
        key_file: Some(path("client.key")),
        ..etcd.options()
    };
    Registry::connect(&valid, DEFAULT_PREFIX)
        .await
        .unwrap()
        .ping()
        .await
        .unwrap();

    let without_certificate = Options {
        cert_file: None,
        key_file: None,
        request_timeout: TIMEOUT,
        ..valid.clone()
    };
    Registry::connect(&without_certificate, DEFAULT_PREFIX)
        .await
        .unwrap()
        .ping()
        .await
        .unwrap_err();
    let other_ca = Options {
        ca_file: Some(path("other-ca.pem")),
        // on a busy machine, one handshake may take a second
        request_timeout: 5 * TIMEOUT,
        ..valid
    };
    let error = Registry::connect(&other_ca, DEFAULT_PREFIX)
        .await
        .unwrap()
        .ping()
        .await
        .unwrap_err();
    assert!(
        format!("{error:?}").contains("InvalidCertificate"),
        "{error:?}"
    );
}

/// A certificate authority with a server's and a client's certificate, and another authority.
struct Certificates {
    dir: tempfile::TempDir,
}

impl Certificates {
    fn generate() -> Self {
        let dir = tempfile::TempDir::new().unwrap();
        let write = |name: &str, text: String| std::fs::write(dir.path().join(name), text).unwrap();
        let ca = authority();
        write("ca.pem", ca.pem());
        write("other-ca.pem", authority().pem());
        for name in ["server", "client"] {
            let key = rcgen::KeyPair::generate().unwrap();
            let params = rcgen::CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
            write(
                &format!("{name}.pem"),
                params.signed_by(&key, &ca).unwrap().pem(),
            );
            write(&format!("{name}.key"), key.serialize_pem());
        }
        Certificates { dir }
    }
}

fn authority() -> rcgen::CertifiedIssuer<'static, rcgen::KeyPair> {
    let mut params = rcgen::CertificateParams::default();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    rcgen::CertifiedIssuer::self_signed(params, rcgen::KeyPair::generate().unwrap()).unwrap()
}
