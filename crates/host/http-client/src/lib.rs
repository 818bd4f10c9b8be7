//! Requests to servers outside of the cluster: certificate authorities and webhooks.

mod proxy;
mod unverified;

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, anyhow};
use base64::prelude::{BASE64_STANDARD, Engine};
use http::header::{AUTHORIZATION, HeaderMap, HeaderValue, RETRY_AFTER, USER_AGENT};
use http::{Request, Response, Uri};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Bytes;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{self, connect::HttpConnector};
use hyper_util::rt::TokioExecutor;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use rustls::{ClientConfig, RootCertStore};

pub use unverified::unverified_tls;

const TIMEOUT: Duration = Duration::from_secs(20);
const MAX_RESPONSE_BYTES: usize = 1 << 20;

/// The status codes with which proxies refuse a request, or say that they cannot pass it on.
const PROXY_FAILURES: [u16; 6] = [403, 407, 500, 502, 503, 504];

/// A client for `http://` and `https://`. It follows no redirect.
#[derive(Clone)]
pub struct Client {
    direct: legacy::Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    tls: Arc<ClientConfig>,
    uses_proxies: bool,
}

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
            .with_tls_config(tls.clone())
            .https_or_http()
            .enable_http1()
            .build();
        Ok(Client {
            direct: legacy::Client::builder(TokioExecutor::new()).build(connector),
            tls: Arc::new(tls),
            uses_proxies: false,
        })
    }

    /// Follows the variables `https_proxy`, `http_proxy` and `no_proxy`, in lower or upper case. A request
    /// that the proxy does not deliver is sent directly: the variables may be meant for other services.
    #[must_use]
    pub fn with_proxies(self) -> Client {
        Client {
            uses_proxies: true,
            ..self
        }
    }

    /// Sends a request, and reads the response. The URL may have `USER:PASSWORD@`.
    ///
    /// # Errors
    /// No complete response arrives. The error names only the host: a path may be secret.
    #[boxed::future]
    pub async fn send(&self, mut request: Request<Bytes>) -> Result<Response<Bytes>> {
        let agent = HeaderValue::from_static(concat!("flotilla/", env!("CARGO_PKG_VERSION")));
        request.headers_mut().insert(USER_AGENT, agent);
        if let Some(login) = basic_login(request.uri()) {
            request.headers_mut().insert(AUTHORIZATION, login);
        }
        if !self.uses_proxies {
            return self.exchange(None, request).await;
        }
        let through_proxy = match proxy::for_url(request.uri()) {
            Ok(None) => return self.exchange(None, request).await,
            Ok(Some(proxy)) => self.exchange(Some(proxy), request.clone()).await,
            Err(invalid_variable) => Err(invalid_variable),
        };
        // without TLS, a proxy reports its failure as a response in the server's place
        let is_plain = request.uri().scheme_str() == Some("http");
        let has_proxy_failed = match &through_proxy {
            Ok(response) => is_plain && PROXY_FAILURES.contains(&response.status().as_u16()),
            Err(_) => true,
        };
        if has_proxy_failed && let Ok(response) = self.exchange(None, request).await {
            return Ok(response);
        }
        through_proxy
    }

    async fn exchange(
        &self,
        proxy: Option<Uri>,
        request: Request<Bytes>,
    ) -> Result<Response<Bytes>> {
        let mut host = request.uri().host().unwrap_or_default().to_owned();
        if let Some(name) = proxy.as_ref().and_then(Uri::host) {
            host += &format!(" through the proxy {name}");
        }
        let exchange = async {
            let request = request.map(Full::new);
            let response = match &proxy {
                Some(proxy) => proxy::send(proxy, self.tls.clone(), request).await?,
                None => self.direct.request(request).await?,
            };
            let (head, body) = response.into_parts();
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

/// The pause that a response asks for, in seconds or with a date.
pub fn retry_after(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(RETRY_AFTER)?.to_str().ok()?;
    match text.parse() {
        Ok(seconds) => Some(Duration::from_secs(seconds)),
        Err(_) => httpdate::parse_http_date(text)
            .ok()?
            .duration_since(SystemTime::now())
            .ok(),
    }
}

/// The `USER:PASSWORD@` of a URL as the value of a header.
fn basic_login(url: &Uri) -> Option<HeaderValue> {
    let (login, _) = url.authority()?.as_str().rsplit_once('@')?;
    let mut decoded = Vec::from_iter(percent_encoding::percent_decode_str(login));
    // `TOKEN@` is a user with an empty password
    if !decoded.contains(&b':') {
        decoded.push(b':');
    }
    let login = BASE64_STANDARD.encode(decoded);
    format!("Basic {login}").try_into().ok()
}
