//! Speaks to an ACME authority with our HTTP client, and says why that has failed.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use axum::body::{Bytes, to_bytes};
use axum::http::header::{CONTENT_TYPE, DATE, RETRY_AFTER};
use axum::http::{Method, Request, Response, StatusCode, Uri};
use futures::future::BoxFuture;
use groundswell_http::Body;
use groundswell_http::post::{Endpoint, EndpointError, RequestError, Target, UrlError, parse_url};
use groundswell_http::proxy::{self, Proxy};
use groundswell_http::secret::Secret;
use groundswell_protocol::certificates::Cause;
use groundswell_units::clock::unix_seconds;
use instant_acme::{BodyWrapper, BytesResponse, Error, HttpClient, Problem};
use serde_json::Value;
use tempfile::NamedTempFile;
use tokio::time::{Instant, sleep, timeout};

use super::Wanted;
use super::name::SaveError;

const REQUEST_TIME: Duration = Duration::from_secs(60);
/// For this long a request is repeated if the authority asks for that. A failed order would cost a minute at least.
const RETRY_TIME: Duration = Duration::from_secs(20);
const ASKED_POLL_PAUSE_MAX: Duration = Duration::from_secs(15);
pub(super) const BODY_BYTES_MAX: usize = 64 << 10;
/// How many characters of the authority's words are kept.
const QUOTED_MAX: usize = 400;
const RATE_LIMITED: &str = "urn:ietf:params:acme:error:rateLimited";
const BINDING_REQUIRED: &str = "urn:ietf:params:acme:error:externalAccountRequired";

/// Why a step towards a certificate has failed.
#[derive(Debug, thiserror::Error)]
#[error("{why}")]
pub(super) struct Setback {
    pub(super) cause: Cause,
    pub(super) why: String,
    /// The seconds that the authority has asked us to wait.
    pub(super) wait: u64,
    pub(super) is_account_closed: bool,
}

impl Setback {
    pub(super) fn new(cause: Cause, why: String) -> Self {
        Self { cause, why, wait: 0, is_account_closed: false }
    }

    pub(super) fn binding_required() -> Self {
        let why = "the CA requires external account binding; add an [[acme_binding]] with its URL to this \
                   machine's agent.toml, and run `swell reload`";
        Self::new(Cause::Refused, why.to_owned())
    }

    fn unreachable(why: &str) -> Self {
        let advice = "check `authority`, `authority_ca`, and this machine's clock and outbound connectivity";
        Self::new(Cause::Unreachable, format!("the CA cannot be reached ({}); {advice}", quote(why)))
    }
}

/// Why a request has got no answer.
#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error(transparent)]
    Endpoint(#[from] EndpointError),
    #[error(transparent)]
    Request(#[from] RequestError),
    #[error(transparent)]
    Body(#[from] io::Error),
    #[error("its answer is too long")]
    TooLong,
    #[error("no answer within {} s", REQUEST_TIME.as_secs())]
    TimedOut,
}

impl From<rcgen::Error> for Setback {
    fn from(error: rcgen::Error) -> Self {
        Self::new(Cause::Local, format!("a key cannot be made or used: {error}"))
    }
}

impl From<SaveError> for Setback {
    fn from(error: SaveError) -> Self {
        Self::new(Cause::Local, error.to_string())
    }
}

impl From<Problem> for Setback {
    fn from(problem: Problem) -> Self {
        if problem.r#type.as_deref() == Some(BINDING_REQUIRED) {
            return Self::binding_required();
        }
        let is_limit = problem.r#type.as_deref() == Some(RATE_LIMITED);
        let said = quote(&problem.detail.or(problem.r#type).unwrap_or_default());
        if is_limit {
            return Self::new(Cause::Limited, format!("the CA is rate-limiting orders: {said}"));
        }
        Self::new(Cause::Refused, format!("the CA refuses: {said}"))
    }
}

impl From<Error> for Setback {
    fn from(error: Error) -> Self {
        let why = format!("the CA's answer is not ACME: {}", quote(&error.to_string()));
        let not_acme = Self::new(Cause::Refused, why);
        match error {
            Error::Api(problem) => problem.into(),
            Error::Other(inner) => inner.downcast::<Self>().map_or(not_acme, |ours| *ours),
            _ => not_acme,
        }
    }
}

fn quote(said: &str) -> String {
    said.chars().take(QUOTED_MAX).collect::<String>().replace(char::is_control, " ")
}

/// What an authority tells anybody.
pub(super) struct Directory {
    /// Its clock. If it tells no date, this machine's must do.
    pub(super) date: u64,
    pub(super) requires_binding: bool,
}

#[derive(Clone)]
pub(super) struct Authority {
    directory: String,
    /// Our client takes its roots from a file.
    roots: Option<Arc<NamedTempFile>>,
    /// The `Retry-After` of the last answer, in seconds, if that was an error.
    wait: Arc<AtomicU64>,
    /// The same if it was none. It then says when to look at the order again, and nothing about the next order.
    poll_after: Arc<AtomicU64>,
}

impl Authority {
    pub(super) fn new(wanted: &Wanted, folder: &Path) -> Result<Self, Setback> {
        // The library panics on such a URL.
        if wanted.directory.parse::<Uri>().is_err() {
            return Err(Setback::unreachable("its URL cannot be read"));
        }
        let roots = wanted.roots.as_deref().map(|roots| write_roots(roots, folder)).transpose();
        let roots = roots.map_err(|error| {
            Setback::new(Cause::Local, format!("{} cannot be written: {error}", folder.display()))
        })?;
        Ok(Self {
            directory: wanted.directory.clone(),
            roots,
            wait: Arc::default(),
            poll_after: Arc::default(),
        })
    }

    /// Reads the authority's directory, which also shows that it is up.
    pub(super) async fn read_directory(&self) -> Result<Directory, Setback> {
        let response = self.send(Method::GET, &self.directory, Vec::new()).await?;
        if !response.status().is_success() {
            return Err(Setback::unreachable(&format!("its directory answers {}", response.status())));
        }
        let listed: Value = serde_json::from_slice(response.body()).unwrap_or_default();
        let requires_binding = listed["meta"]["externalAccountRequired"].as_bool().unwrap_or(false);
        Ok(Directory { date: date_of(&response), requires_binding })
    }

    pub(super) fn asked_wait(&self) -> u64 {
        self.wait.load(Ordering::Relaxed)
    }

    /// ZeroSSL asks for a day while it issues a certificate within seconds, so this has a limit.
    pub(super) fn asked_poll_pause(&self) -> Duration {
        Duration::from_secs(self.poll_after.load(Ordering::Relaxed)).min(ASKED_POLL_PAUSE_MAX)
    }

    /// Waits out a short `Retry-After`. If the authority has used the nonce up, the library signs the request again.
    async fn send(&self, method: Method, url: &str, body: Vec<u8>) -> Result<Response<Bytes>, Setback> {
        let began = Instant::now();
        loop {
            let setback = match self.send_once(method.clone(), url, body.clone()).await {
                Ok(response) => return Ok(response),
                Err(setback) => setback,
            };
            let pause = Duration::from_secs(setback.wait);
            if pause.is_zero() || pause > RETRY_TIME.saturating_sub(began.elapsed()) {
                return Err(setback);
            }
            sleep(pause).await;
        }
    }

    async fn send_once(&self, method: Method, url: &str, body: Vec<u8>) -> Result<Response<Bytes>, Setback> {
        let response = timeout(REQUEST_TIME, self.fetch(method, url, body)).await;
        let response = response.unwrap_or(Err(FetchError::TimedOut));
        let mut response = response.map_err(|error| Setback::unreachable(&error.to_string()))?;
        let wait = retry_after(&response).unwrap_or(0);
        let is_success = response.status().is_success();
        self.wait.store(if is_success { 0 } else { wait }, Ordering::Relaxed);
        self.poll_after.store(if is_success { wait } else { 0 }, Ordering::Relaxed);
        // The library would add it to this machine's clock, and panic if it is huge.
        response.headers_mut().remove(RETRY_AFTER);

        // These may come from a balancer, and then have no body that the library could read.
        let status = response.status();
        let (cause, verb) = match status {
            StatusCode::TOO_MANY_REQUESTS => (Cause::Limited, "limits orders"),
            _ if status.is_server_error() => (Cause::Unreachable, "is down"),
            _ => return Ok(response),
        };
        let detail =
            serde_json::from_slice::<Problem>(response.body()).ok().and_then(|problem| problem.detail);
        let said = quote(&detail.unwrap_or_else(|| status.to_string()));
        Err(Setback { wait, ..Setback::new(cause, format!("the CA {verb}: {said}")) })
    }

    async fn fetch(&self, method: Method, url: &str, body: Vec<u8>) -> Result<Response<Bytes>, FetchError> {
        let target = self.target(url)?;
        let mut answer = target.ask(method, (CONTENT_TYPE, "application/jose+json"), body).await?;
        let body = answer.read(BODY_BYTES_MAX).await?;
        if body.len() > BODY_BYTES_MAX {
            return Err(FetchError::TooLong);
        }
        Ok(answer.into_response().map(|_| Bytes::from(body)))
    }

    fn target(&self, url: &str) -> Result<Target, EndpointError> {
        let scheme = if self.directory.starts_with("http://") { "http" } else { "https" };
        let proxy = proxy_for(parse_url(url, &[scheme])?.host_str().unwrap_or_default())?;
        let mut target =
            Endpoint { url: Secret::Text(url.to_owned()), headers: BTreeMap::new(), proxy }.read()?;
        if let Some(roots) = &self.roots {
            target.authorities = Some(roots.path().to_owned());
        }
        Ok(target)
    }
}

impl HttpClient for Authority {
    fn request(
        &self,
        request: Request<BodyWrapper<Bytes>>,
    ) -> BoxFuture<'static, Result<BytesResponse, Error>> {
        let authority = self.clone();
        let (head, body) = request.into_parts();
        let body = Body::new(body);
        Box::pin(async move {
            let body = to_bytes(body, BODY_BYTES_MAX).await.map_err(|error| Error::Other(Box::new(error)))?;
            let response = authority.send(head.method, &head.uri.to_string(), body.to_vec()).await;
            let (parts, body) = response.map_err(|setback| Error::Other(Box::new(setback)))?.into_parts();
            Ok(BytesResponse { parts, body: Box::new(body) })
        })
    }
}

fn write_roots(roots: &str, folder: &Path) -> io::Result<Arc<NamedTempFile>> {
    groundswell_storage::access::create_private(folder)?;
    let file = NamedTempFile::new_in(folder)?;
    std::fs::write(file.path(), roots)?;
    Ok(Arc::new(file))
}

fn proxy_for(host: &str) -> Result<Option<Secret>, UrlError> {
    let Some((url, exceptions)) = proxy::of_environment() else { return Ok(None) };
    if !Proxy::new(&url, &exceptions)?.is_for(host) {
        return Ok(None);
    }
    let url = if url.contains("://") { url } else { format!("http://{url}") };
    Ok(Some(Secret::Text(url)))
}

fn date_of(response: &Response<Bytes>) -> u64 {
    let text = response.headers().get(DATE).and_then(|value| value.to_str().ok());
    text.and_then(parse_date).unwrap_or_else(unix_seconds)
}

fn retry_after(response: &Response<Bytes>) -> Option<u64> {
    let text = response.headers().get(RETRY_AFTER)?.to_str().ok()?;
    if let Ok(seconds) = text.parse() {
        return Some(seconds);
    }
    parse_date(text)?.checked_sub(date_of(response))
}

fn parse_date(text: &str) -> Option<u64> {
    let date = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text).ok()?;
    u64::try_from(date.as_second()).ok()
}
