//! Checks that a name leads to its fronts, by the request that the authority will make. This failure costs nothing.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::time::Duration;

use axum::http::Request;
use axum::http::header::HOST;
use futures::future::join_all;
use groundswell_http::{Body, client};
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

const PATH: &str = "/.well-known/acme-challenge/";
const LOOKUP_TIME: Duration = Duration::from_secs(15);
const REQUEST_TIME: Duration = Duration::from_secs(5);
const REQUESTS_MAX: usize = 16;
const ANSWER_BYTES_MAX: usize = 16 << 10;

/// The texts say what to change.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Leads {
    Here,
    /// Some requests reach a front, and the others reach nothing, or a front that lacks the account.
    Partly(String),
    Elsewhere(String),
}

pub(super) async fn probe(host: &str, thumbprint: &str, own_port: u16, fronts: usize) -> Leads {
    let addresses = resolve(host).await;
    if addresses.is_empty() {
        return Leads::Elsewhere(format!(
            "DNS gives no address for {host}; add an A or AAAA record that points at one of its fronts"
        ));
    }

    // One address may be a balancer, which takes the fronts in turn.
    let count = fronts.max(addresses.len()).min(REQUESTS_MAX);
    let mut targets = Vec::new();
    let mut requests = Vec::new();
    for &address in addresses.iter().cycle().take(count) {
        // An authority comes to port 80, wherever that is forwarded to.
        let target = SocketAddr::new(address, if address.is_loopback() { own_port } else { 80 });
        targets.push(target);
        requests.push(timeout(REQUEST_TIME, is_front(target, host, thumbprint)));
    }
    let answers = join_all(requests).await;
    let answers =
        answers.into_iter().map(|answer| answer.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())));
    judge(host, targets.into_iter().zip(answers))
}

async fn resolve(host: &str) -> BTreeSet<IpAddr> {
    // RFC 6761, 6.3: no name server is asked for these.
    if host.ends_with(".localhost") {
        return BTreeSet::from([Ipv4Addr::LOCALHOST.into()]);
    }
    match timeout(LOOKUP_TIME, lookup_host(format!("{host}:80"))).await {
        Ok(Ok(addresses)) => addresses.map(|address| address.ip()).collect(),
        _ => BTreeSet::new(),
    }
}

async fn is_front(target: SocketAddr, host: &str, thumbprint: &str) -> io::Result<bool> {
    // No cache has the answer for a new token.
    let token = format!("groundswell-{:016x}", getrandom::u64().unwrap_or(0));
    let request = Request::get(format!("{PATH}{token}")).header(HOST, host);
    let request = request.body(Body::empty()).map_err(io::Error::other)?;
    let stream = TcpStream::connect(target).await?;
    let mut answer = client::send(Box::new(stream), request, ANSWER_BYTES_MAX).await?;
    // That is how a balancer says that a front is down.
    if answer.status().is_server_error() {
        return Err(io::Error::other(answer.status().to_string()));
    }
    let body = answer.read(ANSWER_BYTES_MAX).await?;
    is_answer_of_front(&body, &token, thumbprint)
}

/// A front that has missed the account counts as silent. The exchange before the order tells it, if its agent runs.
fn is_answer_of_front(body: &[u8], token: &str, thumbprint: &str) -> io::Result<bool> {
    let start = format!("{token}.");
    let Some(named) = body.trim_ascii_end().strip_prefix(start.as_bytes()) else { return Ok(false) };
    if named != thumbprint.as_bytes() {
        return Err(io::Error::other("it has another account, so its agent may be off"));
    }
    Ok(true)
}

fn judge(host: &str, answers: impl Iterator<Item = (SocketAddr, io::Result<bool>)>) -> Leads {
    let mut has_front = false;
    let mut silence = None;
    for (target, answer) in answers {
        match answer {
            Ok(true) => has_front = true,
            Ok(false) => {
                return Leads::Elsewhere(format!(
                    "{host} leads to {target}, which does not answer as one of its fronts; point its A and AAAA \
                     records at them, or have that server pass {PATH} on to them"
                ));
            }
            Err(error) => {
                silence = Some(format!("{host} leads to {target}, which does not answer ({error})"));
            }
        }
    }
    match silence {
        None => Leads::Here,
        Some(silence) if has_front => {
            Leads::Partly(format!("{silence}; start that front, or take it out of DNS"))
        }
        Some(silence) => Leads::Elsewhere(format!(
            "{silence}; point its A and AAAA records at its fronts, and open port 80. If only this machine cannot \
             reach that address, add `127.0.0.1 {host}` to its /etc/hosts"
        )),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_front_with_another_account_is_neither_proof_nor_a_stranger() {
        let verdict = |body: &str| is_answer_of_front(body.as_bytes(), "token", "new").ok();
        assert_eq!(["token.new\n", "token.old", "<html>"].map(verdict), [Some(true), None, Some(false)]);
    }

    #[test]
    fn one_stranger_fails_the_check_and_silence_alone_never_passes_it() {
        let target = SocketAddr::from((Ipv4Addr::LOCALHOST, 80));
        let leads = |answers: [Option<bool>; 2]| {
            let answers = answers.map(|answer| (target, answer.ok_or_else(|| io::Error::other("down"))));
            judge("shop.test", answers.into_iter())
        };
        assert_eq!(leads([Some(true), Some(true)]), Leads::Here);
        assert!(matches!(leads([Some(true), None]), Leads::Partly(_)));
        assert!(matches!(leads([Some(true), Some(false)]), Leads::Elsewhere(_)));
        assert!(matches!(leads([None, None]), Leads::Elsewhere(_)));
    }
}
