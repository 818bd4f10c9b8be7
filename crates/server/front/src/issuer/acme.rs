//! The requests to the certificate authority: ACME (RFC 8555) and its renewal information (RFC 9773).

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use front_plan::{Advice, Cause, Certificate, Failure, Front};
use futures_util::future::BoxFuture;
use http::{Request, Response, StatusCode};
use http_body_util::{BodyExt, Full};
use hyper::body::Bytes;
use instant_acme::{
    Account, AccountBuilder, AuthorizationStatus, BodyWrapper, BytesResponse,
    CertificateIdentifier, ChallengeType, Error, HttpClient, Identifier, LetsEncrypt, NewOrder,
    Order, OrderStatus, Problem, RetryPolicy,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivatePkcs8KeyDer};
use tokio::sync::Mutex;

use crate::check_certificate;

const PATIENCE: Duration = Duration::from_secs(120);
const POLLING: RetryPolicy = RetryPolicy::new().backoff(1.5).timeout(PATIENCE);

/// An answer of the authority that decides when the next attempt follows.
#[derive(Debug, thiserror::Error)]
#[error("{detail}")]
struct Refusal {
    detail: String,
    cause: Cause,
}

/// The authority does not accept the account any more.
#[derive(Debug, thiserror::Error)]
#[error("the account is closed; the next attempt uses a new account")]
pub(super) struct ClosedAccount;

/// Describes the error of an order.
pub(super) fn failure(error: &anyhow::Error) -> Failure {
    Failure {
        complaint: format!(
            "{:.500}",
            format!("{error:#}").replace(char::is_control, " ")
        ),
        cause: cause(error),
    }
}

/// The `Retry-After` of an error.
pub(super) fn requested_pause(error: &anyhow::Error) -> Option<Duration> {
    match cause(error) {
        Cause::Postponed(seconds) => Some(Duration::from_secs(seconds)),
        Cause::Unreachable | Cause::Other => None,
    }
}

fn cause(error: &anyhow::Error) -> Cause {
    let refusal = match error.downcast_ref() {
        Some(Error::Timeout(Some(next))) => {
            return Cause::Postponed(next.saturating_duration_since(Instant::now()).as_secs());
        }
        Some(Error::Other(inner)) => inner.downcast_ref::<Refusal>(),
        _ => error.downcast_ref(),
    };
    refusal.map_or(Cause::Other, |refusal| refusal.cause)
}

pub(super) async fn advice(front: &Front, certificate: &Certificate) -> Result<Advice> {
    // this request is not signed, so it needs no login
    let account = client(front)?
        .from_parts(
            String::new(),
            key_of(present_account(front)?)?,
            directory(front),
        )
        .await?;
    let (information, pause) = account.renewal_info(&identifier(certificate)?).await?;
    let window = information.suggested_window;
    let [start, end] = [window.start, window.end].map(|time| time.unix_timestamp().try_into());
    Ok(Advice {
        window: start?..end?,
        pause: Some(pause.as_secs()),
    })
}

fn identifier(certificate: &Certificate) -> Result<CertificateIdentifier<'static>> {
    let leaf = CertificateDer::from_pem_slice(certificate.pem.as_bytes())?;
    CertificateIdentifier::try_from(&leaf).map_err(anyhow::Error::msg)
}

pub(super) async fn order(
    front: &Front,
    host: &str,
    replaced: Option<&Certificate>,
) -> Result<Certificate> {
    let mut order = place(
        &log_in(front, present_account(front)?).await?,
        host,
        replaced,
    )
    .await?;
    authorize(&mut order).await?;
    let key = rcgen::KeyPair::generate()?;
    let mut request = rcgen::CertificateParams::new([host.to_owned()])?;
    request.distinguished_name = rcgen::DistinguishedName::new();
    order
        .finalize_csr(request.serialize_request(&key)?.der())
        .await?;
    let chain = download(&mut order).await?;
    check_certificate(host, &format!("{chain}\n{}", key.serialize_pem()))
}

async fn place(account: &Account, host: &str, replaced: Option<&Certificate>) -> Result<Order> {
    let names = [Identifier::Dns(host.to_owned())];
    if let Some(replaced) = replaced {
        let new = NewOrder::new(&names).replaces(identifier(replaced)?);
        match account.new_order(&new).await.map_err(anyhow::Error::from) {
            // fall back to a plain order: the certificate may already have been replaced, for
            // example before a restore
            Err(error) if requested_pause(&error).is_none() => {
                tracing::info!(host, %error, "ordering without naming the replaced certificate");
            }
            outcome => return outcome,
        }
    }
    Ok(account.new_order(&NewOrder::new(&names)).await?)
}

/// Downloads the certificate, with several attempts. It counts against the authority's limit even
/// if it is never fetched.
async fn download(order: &mut Order) -> Result<String> {
    for pause in [2, 10, 30].map(Duration::from_secs) {
        let error = match order.poll_certificate(&POLLING).await {
            Ok(chain) => return Ok(chain),
            Err(Error::Timeout(None)) => break,
            Err(error) => error.into(),
        };
        match requested_pause(&error).unwrap_or(pause) {
            pause if pause > PATIENCE => return Err(error),
            pause => tokio::time::sleep(pause).await,
        }
    }
    Ok(order.poll_certificate(&POLLING).await?)
}

/// Deactivates an account, which otherwise gets certificates without a challenge for some weeks.
pub(super) async fn close(front: &Front, account: &front_plan::Account) -> Result<()> {
    match log_in(front, account).await {
        Err(error) if error.is::<ClosedAccount>() => Ok(()),
        login => Ok(login?.deactivate().await?),
    }
}

/// Logs in with the cluster's key. The authority creates the account if it does not exist.
async fn log_in(front: &Front, account: &front_plan::Account) -> Result<Account> {
    /// Serializes logins, because two first logins at once would both create the account.
    static TURN: Mutex<()> = Mutex::const_new(());
    // wait only for a while, so that logins do not pile up behind an authority that hangs
    let _turn = tokio::time::timeout(Duration::from_secs(20), TURN.lock()).await;
    let key = key_of(account)?;
    let key = (
        instant_acme::Key::from_pkcs8_der(key.clone_key())?,
        key.into(),
    );
    match client(front)?.create_from_key(key, directory(front)).await {
        Ok((account, _)) => Ok(account),
        // RFC 8555, section 7.3.6
        Err(Error::Api(problem))
            if problem.r#type.as_deref() == Some("urn:ietf:params:acme:error:unauthorized") =>
        {
            Err(anyhow::Error::new(problem).context(ClosedAccount))
        }
        Err(error) => Err(error.into()),
    }
}

fn client(front: &Front) -> Result<AccountBuilder> {
    let transport = Transport(http_client::Client::new(&front.settings.authority_ca)?);
    Ok(Account::builder_with_http(Box::new(transport)))
}

fn present_account(front: &Front) -> Result<&front_plan::Account> {
    let stored = front.records.account.as_ref();
    stored.context("the account is missing; enable the front again")
}

fn key_of(account: &front_plan::Account) -> Result<PrivatePkcs8KeyDer<'static>> {
    Ok(PrivatePkcs8KeyDer::from_pem_slice(account.key.as_bytes())?)
}

fn directory(front: &Front) -> String {
    match front.settings.authority.as_str() {
        "" => LetsEncrypt::Production.url().to_owned(),
        other => other.to_owned(),
    }
}

async fn authorize(order: &mut Order) -> Result<()> {
    if let Some(mut authorization) = order.authorizations().next().await.transpose()?
        && authorization.status == AuthorizationStatus::Pending
    {
        authorization
            .challenge(ChallengeType::Http01)
            .context("the authority offers no challenge over HTTP")?
            .set_ready()
            .await?;
    }
    let status = match order
        .poll_ready(&POLLING)
        .await
        .map_err(anyhow::Error::from)
    {
        Ok(OrderStatus::Ready) => return Ok(()),
        Err(error) if requested_pause(&error).is_some() => return Err(error),
        status => status,
    };
    // the order has failed; look for the reason in its challenge
    if let Some(mut authorization) = order.authorizations().next().await.transpose()?
        && let Some(problem) = authorization
            .refresh()
            .await?
            .challenges
            .iter()
            .find_map(|challenge| challenge.error.as_ref())
    {
        bail!(Refusal {
            detail: problem
                .detail
                .clone()
                .unwrap_or_else(|| problem.to_string()),
            cause: match problem.r#type.as_deref() {
                Some("urn:ietf:params:acme:error:connection") => Cause::Unreachable,
                _ => Cause::Other,
            },
        });
    }
    bail!("the order is {:?}", status?)
}

struct Transport(http_client::Client);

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
                .await
                .map_err(|error| Error::Other(error.into()))?;
            match postponement(&response) {
                Some(refusal) => Err(Error::Other(refusal.into())),
                None => Ok(response.map(Full::new).into()),
            }
        })
    }
}

/// Reads the `Retry-After` of an error, which the library would drop.
fn postponement(response: &Response<Bytes>) -> Option<Refusal> {
    let status = response.status();
    let pause = http_client::retry_after(response.headers())
        .filter(|_| status >= StatusCode::BAD_REQUEST)?;
    let problem = serde_json::from_slice::<Problem>(response.body()).ok();
    Some(Refusal {
        detail: problem
            .and_then(|problem| problem.detail)
            .unwrap_or_else(|| format!("status {status}")),
        cause: Cause::Postponed(pause.as_secs()),
    })
}
