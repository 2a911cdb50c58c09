//! Runs the operations of the console and the page, each as a command of this very program.
//!
//! So each exists once, with its checks and its words, and none can block a screen or ask on its terminal.

pub(crate) mod operator;
mod preview;
mod process;

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use groundswell_api::Client;
use groundswell_api::logs::LogLine;
use groundswell_explain::health::operation::{Operation, Verb};
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::literal;
use groundswell_web::operations::{LogNews, LogQuery, Outcome, Preview, Runner};
use serde::Deserialize;
use tokio::sync::watch;

use self::process::{Line, Process};
use crate::context::Context;
use crate::own_bundle::LocalBundleArgs;

/// A browser does not wait for ever.
const OUTCOME_WITHIN: Duration = Duration::from_secs(50);
/// The last so many are shown of a task's output.
const LINES_KEPT: usize = 200;

pub(crate) struct Commands {
    context: Mutex<Context>,
    own: LocalBundleArgs,
    passphrases: Arc<[String]>,
}

impl Commands {
    pub(crate) fn new(context: &Context, own: &LocalBundleArgs, passphrases: &[String]) -> Self {
        Self { context: Mutex::new(context.clone()), own: own.clone(), passphrases: passphrases.into() }
    }

    fn context(&self) -> Context {
        self.context.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    fn process(&self, client: Client, operation: &Operation, more: &[&str]) -> Process {
        let role = if operation.verb == Verb::Rollback { RoleName::Release } else { RoleName::Operator };
        let mut options = self.context().options_for(role);
        let scales_replicas = operation.verb == Verb::Scale && operation.machines.is_empty();
        if scales_replicas
            || matches!(
                operation.verb,
                Verb::Rollback | Verb::Drain | Verb::Undrain | Verb::Silence | Verb::Unsilence
            )
        {
            options.extend(self.own.options());
        }
        options.extend(more.iter().map(|word| (*word).to_owned()));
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
            preview::of(operation, &agent, &context)
                .map_err(|error| Problem::refused(error.what, error.why, error.todo))
        }
        .boxed()
    }

    fn perform(&self, client: Client, operation: &Operation, reason: &str) -> BoxFuture<'static, Outcome> {
        let reason = format!("--reason={reason}");
        let more = match operation.verb {
            Verb::Rollback => &["--yes"][..],
            Verb::Drain => &["--detach"],
            Verb::Scale if operation.machines.is_empty() => &["--detach"],
            _ => &[],
        };
        let mut lines = self.process(client, operation, &[more, &[&reason]].concat()).start();
        let is_rollback = operation.verb == Verb::Rollback;
        let (outcome, mut seen) = watch::channel((None, Vec::new()));
        tokio::spawn(async move {
            while let Some(line) = lines.next().await {
                outcome.send_modify(|(has_succeeded, kept): &mut (_, Vec<String>)| match line {
                    // A rollback repeats all that its preview has shown.
                    Line::Error(text) if is_rollback && !text.starts_with("error") && kept.is_empty() => {}
                    Line::Output(text) | Line::Error(text) => {
                        kept.drain(..kept.len().saturating_sub(LINES_KEPT - 1));
                        kept.push(text);
                    }
                    Line::End(success) => *has_succeeded = Some(success),
                });
            }
        });
        async move {
            drop(
                tokio::time::timeout(
                    OUTCOME_WITHIN,
                    seen.wait_for(|(has_succeeded, _)| has_succeeded.is_some()),
                )
                .await,
            );
            let (has_succeeded, lines) = seen.borrow().clone();
            Outcome { has_succeeded, text: lines.join("\n") }
        }
        .boxed()
    }

    fn logs(&self, client: Client, operation: &Operation, query: &LogQuery) -> BoxStream<'static, LogNews> {
        #[derive(Deserialize)]
        struct Printed {
            machine: String,
            #[serde(flatten)]
            line: LogLine,
        }
        let given =
            [("--since", &query.since), ("--grep", &query.grep), ("--lines", &query.lines.to_string())];
        let given = given
            .iter()
            .filter(|(_, value)| !value.is_empty())
            .map(|(name, value)| format!("{name}={value}"));
        let given: Vec<String> =
            given.chain(["--json".to_owned()]).chain(query.follow.then(|| "--follow".to_owned())).collect();
        let news = |line| match line {
            Line::Output(text) => serde_json::from_str(&text).ok().map(|Printed { machine, line }| {
                LogNews::Line(
                    machine,
                    LogLine { text: literal(&console::strip_ansi_codes(&line.text)), ..line },
                )
            }),
            // The rest of a mistake in the command line is about `--help`.
            Line::Error(text) if text.is_empty() || text.starts_with("For more information") => None,
            Line::Error(text) => Some(LogNews::Note(match process::problem(&text) {
                Some(problem) => format!("{}: {}; {}", problem.what, problem.why, problem.todo),
                None => text.trim_start_matches("note: ").to_owned(),
            })),
            Line::End(_) => None,
        };
        let process = self.process(client, operation, &given.iter().map(String::as_str).collect::<Vec<_>>());
        process.start().flat_map(move |line| stream::iter(news(line))).boxed()
    }
}
