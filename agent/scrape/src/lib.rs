//! Reads a component's Prometheus or OpenMetrics endpoint, and asks a Prometheus server.
//!
//! [`Scraper::scrape`] does the first, and [`query`] the second. A *page* is the text that an endpoint serves. As in
//! Prometheus, a *family* is a metric's name, and has one *series* for each combination of labels.
//!
//! | module | job |
//! |---|---|
//! | `fetch` | the page behind an endpoint |
//! | `line`, `selector` | the syntax of a page's line, and of a selector |
//! | `conventions` | the names under which HTTP servers publish their requests |
//! | `reader`, `draft`, `page` | keep the series of a page that matter |
//! | `owner`, `responders` | which process answered, and what it said before |
//! | `samples` | the difference of two pages, as the core's samples |
//! | `server` | PromQL |

mod conventions;
mod draft;
mod fetch;
mod line;
mod owner;
mod page;
mod reader;
mod responders;
mod samples;
mod selector;
mod server;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use groundswell_protocol::measure::{Metric, Missing, ONE, Sample, Value};

use owner::Process;
use page::Page;
use reader::Reader;
use responders::Responders;
use samples::Reading;
use selector::Selector;
pub use selector::SelectorError;
pub use server::query;

/// The most bytes in [`Failure::why`].
const WHY_MAX: usize = 400;
/// The most bytes of foreign text that a failure quotes.
const QUOTE_MAX: usize = 120;
const ELLIPSIS: &str = "\u{2026}";

/// Where a component serves its metrics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    pub address: SocketAddr,
    pub path: String,
    /// The component's other addresses. A redirect is followed only to these, or to `address`.
    pub own: Vec<SocketAddr>,
}

/// Why a metric has no value.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{why}")]
pub struct Failure {
    pub missing: Missing,
    /// One bounded line with the cause and the remedy. It may quote the service, so it stays on this machine.
    pub why: String,
}

impl Failure {
    fn new(missing: Missing, why: impl AsRef<str>) -> Self {
        Self { missing, why: one_line(why.as_ref(), WHY_MAX) }
    }
}

/// Turns the counters of one running version into samples.
#[derive(Clone, Default)]
pub struct Scraper {
    /// The parsed selectors, cached by their text so that a regular expression is compiled once.
    selectors: BTreeMap<String, Result<Arc<Selector>, SelectorError>>,
    responders: Responders,
}

impl Scraper {
    /// One result for each wanted metric that [comes from the endpoint](Metric::is_from_endpoint), as the change since
    /// the previous scrape. Counters are [`Missing::NotMeasured`] at first. `pids` are the main processes of the
    /// serving instances.
    ///
    /// # Errors
    /// If the endpoint as a whole failed. The next scrape then also covers this one's time.
    pub async fn scrape(
        &mut self,
        endpoint: &Endpoint,
        pids: &[u32],
        wanted: &[Metric],
        timeout: Duration,
    ) -> Result<Vec<(Metric, Result<Sample, Failure>)>, Failure> {
        let reader = self.reader(wanted, &endpoint.path, timeout);
        let (page, process) = fetch::page(endpoint, pids, reader, timeout).await?;
        // A copy is cheap, and leaves the state whole if this future is dropped.
        let mut next = self.clone();
        let pids = pids.to_vec();
        let wanted = wanted.to_vec();
        let (results, next) =
            off_runtime(move || (next.evaluate(&page, process, &pids, &wanted), next)).await?;
        *self = next;
        Ok(results)
    }

    /// Makes a reader for the wanted metrics, and leaves exactly their selectors in the cache.
    fn reader(&mut self, wanted: &[Metric], path: &str, timeout: Duration) -> Reader {
        let mut known = std::mem::take(&mut self.selectors);
        for metric in wanted {
            if let Metric::Exposed { selector: text, .. } = metric {
                let compile = || known.remove(text).unwrap_or_else(|| Selector::parse(text).map(Arc::new));
                self.selectors.entry(text.clone()).or_insert_with(compile);
            }
        }
        Reader::new(self.selectors.values().flatten().cloned(), path, timeout)
    }

    /// Remembers the page, and computes each wanted metric from it and the earlier page that it continues.
    fn evaluate(
        &mut self,
        page: &Page,
        process: Option<Process>,
        pids: &[u32],
        wanted: &[Metric],
    ) -> Vec<(Metric, Result<Sample, Failure>)> {
        let earlier = self.responders.record(page, process, pids);
        let mut sample = |metric: &Metric| {
            if let Metric::Exposed { selector, .. } = metric
                && let Some(Err(error)) = self.selectors.get(selector)
            {
                return Err(Failure::new(Missing::Malformed, error.to_string()));
            }
            Ok(match samples::compute(metric, page, earlier.as_deref())? {
                Reading::Sample(sample) => sample,
                Reading::Rate(rate) => Sample::Level(to_value(self.responders.total_rate(metric, rate))),
            })
        };
        let wanted = wanted.iter().filter(|metric| metric.is_from_endpoint());
        wanted.map(|metric| (metric.clone(), sample(metric))).collect()
    }
}

/// Checks the selector of a [`Metric::Exposed`], so that a plan can be refused before any machine measures by it.
pub fn check_selector(text: &str) -> Result<(), SelectorError> {
    Selector::parse(text).map(drop)
}

/// Runs `work` on a blocking thread.
async fn off_runtime<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, Failure> {
    let result = tokio::task::spawn_blocking(work).await;
    result.map_err(|error| Failure::new(Missing::NotMeasured, format!("reading metrics broke off: {error}")))
}

/// Converts to the core's fixed point. The result stays below [`Value::MAX`], which stands for infinity.
#[expect(clippy::cast_possible_truncation, reason = "the cast saturates")]
fn to_value(number: f64) -> Value {
    ((number * ONE as f64).round() as Value).min(Value::MAX - 1)
}

fn quote(text: &str) -> String {
    one_line(text, QUOTE_MAX)
}

/// Masks secrets, shortens the text to `bytes`, and replaces control characters.
fn one_line(text: &str, bytes: usize) -> String {
    let text = &*groundswell_secrets::mask::mask(text);
    let (kept, rest) = if text.len() <= bytes {
        (text, "")
    } else {
        (&text[..text.floor_char_boundary(bytes - ELLIPSIS.len())], ELLIPSIS)
    };
    kept.replace(char::is_control, " ") + rest
}

#[cfg(test)]
mod tests;
