//! Plans and applies operations for the console and the page, each on a thread of its own.
//!
//! They are the operations of the command line, so checks and words cannot differ. None can block a screen, or ask on its
//! terminal.

mod logs;
mod proposals;
mod transcript;

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use futures::FutureExt;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use groundswell_api::Client;
use groundswell_explain::health::last_lines::{LastLines, Source};
use groundswell_explain::health::operation::Operation;
use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::keys::AnySigner;
use groundswell_release::observer::{SharedObserver, Unobserved};
use groundswell_release::problem::Problem;
use groundswell_web::operations::{End, LogNews, LogQuery, Preview, Progress, Refusal, Runner};
use tokio::sync::{oneshot, watch};

use self::proposals::Request;
use self::transcript::Transcript;
use crate::agent_trust::AgentTrust;
use crate::context::Context;
use crate::last_lines::{LineReader, ready_keys};
use crate::operator::at_least_one;

/// As much as a command has on the main thread.
const STACK_BYTES: usize = 8 << 20;

/// The [`Runner`] that has the operator's keys.
pub struct Operator {
    context: Mutex<Context>,
    trust: AgentTrust,
    /// They are collected up front, since neither the console nor the page can ask later.
    passphrases: Vec<String>,
    /// These are opened once, since unlocking is slow and a page asks for last lines again and again.
    reader_keys: OnceLock<Vec<KeyPair>>,
}

impl Operator {
    pub fn new(context: &Context, trust: AgentTrust, passphrases: Vec<String>) -> Self {
        Self { context: Mutex::new(context.clone()), trust, passphrases, reader_keys: OnceLock::new() }
    }

    /// Opens the operator's keys. Each operation does that anew, so that they do not stay in memory.
    pub fn keys(&self, client: Client) -> Result<Vec<AnySigner>, Problem> {
        let context = self.context(client, Arc::new(Unobserved));
        at_least_one(context.keys(RoleName::Operator)?, &context)
    }

    fn context(&self, client: Client, observer: SharedObserver) -> Context {
        let context = self.context.lock().unwrap_or_else(PoisonError::into_inner);
        context.unattended(client, observer, self.passphrases.clone())
    }

    fn request(&self, operation: Operation, reason: &str) -> Request {
        Request { operation, reason: reason.to_owned(), trust: self.trust.clone() }
    }
}

impl Runner for Operator {
    fn preview(
        &self,
        client: Client,
        operation: Operation,
    ) -> BoxFuture<'static, Result<Preview, Box<Refusal>>> {
        let context = self.context(client, Arc::new(Unobserved));
        let request = self.request(operation, "");
        let (sender, answer) = oneshot::channel();
        spawn(move || {
            let preview = request.propose(&context).map(|(preview, _)| preview);
            let refuse =
                |problem| Box::new(Refusal { problem, alternatives: request.alternatives(&context) });
            // Whoever has asked may have gone.
            let _ = sender.send(preview.map_err(refuse));
        });
        let crashed = |_| Err(Box::new(Refusal { problem: crash(), alternatives: Vec::new() }));
        answer.map(move |answer| answer.unwrap_or_else(crashed)).boxed()
    }

    fn perform(&self, client: Client, confirmed: &Preview, reason: &str) -> watch::Receiver<Progress> {
        let (transcript, progress) = Transcript::new();
        let context = self.context(client, Arc::new(transcript.clone()));
        // A rollback has its reason among the signed bytes, so the proposal of the preview cannot be kept.
        let request = self.request(confirmed.operation.clone(), reason);
        let confirmed = confirmed.outline.clone();
        spawn(move || {
            let perform = || -> Result<End, Problem> {
                let (preview, proposal) = context.with_live_agent(|| request.propose(&context))?;
                if preview.outline != confirmed {
                    return Ok(End::Outdated(Box::new(preview)));
                }
                proposal.carry_out(&context)?;
                Ok(End::Done)
            };
            let result = catch_unwind(AssertUnwindSafe(perform)).unwrap_or_else(|_| Err(crash()));
            transcript.end(result.unwrap_or_else(End::Failed));
        });
        progress
    }

    fn last_lines(&self, client: Client, sources: Vec<Source>) -> BoxFuture<'static, LastLines> {
        let open =
            || ready_keys(&self.context(client.clone(), Arc::new(Unobserved)), self.passphrases.clone());
        let keys = self.reader_keys.get_or_init(open).clone();
        LineReader { client, keys, local: None }.read(sources).boxed()
    }

    fn logs(&self, client: Client, operation: &Operation, query: &LogQuery) -> BoxStream<'static, LogNews> {
        logs::stream(operation, query, self.context(client, Arc::new(Unobserved)))
    }
}

/// Runs `work` on a thread that does not keep the program from ending.
fn spawn(work: impl FnOnce() + Send + 'static) {
    let thread = std::thread::Builder::new().stack_size(STACK_BYTES);
    thread.spawn(work).expect("the system has no room for a thread");
}

fn crash() -> Problem {
    Problem::local(
        "the operation has crashed",
        "this is a bug",
        "the history shows what was done; please report it",
    )
}
