//! What the page and the console can have done with an operator's keys. They only ask: a [`Runner`] plans and applies
//! the operations of the command line.

mod tickets;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use groundswell_api::Client;
use groundswell_api::logs::LogLine;
use groundswell_explain::health::last_lines::{LastLines, Source};
use groundswell_explain::health::operation::Operation;
use groundswell_explain::outline::Outline;
use groundswell_protocol::facts::RolloutId;
use groundswell_release::problem::Problem;
use tokio::sync::watch;

use self::tickets::Tickets;

const LINES_FRESH_FOR: Duration = Duration::from_secs(10);

/// What an operation would do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preview {
    pub operation: Operation,
    pub title: String,
    /// This is what a confirmation agrees to.
    pub outline: Outline,
    /// Sentences that help to decide, and may change without a new confirmation.
    pub evidence: Vec<String>,
    /// The review of a release that would be signed. May be empty.
    pub review: String,
    /// If it is set, there is nothing to confirm, and the command would exit with 0.
    pub fulfilled: Option<Fulfilled>,
}

/// What an operation asks for is so already, or is under way.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Fulfilled {
    /// What the command says.
    pub text: String,
    /// The rollout that brings it about.
    pub rollout: RolloutId,
}

impl Preview {
    pub fn new(operation: Operation, outline: Outline) -> Self {
        Self {
            title: operation.label(),
            operation,
            outline,
            evidence: Vec::new(),
            review: String::new(),
            fulfilled: None,
        }
    }
}

/// Why an operation has no plan.
#[derive(Clone, Debug)]
pub struct Refusal {
    pub problem: Problem,
    /// What may be meant instead, such as the rollbacks to each earlier version.
    pub alternatives: Vec<Operation>,
}

/// How far an operation has come.
#[derive(Clone, Debug, Default)]
pub struct Progress {
    /// The last of what it has said.
    pub lines: Vec<String>,
    /// What it waits for now, or empty.
    pub activity: String,
    pub end: Option<End>,
}

#[derive(Clone, Debug)]
pub enum End {
    /// The command would exit with 0.
    Done,
    Failed(Problem),
    /// The plan is no longer the one that was confirmed, so nothing was signed. This is the new one.
    Outdated(Box<Preview>),
}

#[derive(Clone, Debug, Default)]
pub struct LogQuery {
    pub since: String,
    pub grep: String,
    pub lines: usize,
    pub follow: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LogNews {
    /// A machine's name, and a line of output from there.
    Line(String, LogLine),
    /// A remark on the reading, such as that a machine does not answer.
    Note(String),
}

/// Runs operations with the operator's keys.
pub trait Runner: Send + Sync {
    fn preview(
        &self,
        client: Client,
        operation: Operation,
    ) -> BoxFuture<'static, Result<Preview, Box<Refusal>>>;
    /// Plans anew, and applies the plan if it has the confirmed outline. That goes on if nobody watches.
    fn perform(&self, client: Client, confirmed: &Preview, reason: &str) -> watch::Receiver<Progress>;
    /// Reads the last lines of those sources that allow it and answer soon.
    fn last_lines(&self, client: Client, sources: Vec<Source>) -> BoxFuture<'static, LastLines>;
    /// Reads logs until the stream is dropped.
    fn logs(&self, client: Client, operation: &Operation, query: &LogQuery) -> BoxStream<'static, LogNews>;
}

struct CachedLines {
    sources: Vec<Source>,
    fetched_at: Instant,
    lines: LastLines,
}

pub struct Operations {
    pub(crate) runner: Arc<dyn Runner>,
    tickets: Mutex<Tickets>,
    last_lines: tokio::sync::Mutex<Vec<CachedLines>>,
}

impl Operations {
    pub fn new(runner: Arc<dyn Runner>) -> Self {
        Self { runner, tickets: Mutex::default(), last_lines: tokio::sync::Mutex::default() }
    }

    /// Returns the sources' last lines. Pages that show the same ones share a reading.
    pub(crate) async fn last_lines(&self, client: Client, sources: Vec<Source>) -> LastLines {
        if sources.is_empty() {
            return LastLines::new();
        }
        let mut cache = self.last_lines.lock().await;
        cache.retain(|entry| entry.fetched_at.elapsed() < LINES_FRESH_FOR);
        if let Some(entry) = cache.iter().find(|entry| entry.sources == sources) {
            return entry.lines.clone();
        }
        let lines = self.runner.last_lines(client, sources.clone()).await;
        cache.push(CachedLines { sources, fetched_at: Instant::now(), lines: lines.clone() });
        lines
    }

    pub(crate) fn tickets(&self) -> MutexGuard<'_, Tickets> {
        self.tickets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
