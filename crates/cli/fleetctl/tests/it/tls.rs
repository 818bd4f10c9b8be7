//! TLS connections to `https://` endpoints.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rcgen::{BasicConstraints, CertificateParams, IsCa, Issuer, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::support::isolated_command;

#[test]
fn server_and_client_are_verified() {
    let certificates = TestCertificates::create();
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .unwrap();
    let endpoint = runtime.block_on(serve(&certificates));
    let ca_file = certificates.path("ca.pem");
    let cert_file = certificates.path("client.pem");
    let key_file = certificates.path("client.key");
    let list_machines = |options: &[&str], with_client_certificate: bool| {
        let mut command = isolated_command(env!("CARGO_BIN_EXE_fleetctl"));
        command.args(["list-machines", "--endpoint", &endpoint]);
        command.args(options);
        if with_client_certificate {
            command.arg("--cert-file").arg(&cert_file);
            command.arg("--key-file").arg(&key_file);
        }
        command.output().unwrap()
    };
    let ca_option = format!("--ca-file={}", ca_file.display());
    let wrong_ca_option = format!("--ca-file={}", cert_file.display());

    let verified = list_machines(&[&ca_option], true);
    assert_eq!(
        text(&verified.stdout),
        "MACHINE\tIP\tMETADATA\n",
        "{verified:?}"
    );

    let unknown_ca = list_machines(&[&wrong_ca_option], true);
    assert_eq!(unknown_ca.status.code(), Some(1));
    assert!(
        text(&unknown_ca.stderr).contains("invalid peer certificate"),
        "{unknown_ca:?}"
    );
    assert!(
        text(&unknown_ca.stderr)
            .ends_with("check --cluster, or --ca-file, --cert-file and --key-file\n"),
        "{unknown_ca:?}"
    );

    let insecure = list_machines(&["--insecure-skip-tls-verify"], true);
    assert!(insecure.status.success(), "{insecure:?}");

    let no_client_certificate = list_machines(&[&ca_option], false);
    assert_eq!(
        no_client_certificate.status.code(),
        Some(1),
        "the server accepted a client without a certificate: {no_client_certificate:?}"
    );
}

fn text(bytes: &[u8]) -> &str {
    std::str::from_utf8(bytes).unwrap()
}

/// Starts a server that responds to the first request of each connection with an empty list.
async fn serve(certificates: &TestCertificates) -> String {
    let acceptor = TlsAcceptor::from(Arc::new(certificates.server_config()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let endpoint = format!("https://{}", listener.local_addr().unwrap());
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            // fails if the client rejects the server certificate
            let Ok(mut stream) = acceptor.accept(stream).await else {
                continue;
            };
            let read = stream.read(&mut [0; 4096]).await;
            if read.is_ok_and(|bytes| bytes > 0) {
                stream
                    .write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n[]")
                    .await
                    .unwrap();
                stream.flush().await.unwrap();
            }
        }
    });
    endpoint
}

/// Certificates of a CA, a server and a client, as PEM files.
struct TestCertificates(TempDir);

impl TestCertificates {
    fn create() -> Self {
        let directory = TestCertificates(tempfile::tempdir().unwrap());
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        directory.write("ca.pem", &params.self_signed(&key).unwrap().pem());
        let issuer = Issuer::new(params, key);
        for name in ["server", "client"] {
            let key = KeyPair::generate().unwrap();
            let params = CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
            directory.write(
                &format!("{name}.pem"),
                &params.signed_by(&key, &issuer).unwrap().pem(),
            );
            directory.write(&format!("{name}.key"), &key.serialize_pem());
        }
        directory
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path(name), text).unwrap();
    }

    fn server_config(&self) -> ServerConfig {
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(certificates(&self.path("ca.pem")));
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier =
            WebPkiClientVerifier::builder_with_provider(Arc::new(roots), Arc::clone(&provider));
        ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_client_cert_verifier(verifier.build().unwrap())
            .with_single_cert(
                certificates(&self.path("server.pem")),
                private_key(&self.path("server.key")),
            )
            .unwrap()
    }
}

fn certificates(path: &Path) -> Vec<rustls::pki_types::CertificateDer<'static>> {
    use rustls::pki_types::pem::PemObject;
    rustls::pki_types::CertificateDer::pem_file_iter(path)
        .unwrap()
        .map(Result::unwrap)
        .collect()
}

fn private_key(path: &Path) -> PrivateKeyDer<'static> {
    use rustls::pki_types::pem::PemObject;
    PrivateKeyDer::from_pem_file(path).unwrap()
}
