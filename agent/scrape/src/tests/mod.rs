//! Fixtures: a scraper that is handed pages, and a server on loopback.

mod conventions;
mod counters;
mod network;
mod promql;

use std::io::Write;
use std::sync::Mutex;

use groundswell_protocol::measure::Histogram;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

use super::*;

const PATIENCE: Duration = Duration::from_secs(60);
const P95: Metric = Metric::Latency(950);

type Outcome = Result<Sample, Missing>;

/// Hands pages to a scraper, ten seconds apart.
struct Bench {
    scraper: Scraper,
    wanted: Vec<Metric>,
    pids: Vec<u32>,
    now: Instant,
}

impl Bench {
    fn new(wanted: &[Metric]) -> Self {
        Self { scraper: Scraper::default(), wanted: wanted.to_vec(), pids: Vec::new(), now: Instant::now() }
    }

    fn results(&mut self, process: Option<Process>, text: &str) -> Vec<Result<Sample, Failure>> {
        self.now += Duration::from_secs(10);
        let mut reader = self.scraper.reader(&self.wanted, "/metrics", PATIENCE);
        // Pieces end within lines and characters.
        text.as_bytes().chunks(97).for_each(|piece| reader.write_all(piece).expect("page"));
        let page = reader.finish(self.now, false).expect("page");
        let results = self.scraper.evaluate(&page, process, &self.pids, &self.wanted);
        results.into_iter().map(|(_, result)| result).collect()
    }

    fn read_from(&mut self, process: Option<Process>, text: &str) -> Vec<Outcome> {
        self.results(process, text)
            .into_iter()
            .map(|result| result.map_err(|failure| failure.missing))
            .collect()
    }

    fn read(&mut self, text: &str) -> Vec<Outcome> {
        self.read_from(None, text)
    }
}

fn exposed(selector: &str) -> Metric {
    Metric::Exposed { selector: selector.to_owned(), quantile: None }
}

fn level(number: f64) -> Outcome {
    Ok(Sample::Level(to_value(number)))
}

fn share(bad: u64, count: u64) -> Outcome {
    Ok(Sample::Share { bad, count })
}

fn mean(sum: f64, count: u64) -> Outcome {
    Ok(Sample::Mean { sum: to_value(sum), count })
}

fn histogram(finite: &[(f64, u64)], beyond: u64, sum: Option<f64>) -> Outcome {
    let finite = finite.iter().map(|(bound, count)| (to_value(*bound), *count));
    Ok(Sample::Histogram(Histogram {
        buckets: finite.chain([(Value::MAX, beyond)]).collect(),
        sum: sum.map(to_value),
    }))
}

fn requests(good: u64, bad: u64) -> String {
    format!("http_requests_total{{code=\"200\"}} {good}\nhttp_requests_total{{code=\"500\"}} {bad}\n")
}

struct Server {
    address: SocketAddr,
    /// The heads of the requests so far.
    requests: Arc<Mutex<Vec<String>>>,
    _task: AbortOnDropHandle<()>,
}

impl Server {
    /// `answer` gets each connection after its request, with the request's number.
    async fn start<F: Future<Output = ()> + Send>(
        answer: impl Fn(TcpStream, usize) -> F + Send + 'static,
    ) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("bind");
        let address = listener.local_addr().expect("address");
        let requests = Arc::new(Mutex::new(Vec::new()));
        let seen = Arc::clone(&requests);
        let task = tokio::spawn(async move {
            for number in 0..usize::MAX {
                let (mut stream, _) = listener.accept().await.expect("accept");
                let mut head = Vec::new();
                while !head.ends_with(b"\r\n\r\n")
                    && stream.read_buf(&mut head).await.is_ok_and(|read| read > 0)
                {}
                seen.lock().expect("lock").push(String::from_utf8_lossy_owned(head));
                let answered = answer(stream, number);
                answered.await;
            }
        });
        Self { address, requests, _task: AbortOnDropHandle::new(task) }
    }

    /// Repeats the last answer.
    async fn answering(answers: Vec<Vec<u8>>) -> Self {
        Self::start(move |mut stream, number| {
            let answer = answers[number.min(answers.len() - 1)].clone();
            async move { drop(stream.write_all(&answer).await) }
        })
        .await
    }

    fn endpoint(&self) -> Endpoint {
        Endpoint { address: self.address, path: "/metrics".to_owned(), own: Vec::new() }
    }

    fn requests(&self) -> Vec<String> {
        self.requests.lock().expect("lock").clone()
    }
}

/// Its body ends with the connection. Each of `headers` ends in CRLF.
fn response(status: u16, headers: &str, body: impl AsRef<[u8]>) -> Vec<u8> {
    [format!("HTTP/1.1 {status} X\r\n{headers}\r\n").as_bytes(), body.as_ref()].concat()
}

#[track_caller]
fn assert_fails<T: std::fmt::Debug>(result: Result<T, Failure>, missing: Missing, words: &str) {
    let failure = result.expect_err(words);
    assert_eq!(failure.missing, missing, "{failure}");
    assert!(failure.why.contains(words), "{failure}");
    assert!(failure.why.len() <= WHY_MAX && !failure.why.contains(char::is_control), "{failure}");
}
