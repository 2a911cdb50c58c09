//! Restarts, rollbacks and the like from the page, and reading logs. The page only asks: `swell web` runs its own commands.
//!
//! As in [`crate::signing`], a ticket ties what is done to what was shown.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use groundswell_api::Client;
use groundswell_api::logs::LogLine;
use groundswell_explain::health::effects::Effects;
use groundswell_explain::health::last_lines::{LastLines, Source};
use groundswell_explain::health::operation::Operation;
use groundswell_release::problem::Problem;

use crate::tickets::Tickets;

const LINES_FRESH_FOR: Duration = Duration::from_secs(10);

/// What an operation would do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preview {
    /// The operation, with what was left open filled in, such as the version of a rollback.
    pub operation: Operation,
    pub effects: Effects,
    /// What would be signed, as the command line shows it. May be empty.
    pub details: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// Whether the command has succeeded, or `None` if it still goes on.
    pub has_succeeded: Option<bool>,
    /// What the command has printed.
    pub text: String,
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
    fn preview(&self, client: Client, operation: Operation) -> BoxFuture<'static, Result<Preview, Problem>>;
    /// Starts the operation, which goes on if the future is dropped.
    fn perform(&self, client: Client, operation: &Operation, reason: &str) -> BoxFuture<'static, Outcome>;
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
    tickets: Mutex<Tickets<Operation>>,
    last_lines: tokio::sync::Mutex<Vec<CachedLines>>,
}

impl Operations {
    pub fn new(runner: Arc<dyn Runner>) -> Self {
        Self { runner, tickets: Mutex::new(Tickets::new()), last_lines: tokio::sync::Mutex::default() }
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

    pub(crate) fn issue_ticket(&self, operation: Operation) -> String {
        let ticket = crate::random_token();
        let mut tickets = self.tickets.lock().unwrap_or_else(PoisonError::into_inner);
        tickets.insert(ticket.clone(), operation);
        ticket
    }

    /// Returns the ticket's operation. A ticket works once.
    pub(crate) fn redeem(&self, ticket: &str) -> Option<Operation> {
        let mut tickets = self.tickets.lock().unwrap_or_else(PoisonError::into_inner);
        tickets.redeem(ticket)
    }
}
