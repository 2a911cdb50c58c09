//! Restarts, rollbacks and the like from the page, and reading logs. The page only asks: `swell web` runs its own commands.
//!
//! As in [`crate::signing`], a ticket ties what is done to what was shown.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use groundswell_api::Client;
use groundswell_api::logs::LogLine;
use groundswell_explain::health::effects::Effects;
use groundswell_explain::health::operation::Operation;
use groundswell_release::problem::Problem;

const TICKETS_MAX: usize = 64;
const VALID_FOR: Duration = Duration::from_secs(600);

/// What an operation would do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preview {
    /// With what was left open filled in, such as the version of a rollback.
    pub operation: Operation,
    pub effects: Effects,
    /// What would be signed, as the command line shows it. May be empty.
    pub details: String,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// `None` if it still goes on.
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
    /// With its machine's name.
    Line(String, LogLine),
    /// Such as that a machine does not answer.
    Note(String),
}

/// Has the operator's keys.
pub trait Runner: Send + Sync {
    fn preview(&self, client: Client, operation: Operation) -> BoxFuture<'static, Result<Preview, Problem>>;
    /// It goes on if this is dropped.
    fn perform(&self, client: Client, operation: &Operation, reason: &str) -> BoxFuture<'static, Outcome>;
    /// Dropping it ends the reading.
    fn logs(&self, client: Client, operation: &Operation, query: &LogQuery) -> BoxStream<'static, LogNews>;
}

pub struct Operations {
    pub(crate) runner: Arc<dyn Runner>,
    tickets: Mutex<VecDeque<(String, Operation, Instant)>>,
}

impl Operations {
    pub fn new(runner: Arc<dyn Runner>) -> Self {
        Self { runner, tickets: Mutex::default() }
    }

    pub(crate) fn issue_ticket(&self, operation: Operation) -> String {
        let ticket = crate::random_token();
        let mut all = self.tickets.lock().unwrap_or_else(PoisonError::into_inner);
        all.truncate(TICKETS_MAX - 1);
        all.push_front((ticket.clone(), operation, Instant::now()));
        ticket
    }

    /// It works once.
    pub(crate) fn redeem(&self, ticket: &str) -> Option<Operation> {
        let mut all = self.tickets.lock().unwrap_or_else(PoisonError::into_inner);
        let index = all.iter().position(|(own, _, made)| own == ticket && made.elapsed() < VALID_FOR)?;
        all.remove(index).map(|(_, operation, _)| operation)
    }
}
