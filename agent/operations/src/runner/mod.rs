//! Runs the operations of the console and the page, each as a command of this very program.
//!
//! So each exists once, with its checks and its words, and none can block a screen or ask on its terminal.

pub mod operator;
mod output;
mod preview;
mod process;

use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use groundswell_api::Client;
use groundswell_explain::health::last_lines::{LastLines, Source};
use groundswell_explain::health::operation::{Operation, Verb};
use groundswell_protocol::identity::KeyPair;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::literal;
use groundswell_web::operations::{LogNews, LogQuery, Outcome, Preview, Runner};
use tokio::sync::watch;

use self::output::{DiagnosticKind, MachineLogLine};
use self::process::{Line, Process};
use crate::agent_trust::AgentTrust;
use crate::context::Context;
use crate::last_lines::{LineReader, ready_keys};

/// How long a command's end is waited for, since a browser does not wait for ever.
const OUTCOME_WITHIN: Duration = Duration::from_secs(50);
/// How many of a command's last lines are shown.
const LINES_KEPT: usize = 200;

/// The [`Runner`] that starts a child `swell` for each operation.
pub struct Commands {
    context: Mutex<Context>,
    own: AgentTrust,
    passphrases: Arc<[String]>,
    /// These are opened once, since unlocking is slow and a page asks for last lines again and again.
    reader_keys: OnceLock<Vec<KeyPair>>,
}

impl Commands {
    pub fn new(context: &Context, own: &AgentTrust, passphrases: &[String]) -> Self {
        Self {
            context: Mutex::new(context.clone()),
            own: own.clone(),
            passphrases: passphrases.into(),
            reader_keys: OnceLock::new(),
        }
    }

    fn context(&self) -> Context {
        self.context.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn process(&self, client: Client, operation: &Operation, extra_options: &[&str]) -> Process {
        let role = if operation.verb == Verb::Rollback { RoleName::Release } else { RoleName::Operator };
        let mut options = self.context().options_for(role);
        if takes_bundle_options(operation) {
            options.extend(self.own.options());
        }
        options.extend(extra_options.iter().map(|word| (*word).to_owned()));
        Process { client, operation: operation.clone(), options, passphrases: Arc::clone(&self.passphrases) }
    }
}

impl Runner for Commands {
    fn preview(&self, client: Client, operation: Operation) -> BoxFuture<'static, Result<Preview, Problem>> {
        if operation.verb == Verb::Rollback {
            return preview::of_rollback(self.process(client, &operation, &["--dry-run", "--json"])).boxed();
        }
        let context = self.context();
        async move {
            let agent = client
                .fleet_status()
                .await
                .map_err(|error| Problem::refused(error.what, error.why, error.todo))?;
            preview::from_status(operation, &agent, &context)
                .map_err(|error| Problem::refused(error.what, error.why, error.todo))
        }
        .boxed()
    }

    fn perform(&self, client: Client, operation: &Operation, reason: &str) -> BoxFuture<'static, Outcome> {
        let reason = format!("--reason={reason}");
        let mut options = Vec::new();
        if operation.verb == Verb::Rollback {
            options.push("--yes");
        } else if operation.verb == Verb::Drain || operation.scales_replicas() {
            options.push("--detach");
        }
        options.push(&reason);

        // A task of its own reads the output, so that the command goes on when nobody waits for it.
        let lines = self.process(client, operation, &options).start();
        let (sender, mut receiver) = watch::channel(Transcript::default());
        tokio::spawn(record(lines, operation.verb, sender));

        async move {
            let ended = receiver.wait_for(|transcript| transcript.has_succeeded.is_some());
            // After the timeout, the outcome says that it still goes on.
            let _ = tokio::time::timeout(OUTCOME_WITHIN, ended).await;
            let transcript = receiver.borrow();
            Outcome { has_succeeded: transcript.has_succeeded, text: transcript.lines.join("\n") }
        }
        .boxed()
    }

    fn last_lines(&self, client: Client, sources: Vec<Source>) -> BoxFuture<'static, LastLines> {
        let keys = self.reader_keys.get_or_init(|| ready_keys(&self.context(), self.passphrases.to_vec()));
        LineReader { client, keys: keys.clone(), local: None }.read(sources).boxed()
    }

    fn logs(&self, client: Client, operation: &Operation, query: &LogQuery) -> BoxStream<'static, LogNews> {
        let mut process = self.process(client, operation, &[]);
        process.options.extend(log_options(query));
        process.start().flat_map(|line| stream::iter(log_news(line))).boxed()
    }
}

/// Whether the operation's command has the options of [`AgentTrust`].
fn takes_bundle_options(operation: &Operation) -> bool {
    operation.scales_replicas()
        || matches!(
            operation.verb,
            Verb::Rollback | Verb::Drain | Verb::Undrain | Verb::Silence | Verb::Unsilence
        )
}

/// The last lines that a command has printed, and its result once it has ended.
#[derive(Default)]
struct Transcript {
    lines: Vec<String>,
    has_succeeded: Option<bool>,
}

impl Transcript {
    fn push(&mut self, line: String) {
        if self.lines.len() == LINES_KEPT {
            self.lines.remove(0);
        }
        self.lines.push(line);
    }
}

async fn record(mut lines: BoxStream<'static, Line>, verb: Verb, sender: watch::Sender<Transcript>) {
    while let Some(line) = lines.next().await {
        sender.send_modify(|transcript| match line {
            Line::Stdout(text) => transcript.push(text),
            Line::Stderr(diagnostic) => {
                // A rollback begins by repeating all that its preview has shown.
                let repeats_preview = verb == Verb::Rollback
                    && transcript.lines.is_empty()
                    && !matches!(diagnostic.kind, DiagnosticKind::ErrorStart);
                if !repeats_preview {
                    transcript.push(diagnostic.text);
                }
            }
            Line::End { success } => transcript.has_succeeded = Some(success),
        });
    }
}

fn log_options(query: &LogQuery) -> Vec<String> {
    let mut options = Vec::new();
    if !query.since.is_empty() {
        options.push(format!("--since={}", query.since));
    }
    if !query.grep.is_empty() {
        options.push(format!("--grep={}", query.grep));
    }
    options.push(format!("--lines={}", query.lines));
    options.push("--json".to_owned());
    if query.follow {
        options.push("--follow".to_owned());
    }
    options
}

fn log_news(printed: Line) -> Option<LogNews> {
    match printed {
        Line::Stdout(json) => {
            let MachineLogLine { machine, mut line } = serde_json::from_str(&json).ok()?;
            line.text = literal(&console::strip_ansi_codes(&line.text));
            Some(LogNews::Line(machine, line))
        }
        Line::Stderr(diagnostic) => diagnostic.message().map(LogNews::Note),
        Line::End { .. } => None,
    }
}
