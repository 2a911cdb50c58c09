//! HTTP load generator: one client per node, with a new connection for each request and no retries.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

const REQUEST_PAUSE: Duration = Duration::from_millis(20);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
const RESPONSE_BYTES_MAX: u64 = 4 * 1024;
const REQUEST: &[u8] = b"GET / HTTP/1.1\r\nHost: demo\r\nConnection: close\r\n\r\n";
const OK_PREFIX: &str = "HTTP/1.1 200 ";

#[derive(Debug, Default)]
struct ClientStats {
    served: AtomicU64,
    failed: AtomicU64,
    last: Mutex<LastResults>,
}

#[derive(Debug, Default)]
struct LastResults {
    /// Body of the last successful response.
    body: String,
    /// Why the last failed request failed.
    failure: Option<String>,
}

/// Requests to one node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Requests {
    /// Answered with 200.
    pub served: u64,
    /// Everything else.
    pub failed: u64,
}

/// The running clients and their counts. They stop on drop.
#[derive(Debug)]
pub struct Load {
    counts: Vec<Arc<ClientStats>>,
    _clients: JoinSet<()>,
}

impl Load {
    /// Starts a client for each of these services.
    pub fn start(services: &[SocketAddr]) -> Self {
        let counts: Vec<Arc<ClientStats>> = services.iter().map(|_| Arc::default()).collect();
        let clients = services.iter().zip(&counts).map(|(at, counts)| run_client(*at, Arc::clone(counts)));
        Self { _clients: clients.collect(), counts }
    }

    /// No clients: for versions that serve nothing.
    pub(super) fn none(nodes: usize) -> Self {
        Self { counts: (0..nodes).map(|_| Arc::default()).collect(), _clients: JoinSet::new() }
    }

    /// Request counts so far, by machine index.
    pub fn requests(&self) -> Vec<Requests> {
        let read = |counts: &Arc<ClientStats>| Requests {
            served: counts.served.load(Ordering::Relaxed),
            failed: counts.failed.load(Ordering::Relaxed),
        };
        self.counts.iter().map(read).collect()
    }

    /// Each service's last successful response, by machine index.
    pub(super) fn last_bodies(&self) -> Vec<String> {
        self.counts.iter().map(|counts| counts.last.lock().body.clone()).collect()
    }

    /// The error of the last failed request to this machine.
    pub(super) fn failure(&self, index: usize) -> Option<String> {
        self.counts[index].last.lock().failure.clone()
    }
}

async fn run_client(service: SocketAddr, counts: Arc<ClientStats>) {
    loop {
        let outcome = timeout(REQUEST_TIMEOUT, request(service)).await;
        let outcome = outcome.unwrap_or_else(|_| Err(io::Error::other("no answer in time")));
        record(&counts, outcome);
        sleep(REQUEST_PAUSE).await;
    }
}

fn record(counts: &ClientStats, outcome: io::Result<String>) {
    let mut last = counts.last.lock();
    match outcome {
        Ok(body) => {
            counts.served.fetch_add(1, Ordering::Relaxed);
            last.body = body;
        }
        Err(failure) => {
            counts.failed.fetch_add(1, Ordering::Relaxed);
            last.failure = Some(failure.to_string());
        }
    }
}

/// Returns the body of a successful answer.
async fn request(service: SocketAddr) -> io::Result<String> {
    let mut stream = TcpStream::connect(service).await?;
    stream.write_all(REQUEST).await?;
    let mut answer = Vec::new();
    stream.take(RESPONSE_BYTES_MAX).read_to_end(&mut answer).await?;
    let answer = String::from_utf8_lossy_owned(answer);
    match answer.split_once("\r\n\r\n") {
        Some((head, body)) if head.starts_with(OK_PREFIX) => Ok(body.trim_end().to_owned()),
        _ => Err(io::Error::other(answer.lines().next().unwrap_or("an empty answer"))),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::net::TcpListener;

    async fn until(load: &Load, reached: impl Fn(Requests) -> bool) -> Requests {
        let wait = async {
            loop {
                let requests = load.requests()[0];
                if reached(requests) {
                    return requests;
                }
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(Duration::from_secs(10), wait).await.expect("in time")
    }

    #[tokio::test]
    async fn only_status_200_counts_as_served() {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
        let address = listener.local_addr().expect("address");
        let load = Load::start(&[address]);
        let answer = async |text: &str| {
            let (mut stream, _) = listener.accept().await.expect("accept");
            let mut head = [0; REQUEST.len()];
            stream.read_exact(&mut head).await.expect("request");
            stream.write_all(text.as_bytes()).await.expect("answer");
        };
        answer("HTTP/1.1 200 OK\r\n\r\n2.0\n").await;
        assert_eq!(until(&load, |requests| requests.served == 1).await.failed, 0);
        assert_eq!(load.last_bodies(), ["2.0"]);
        answer("HTTP/1.1 500 Internal Server Error\r\n\r\nno\n").await;
        until(&load, |requests| requests.failed == 1).await;
        assert!(load.failure(0).expect("failed").contains("500"));
        answer("").await;
        until(&load, |requests| requests.failed == 2).await;
        drop(listener);
        until(&load, |requests| requests.failed > 2).await;
    }
}
