//! Orders certificates with ACME (RFC 8555), while this machine leads.

use std::io;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use front_plan::{Certificate, Front, Key, Orders};
use futures_util::future::BoxFuture;
use http::Request;
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use instant_acme::{
    Account, AuthorizationStatus, BodyWrapper, BytesResponse, ChallengeType, Error, HttpClient,
    Identifier, LetsEncrypt, NewOrder, Order, OrderStatus, RetryPolicy,
};
use members::Vault;
use model::MachineId;
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::pki_types::pem::PemObject;
use tokio::sync::watch;

use crate::{INTERVAL, View, check_certificate, next};

const POLLING: RetryPolicy = RetryPolicy::new()
    .backoff(1.5)
    .timeout(Duration::from_secs(120));

pub(crate) async fn run(machine: &MachineId, vault: &Vault, mut view: watch::Receiver<View>) {
    loop {
        let (front, leader) = next(&mut view).await;
        if leader.as_ref() == Some(machine)
            && front.answers_challenges()
            && let Err(error) = step(&front, vault).await
        {
            tracing::warn!(%error, "cannot record the order of a certificate");
        }
    }
}

async fn step(front: &Front, vault: &Vault) -> io::Result<()> {
    let now = os::time::unix_time().as_secs();
    if let Some(host) = front.obsolete_orders(now) {
        vault
            .update(&Key::Orders(host).name(), |it| *it = None::<Orders>)
            .await?;
    }
    let Some(host) = front.next_order(now) else {
        return Ok(());
    };
    let name = Key::Orders(host).name();
    let begin = |it: &mut Option<Orders>| {
        it.get_or_insert_default()
            .begin(&front.settings.authority, now)
    };
    if !vault.update(&name, begin).await? {
        return Ok(());
    }
    let outcome = Box::pin(order(front, host))
        .await
        .map_err(|it| format!("{:.500}", format!("{it:#}").replace(char::is_control, " ")));
    match &outcome {
        Ok(_) => tracing::info!(host, "certificate issued"),
        Err(complaint) => tracing::warn!(host, complaint, "no certificate was issued"),
    }
    // the authority issues only a few for each name, so this one waits for the store
    let end = |it: &mut Option<Orders>| it.get_or_insert_default().end(outcome.clone());
    while vault.update(&name, end).await.is_err() {
        tokio::time::sleep(INTERVAL).await;
    }
    Ok(())
}

async fn order(front: &Front, host: &str) -> Result<Certificate> {
    let names = [Identifier::Dns(host.to_owned())];
    let mut order = log_in(front)
        .await?
        .new_order(&NewOrder::new(&names))
        .await?;
    authorize(&mut order).await?;
    let key = rcgen::KeyPair::generate()?;
    let mut request = rcgen::CertificateParams::new([host.to_owned()])?;
    request.distinguished_name = rcgen::DistinguishedName::new();
    order
        .finalize_csr(request.serialize_request(&key)?.der())
        .await?;
    let chain = download(&mut order).await?;
    check_certificate(host, format!("{chain}\n{}", key.serialize_pem()))
}

/// The certificate counts against the authority's limit, even if it is never fetched.
async fn download(order: &mut Order) -> Result<String> {
    for pause in [2, 10, 30] {
        match order.poll_certificate(&POLLING).await {
            Err(Error::Timeout(_)) => break,
            Err(_) => tokio::time::sleep(Duration::from_secs(pause)).await,
            Ok(chain) => return Ok(chain),
        }
    }
    Ok(order.poll_certificate(&POLLING).await?)
}

/// The authority creates the account, or returns the one that has this key.
async fn log_in(front: &Front) -> Result<Account> {
    let stored = front
        .records
        .account
        .as_ref()
        .context("the account is missing; enable the front again")?;
    let key = PrivatePkcs8KeyDer::from_pem_slice(stored.key.as_bytes())?;
    let key = (
        instant_acme::Key::from_pkcs8_der(key.clone_key())?,
        key.into(),
    );
    let directory = match front.settings.authority.as_str() {
        "" => LetsEncrypt::Production.url(),
        other => other,
    };
    let transport = Transport(https::Client::new(&front.settings.authority_ca)?);
    Ok(Account::builder_with_http(Box::new(transport))
        .create_from_key(key, directory.to_owned())
        .await?
        .0)
}

async fn authorize(order: &mut Order) -> Result<()> {
    if let Some(mut it) = order.authorizations().next().await.transpose()?
        && it.status == AuthorizationStatus::Pending
    {
        it.challenge(ChallengeType::Http01)
            .context("the authority offers no challenge over HTTP")?
            .set_ready()
            .await?;
    }
    let status = order.poll_ready(&POLLING).await;
    if matches!(status, Ok(OrderStatus::Ready)) {
        return Ok(());
    }
    // the reason is in the challenge
    if let Some(mut it) = order.authorizations().next().await.transpose()?
        && let Some(detail) = it
            .refresh()
            .await?
            .challenges
            .iter()
            .find_map(|it| it.error.as_ref()?.detail.as_ref())
    {
        bail!("{detail}");
    }
    bail!("the order is {:?}", status?)
}

struct Transport(https::Client);

impl HttpClient for Transport {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        let client = self.0.clone();
        Box::pin(async move {
            let (head, body) = request.into_parts();
            let Ok(body) = body.collect().await;
            let response = client
                .send(Request::from_parts(head, body.to_bytes()))
                .await;
            Ok(response
                .map_err(|it| Error::Other(it.into()))?
                .map(Full::new)
                .into())
        })
    }
}
