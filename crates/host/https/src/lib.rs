//! Requests to servers outside of the cluster: certificate authorities and webhooks.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, anyhow};
use base64::prelude::{BASE64_STANDARD, Engine};
use http::header::{AUTHORIZATION, HeaderValue, USER_AGENT};
use http::{Request, Response};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{self, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};

const TIMEOUT: Duration = Duration::from_secs(20);
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// A client for `http://` and `https://`. It follows no redirect.
#[derive(Clone)]
pub struct Client(legacy::Client<HttpsConnector<HttpConnector>, Full<Bytes>>);

impl Client {
    /// Trusts the machine's authorities, and those in `roots` (PEM).
    ///
    /// # Errors
    /// `roots` is malformed.
    pub fn new(roots: &str) -> Result<Client> {
        let mut store = RootCertStore::empty();
        store.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
        for root in CertificateDer::pem_slice_iter(roots.as_bytes()) {
            store.add(root?)?;
        }
        let tls =
            ClientConfig::builder_with_provider(Arc::new(rustls::crypto::ring::default_provider()))
                .with_safe_default_protocol_versions()?
                .with_root_certificates(store)
                .with_no_client_auth();
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http()
            .enable_http1()
            .build();
        Ok(Client(
            legacy::Client::builder(TokioExecutor::new()).build(connector),
        ))
    }

    /// Sends a request, and reads the response. The URL may have `USER:PASSWORD@`.
    ///
    /// # Errors
    /// No complete response arrives. The error names only the host: a path may be secret.
    #[boxed::future]
    pub async fn send(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>> {
        let host = request.uri().host().unwrap_or_default().to_owned();
        let agent = HeaderValue::from_static(concat!("flotilla/", env!("CARGO_PKG_VERSION")));
        request.headers_mut().insert(USER_AGENT, agent);
        if let Some((login, _)) = request
            .uri()
            .authority()
            .and_then(|it| it.as_str().rsplit_once('@'))
        {
            let login =
                BASE64_STANDARD.encode(Vec::from_iter(percent_encoding::percent_decode_str(login)));
            request
                .headers_mut()
                .insert(AUTHORIZATION, format!("Basic {login}").try_into()?);
        }
        let exchange = async {
            let (head, body) = self.0.request(request.map(Full::new)).await?.into_parts();
            let body = Limited::new(body, MAX_RESPONSE_BYTES)
                .collect()
                .await
                .map_err(anyhow::Error::from_boxed)?;
            anyhow::Ok(Response::from_parts(head, body.to_bytes()))
        };
        let result = tokio::time::timeout(TIMEOUT, exchange).await;
        result
            .ok()
            .with_context(|| format!("{host} does not answer"))?
            .map_err(|it| anyhow!("cannot reach {host}: {}", it.root_cause()))
    }
}
