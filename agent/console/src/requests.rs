//! Runs the overview's operations in the background, and turns their results into dialogues.

use std::sync::Arc;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use groundswell_api::Client;
use groundswell_explain::health::operation::Operation;
use groundswell_units::clock::local_time;
use groundswell_web::operations::{LogNews, LogQuery, Outcome, Runner};

use super::model::Model;
use super::overview::{Dialogue, Request};

const REASON: &str = "from the console";
const LOG_LINES: usize = 200;

pub(super) struct Answer {
    operation: Operation,
    dialogue: Dialogue,
    /// How the operation ended, if it was performed.
    outcome: Option<Outcome>,
}

impl Answer {
    pub(super) fn show(self, model: &mut Model) {
        let is_shown = model.overview.answer(&self.operation, self.dialogue);
        // An operator who has closed the dialogue meanwhile still learns how it ended.
        if !is_shown && let Some(outcome) = &self.outcome {
            let text = describe_outcome(&self.operation, outcome);
            if outcome.has_succeeded == Some(false) {
                model.notify_error(&text);
            } else {
                model.notify(&text);
            }
        }
    }

    fn text(operation: Operation, text: String) -> Self {
        let dialogue = Dialogue::Text { title: operation.label(), text, scroll: 0 };
        Self { operation, dialogue, outcome: None }
    }
}

pub(super) struct Requests {
    client: Client,
    runner: Option<Arc<dyn Runner>>,
    running: FuturesUnordered<BoxFuture<'static, Answer>>,
}

impl Requests {
    pub(super) fn new(client: Client, runner: Option<Arc<dyn Runner>>) -> Self {
        Self { client, runner, running: FuturesUnordered::new() }
    }

    /// Waits for the next answer, or returns `None` if no request runs.
    pub(super) async fn next(&mut self) -> Option<Answer> {
        self.running.next().await
    }

    pub(super) fn begin(&mut self, request: Request) {
        self.running.push(Box::pin(answer(self.client.clone(), self.runner.clone(), request)));
    }
}

async fn answer(client: Client, runner: Option<Arc<dyn Runner>>, request: Request) -> Answer {
    let Some(runner) = runner else {
        let (Request::Preview(operation) | Request::Perform(operation) | Request::Logs(operation)) = request;
        return Answer::text(operation, "This console is read-only.".to_owned());
    };
    match request {
        Request::Preview(operation) => match runner.preview(client, operation.clone()).await {
            Ok(preview) => {
                Answer { operation, dialogue: Dialogue::Confirm(Box::new(preview)), outcome: None }
            }
            Err(problem) => {
                Answer::text(operation, format!("{}: {}\n{}", problem.what, problem.why, problem.todo))
            }
        },
        Request::Perform(operation) => {
            let outcome = runner.perform(client, &operation, REASON).await;
            let title = describe_outcome(&operation, &outcome);
            let dialogue = Dialogue::Text { title, text: outcome.text.clone(), scroll: 0 };
            Answer { operation, dialogue, outcome: Some(outcome) }
        }
        Request::Logs(operation) => {
            let query = LogQuery { lines: LOG_LINES, ..LogQuery::default() };
            let news = runner.logs(client, &operation, &query).collect().await;
            Answer::text(operation, format_logs(news))
        }
    }
}

fn describe_outcome(operation: &Operation, outcome: &Outcome) -> String {
    let verdict = match outcome.has_succeeded {
        Some(true) => "done",
        Some(false) => "FAILED",
        None => "goes on while the console runs",
    };
    format!("{}: {verdict}", operation.label())
}

/// Returns the lines, followed by the notes.
fn format_logs(news: Vec<LogNews>) -> String {
    if news.is_empty() {
        return "No lines.".to_owned();
    }
    let mut lines = Vec::new();
    let mut notes = Vec::new();
    for entry in news {
        match entry {
            LogNews::Line(machine, line) => {
                let time = line.unix_ms.map(local_time).unwrap_or_default();
                lines.push(format!("{time} {machine} | {}", line.text));
            }
            LogNews::Note(note) => notes.push(note),
        }
    }
    lines.extend(notes);
    lines.join("\n")
}
