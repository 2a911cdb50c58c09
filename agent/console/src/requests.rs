//! Runs the overview's operations in the background, and turns their results into dialogues.

use std::sync::Arc;

use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use groundswell_api::Client;
use groundswell_explain::health::operation::Operation;
use groundswell_terminal::clock::local_time;
use groundswell_web::operations::{LogNews, LogQuery, Runner};

use super::model::Model;
use super::overview::{Dialogue, Request};

const REASON: &str = "from the console";
const LOG_LINES: usize = 200;

pub(super) struct Answer {
    operation: Operation,
    dialogue: Dialogue,
    /// For an operator who has closed the dialogue meanwhile, with whether it is an error.
    notice: Option<(String, bool)>,
}

impl Answer {
    pub(super) fn show(self, model: &mut Model) {
        if !model.overview.answer(&self.operation, self.dialogue) {
            self.notice.iter().for_each(|(text, is_error)| model.notify(text, *is_error));
        }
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

    /// `None` if none runs.
    pub(super) async fn next(&mut self) -> Option<Answer> {
        self.running.next().await
    }

    pub(super) fn begin(&mut self, request: Request) {
        self.running.push(Box::pin(answer(self.client.clone(), self.runner.clone(), request)));
    }
}

async fn answer(client: Client, runner: Option<Arc<dyn Runner>>, request: Request) -> Answer {
    let (Request::Preview(operation) | Request::Perform(operation) | Request::Logs(operation)) =
        request.clone();
    let label = operation.label();
    let mut notice = None;
    let text = |title: String, text: String| Dialogue::Text { title, text, scroll: 0 };
    let dialogue = match (runner, request) {
        (None, _) => text(label, "This console only shows.".to_owned()),
        (Some(runner), Request::Preview(operation)) => match runner.preview(client, operation).await {
            Ok(preview) => Dialogue::Confirm(Box::new(preview)),
            Err(problem) => text(label, format!("{}: {}\n{}", problem.what, problem.why, problem.todo)),
        },
        (Some(runner), Request::Perform(operation)) => {
            let outcome = runner.perform(client, &operation, REASON).await;
            let verdict = outcome
                .has_succeeded
                .map_or("goes on while the console runs", |well| if well { "done" } else { "FAILED" });
            notice = Some((format!("{label}: {verdict}"), outcome.has_succeeded == Some(false)));
            text(format!("{label}: {verdict}"), outcome.text)
        }
        (Some(runner), Request::Logs(operation)) => {
            let news: Vec<LogNews> = runner
                .logs(client, &operation, &LogQuery { lines: LOG_LINES, ..LogQuery::default() })
                .collect()
                .await;
            let mut lines = Vec::new();
            let mut notes = Vec::new();
            for one in news {
                match one {
                    LogNews::Line(machine, line) => {
                        lines.push(format!(
                            "{} {machine} | {}",
                            line.unix_ms.map(local_time).unwrap_or_default(),
                            line.text
                        ));
                    }
                    LogNews::Note(note) => notes.push(note),
                }
            }
            notes.extend((lines.is_empty() && notes.is_empty()).then(|| "No lines.".to_owned()));
            text(label, [lines, notes].concat().join("\n"))
        }
    };
    Answer { operation, dialogue, notice }
}
