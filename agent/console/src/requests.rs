//! Runs operations in the background, and turns their progress into dialogues.

use std::sync::Arc;

use futures::StreamExt;
use groundswell_api::Client;
use groundswell_explain::health::operation::Operation;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_units::clock::local_time;
use groundswell_web::operations::{End, Fulfilled, LogNews, LogQuery, Preview, Progress, Refusal, Runner};
use tokio::sync::mpsc;

use super::model::Model;
use super::overview::{Dialogue, Request};

const REASON: &str = "from the console";
const LOG_LINES: usize = 200;
const ANSWERS_MAX: usize = 16;

pub(super) struct Answer {
    operation: Operation,
    dialogue: Dialogue,
    /// What is said instead if no dialogue waits for the answer.
    verdict: Option<Verdict>,
}

enum Verdict {
    Good(String),
    Bad(String),
}

impl Answer {
    pub(super) fn show(self, model: &mut Model) {
        if model.overview.answer(&self.operation, self.dialogue) {
            return;
        }
        match &self.verdict {
            Some(Verdict::Good(text)) => model.notify(text),
            Some(Verdict::Bad(text)) => model.notify_error(text),
            None => {}
        }
    }

    fn text(operation: Operation, text: String) -> Self {
        let dialogue = Dialogue::Text { title: operation.label(), text, scroll: 0 };
        Self { operation, dialogue, verdict: None }
    }

    fn of_preview(operation: Operation, preview: Preview) -> Self {
        if let Some(fulfilled) = preview.fulfilled {
            return Self::of_fulfilled(operation, fulfilled);
        }
        Self { operation, dialogue: Dialogue::Confirm(Box::new(preview)), verdict: None }
    }

    fn of_fulfilled(operation: Operation, fulfilled: Fulfilled) -> Self {
        let verdict = Some(Verdict::Good(fulfilled.text.clone()));
        Self { verdict, ..Self::text(operation, fulfilled.text) }
    }

    fn of_refusal(operation: Operation, refusal: Refusal) -> Self {
        let Refusal { problem, alternatives } = refusal;
        let verdict = Some(Verdict::Bad(format!("{}: {}", problem.what, problem.why)));
        if alternatives.is_empty() {
            let text = describe(&problem, &operation);
            return Self { verdict, ..Self::text(operation, text) };
        }
        Self { operation, dialogue: Dialogue::Menu { operations: alternatives, chosen: 0 }, verdict }
    }

    fn of_progress(preview: &Preview, progress: Progress) -> Self {
        let Progress { mut lines, activity, end } = progress;
        let operation = preview.operation.clone();
        let name = &preview.title;
        let (dialogue, verdict) = match end {
            None => {
                lines.push(activity);
                let text =
                    lines.iter().filter(|line| !line.is_empty()).map(|line| format!("{line}\n")).collect();
                (Dialogue::Waiting { operation: operation.clone(), text }, None)
            }
            Some(End::Done) => {
                let verdict =
                    Verdict::Good(format!("{name}: {}", lines.last().map_or("done", String::as_str)));
                (
                    Dialogue::Text { title: format!("{name}: done"), text: lines.join("\n"), scroll: 0 },
                    Some(verdict),
                )
            }
            Some(End::Failed(problem)) => {
                let word = if problem.kind == ProblemKind::Waiting { "NOT FINISHED" } else { "FAILED" };
                let title = format!("{name}: {word}");
                let verdict = Verdict::Bad(format!("{title}: {}", problem.why));
                lines.push(describe(&problem, &operation));
                (Dialogue::Text { title, text: lines.join("\n"), scroll: 0 }, Some(verdict))
            }
            Some(End::Outdated(mut new)) => {
                if let Some(fulfilled) = new.fulfilled.take() {
                    return Self::of_fulfilled(operation, fulfilled);
                }
                new.title = format!("The fleet has changed. {}", new.title);
                let verdict =
                    Verdict::Bad(format!("{name}: nothing was signed, since the fleet has changed"));
                (Dialogue::Confirm(new), Some(verdict))
            }
        };
        Self { operation, dialogue, verdict }
    }
}

/// Ends with the command, since the hint may name options that the console does not have.
fn describe(problem: &Problem, operation: &Operation) -> String {
    let Problem { what, why, todo, .. } = problem;
    format!("{what}: {why}\n{todo}\non the command line: {}", operation.command_line())
}

pub(super) struct Requests {
    pub(super) client: Client,
    runner: Option<Arc<dyn Runner>>,
    sender: mpsc::Sender<Answer>,
    answers: mpsc::Receiver<Answer>,
}

impl Requests {
    pub(super) fn new(client: Client, runner: Option<Arc<dyn Runner>>) -> Self {
        let (sender, answers) = mpsc::channel(ANSWERS_MAX);
        Self { client, runner, sender, answers }
    }

    pub(super) async fn next(&mut self) -> Option<Answer> {
        self.answers.recv().await
    }

    pub(super) fn begin(&mut self, request: Request) {
        tokio::spawn(serve(request, self.client.clone(), self.runner.clone(), self.sender.clone()));
    }
}

async fn serve(
    request: Request,
    client: Client,
    runner: Option<Arc<dyn Runner>>,
    answers: mpsc::Sender<Answer>,
) {
    let answer = match (request, runner) {
        (Request::Preview(operation), Some(runner)) => {
            match runner.preview(client, operation.clone()).await {
                Ok(preview) => Answer::of_preview(operation, preview),
                Err(refusal) => Answer::of_refusal(operation, *refusal),
            }
        }
        (Request::Perform(preview), Some(runner)) => {
            return perform(&preview, client, &*runner, &answers).await;
        }
        (Request::PerformAtOnce(operation), Some(runner)) => {
            match runner.preview(client.clone(), operation.clone()).await {
                Ok(preview) => return perform(&preview, client, &*runner, &answers).await,
                Err(refusal) => Answer::of_refusal(operation, *refusal),
            }
        }
        (Request::Logs(operation), Some(runner)) => {
            let query = LogQuery { lines: LOG_LINES, ..LogQuery::default() };
            let news = runner.logs(client, &operation, &query).collect().await;
            Answer::text(operation, format_logs(news))
        }
        (
            Request::Preview(operation) | Request::PerformAtOnce(operation) | Request::Logs(operation),
            None,
        ) => Answer::text(operation, "This console is read-only.".to_owned()),
        (Request::Perform(_), None) => return,
    };
    // It fails only if the console has ended.
    let _ = answers.send(answer).await;
}

/// Sends an answer for each step of the operation.
async fn perform(preview: &Preview, client: Client, runner: &dyn Runner, answers: &mpsc::Sender<Answer>) {
    let mut progress = runner.perform(client, preview, REASON);
    loop {
        let now = progress.borrow_and_update().clone();
        let has_ended = now.end.is_some();
        let _ = answers.send(Answer::of_progress(preview, now)).await;
        if has_ended || progress.changed().await.is_err() {
            return;
        }
    }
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
