//! Checks that a name leads to its fronts, by the request that the authority will make. This failure costs nothing.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use axum::http::header::{ACCEPT, HOST, LOCATION, USER_AGENT};
use axum::http::{Request, StatusCode};
use futures::future::{join_all, select_ok};
use groundswell_http::client::{self, Answer};
use groundswell_http::post::{Url, host_of};
use groundswell_http::{Body, Stream, tls};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

use super::redirects::{self, BadRedirect};

const PATH: &str = "/.well-known/acme-challenge/";
const LOOKUP_TIME: Duration = Duration::from_secs(15);
const REQUEST_TIME: Duration = Duration::from_secs(5);
const REQUESTS_MAX: usize = 16;
const ANSWER_BYTES_MAX: usize = 16 << 10;
/// How many characters of a stranger's URL are shown.
const URL_SHOWN_MAX: usize = 120;

/// The texts say what to change.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Leads {
    Here,
    /// Some requests reach a front, and the others reach nothing, or a front that lacks the account.
    Partly(String),
    Elsewhere(String),
}

/// Why a request has not brought a front's answer.
#[derive(Debug, thiserror::Error)]
enum Fault {
    #[error("does not answer ({0})")]
    Silent(#[from] io::Error),
    /// That is how a balancer or a CDN says that a front is down.
    #[error("answers {0}")]
    ServerError(StatusCode),
    /// The exchange before the order tells it, if its agent runs.
    #[error("answers with another account, so its agent may be off")]
    OtherAccount,
    #[error("answers {0}, and not as one of its ingresses")]
    Stranger(StatusCode),
    #[error("redirects in a way that Let's Encrypt does not follow: {0}")]
    Redirect(#[from] BadRedirect),
}

/// A request that has failed.
struct Miss {
    first: SocketAddr,
    /// The last URL, if it was redirected.
    redirected_to: Option<String>,
    fault: Fault,
}

impl Miss {
    /// Whether it may have failed at a front that is down, while the others could do without that.
    fn may_be_lost_front(&self) -> bool {
        matches!(self.fault, Fault::Silent(_) | Fault::ServerError(_) | Fault::OtherAccount)
    }

    fn describe(&self, host: &str) -> String {
        let Self { first, redirected_to, fault } = self;
        match redirected_to {
            Some(url) => format!("{host} leads to {first}, which redirects to {url}, which {fault}"),
            None => format!("{host} leads to {first}, which {fault}"),
        }
    }

    fn advice(&self, host: &str) -> String {
        if self.redirected_to.is_some() || matches!(self.fault, Fault::Redirect(_)) {
            return format!("have that server pass {PATH} on to the ingresses, without a redirect");
        }
        match self.fault {
            Fault::Silent(_) => format!(
                "point its A and AAAA records at its fronts, and open port 80. If only this machine cannot reach \
                 that address, add `127.0.0.1 {host}` to its /etc/hosts"
            ),
            _ => format!(
                "point its A and AAAA records at its ingresses, or have that server pass {PATH} on to their HTTP port"
            ),
        }
    }
}

pub(super) async fn probe(host: &str, thumbprint: &str, own_port: u16, fronts: usize) -> Leads {
    let addresses = resolve(host).await;
    if addresses.is_empty() {
        return Leads::Elsewhere(format!(
            "DNS gives no address for {host}; add an A or AAAA record that points at one of its ingresses"
        ));
    }

    // One address may be a balancer, which takes the fronts in turn.
    let count = fronts.max(addresses.len()).min(REQUESTS_MAX);
    let mut requests = Vec::new();
    for &address in addresses.iter().cycle().take(count) {
        // No cache has the answer for a new token.
        let token = format!("groundswell-{:016x}", getrandom::u64().unwrap_or(0));
        requests.push(Challenge { host, address, own_port, token, thumbprint }.ask());
    }
    judge(host, join_all(requests).await)
}

async fn resolve(host: &str) -> BTreeSet<IpAddr> {
    // RFC 6761, 6.3: no name server is asked for these.
    if host.ends_with(".localhost") {
        return BTreeSet::from([Ipv4Addr::LOCALHOST.into()]);
    }
    match timeout(LOOKUP_TIME, lookup_host((host, 80))).await {
        Ok(Ok(addresses)) => addresses.map(|address| address.ip()).collect(),
        _ => BTreeSet::new(),
    }
}

/// One request to one of the name's addresses.
struct Challenge<'a> {
    host: &'a str,
    address: IpAddr,
    own_port: u16,
    token: String,
    thumbprint: &'a str,
}

impl Challenge<'_> {
    async fn ask(self) -> Result<(), Miss> {
        let mut visited = Vec::new();
        let Err(fault) = self.follow(&mut visited).await else { return Ok(()) };
        // The text must stay the same from one check to the next.
        let show =
            |url: &Url| url.as_str().replace(&self.token, "TOKEN").chars().take(URL_SHOWN_MAX).collect();
        let redirected_to = if visited.len() > 1 { visited.last().map(show) } else { None };
        Err(Miss { first: self.own_target(80), redirected_to, fault })
    }

    /// Follows redirects to the answer. `visited` gets each URL that is asked.
    async fn follow(&self, visited: &mut Vec<Url>) -> Result<(), Fault> {
        let mut url =
            Url::parse(&format!("http://{}{PATH}{}", self.host, self.token)).map_err(io::Error::other)?;
        loop {
            visited.push(url.clone());
            let targets = self.targets(&url).await?;
            let mut answer = in_time(get(&url, &targets)).await?;
            let status = answer.status();
            if status.is_redirection() {
                url = redirects::next(visited, status, answer.header(&LOCATION).as_deref())?;
                continue;
            }
            if status.is_server_error() {
                return Err(Fault::ServerError(status));
            }
            if status != StatusCode::OK {
                return Err(Fault::Stranger(status));
            }
            let body = in_time(answer.read(ANSWER_BYTES_MAX)).await?;
            return check_answer(&body, &self.token, self.thumbprint);
        }
    }

    /// An authority comes to port 80, wherever that is forwarded to.
    fn own_target(&self, port: u16) -> SocketAddr {
        let is_own_front = port == 80 && self.address.is_loopback();
        SocketAddr::new(self.address, if is_own_front { self.own_port } else { port })
    }

    async fn targets(&self, url: &Url) -> Result<Vec<SocketAddr>, Fault> {
        let port = url.port_or_known_default().unwrap_or(80);
        if host_of(url) == self.host {
            return Ok(vec![self.own_target(port)]);
        }
        let mut addresses = resolve(host_of(url)).await;
        addresses.retain(|address| redirects::may_lead_to(*address, self.address));
        if addresses.is_empty() {
            return Err(io::Error::other("it has no public address").into());
        }
        Ok(addresses.into_iter().take(REQUESTS_MAX).map(|address| SocketAddr::new(address, port)).collect())
    }
}

async fn in_time<T>(step: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    timeout(REQUEST_TIME, step).await?
}

/// Asks the first of `targets` that takes a connection. There must be one at least.
async fn get(url: &Url, targets: &[SocketAddr]) -> io::Result<Answer> {
    let (stream, _) = select_ok(targets.iter().map(|target| Box::pin(TcpStream::connect(*target)))).await?;
    let mut stream: Box<dyn Stream> = Box::new(stream);
    if url.scheme() == "https" {
        // An authority takes any certificate here, since the name may have no valid one yet.
        stream = tls::wrap_unverified(stream, host_of(url)).await.map_err(io::Error::other)?;
    }

    let path = match url.query() {
        Some(query) => format!("{}?{query}", url.path()),
        None => url.path().to_owned(),
    };
    // Firewalls for web applications refuse a request without the last two.
    let request = Request::get(path)
        .header(HOST, url.authority())
        .header(USER_AGENT, concat!("groundswell/", env!("CARGO_PKG_VERSION")))
        .header(ACCEPT, "*/*");
    client::send(stream, request.body(Body::empty()).map_err(io::Error::other)?, ANSWER_BYTES_MAX).await
}

fn check_answer(body: &[u8], token: &str, thumbprint: &str) -> Result<(), Fault> {
    let start = format!("{token}.");
    match body.trim_ascii_end().strip_prefix(start.as_bytes()) {
        Some(named) if named == thumbprint.as_bytes() => Ok(()),
        Some(_) => Err(Fault::OtherAccount),
        None => Err(Fault::Stranger(StatusCode::OK)),
    }
}

fn judge(host: &str, answers: Vec<Result<(), Miss>>) -> Leads {
    let has_front = answers.iter().any(Result::is_ok);
    let misses = answers.into_iter().filter_map(Result::err);
    // One stranger is enough to fail an order, so it is named first.
    let Some(worst) = misses.min_by_key(Miss::may_be_lost_front) else { return Leads::Here };
    let what = worst.describe(host);
    if has_front && worst.may_be_lost_front() {
        return Leads::Partly(format!("{what}; start that ingress, or take it out of DNS"));
    }
    Leads::Elsewhere(format!("{what}; {}", worst.advice(host)))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn a_front_with_another_account_is_neither_proof_nor_a_stranger() {
        let verdict = |body: &str| check_answer(body.as_bytes(), "token", "new");
        assert_matches!(
            ["token.new\n", "token.old", "<html>"].map(verdict),
            [Ok(()), Err(Fault::OtherAccount), Err(Fault::Stranger(_))]
        );
    }

    #[test]
    fn one_stranger_fails_the_check_and_silence_alone_never_passes_it() {
        let first = SocketAddr::from((Ipv4Addr::LOCALHOST, 80));
        let miss = |fault| Err(Miss { first, redirected_to: None, fault });
        let silent = || miss(io::Error::other("down").into());
        let stranger = || miss(Fault::Stranger(StatusCode::NOT_FOUND));
        assert_eq!(judge("shop.test", vec![Ok(()), Ok(())]), Leads::Here);
        assert_matches!(judge("shop.test", vec![Ok(()), silent()]), Leads::Partly(_));
        assert_matches!(judge("shop.test", vec![Ok(()), silent(), stranger()]), Leads::Elsewhere(_));
        assert_matches!(judge("shop.test", vec![silent(), silent()]), Leads::Elsewhere(_));
    }
}
