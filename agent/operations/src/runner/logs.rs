//! Reads logs into a stream.

use futures::StreamExt;
use futures::stream::{BoxStream, poll_fn};
use groundswell_api::logs::{LogLine, pattern};
use groundswell_explain::health::operation::Operation;
use groundswell_release::problem::Problem;
use groundswell_units::formatting::literal;
use groundswell_units::parse;
use groundswell_web::operations::{LogNews, LogQuery};
use tokio::sync::mpsc;

use super::proposals::{audience, component, machines};
use super::spawn;
use crate::component::logs::{Flow, LogSink, Logs, Origin};
use crate::context::Context;

/// How many lines and notes may wait for a slow page.
const NEWS_MAX: usize = 1_024;

/// Reads on a thread of its own, which ends when the stream is dropped.
pub(super) fn stream(
    operation: &Operation,
    query: &LogQuery,
    context: Context,
) -> BoxStream<'static, LogNews> {
    let logs = request(operation, query);
    let (sender, mut news) = mpsc::channel(NEWS_MAX);
    spawn(move || {
        let sink = Channel(sender);
        if let Err(Problem { what, why, todo, .. }) = logs.and_then(|logs| logs.read(&sink, &context)) {
            let _ = sink.0.blocking_send(LogNews::Note(format!("{what}: {why}; {todo}")));
        }
    });
    poll_fn(move |task| news.poll_recv(task)).boxed()
}

fn request(operation: &Operation, query: &LogQuery) -> Result<Logs, Problem> {
    let mistake = |why: &str| Problem::usage("cannot read the logs", why, "correct the filter");
    pattern(&query.grep).map_err(|why| mistake(&why.to_string()))?;
    let since = match query.since.as_str() {
        "" => None,
        text => Some(parse::duration(text).ok_or_else(|| mistake("a time needs its unit, like 90s or 10m"))?),
    };
    Ok(Logs {
        component: component(operation)?,
        machines: machines(operation),
        audience: audience(operation),
        follow: query.follow,
        lines: query.lines.try_into().ok(),
        since,
        grep: query.grep.clone(),
    })
}

struct Channel(mpsc::Sender<LogNews>);

impl LogSink for Channel {
    async fn line(&self, line: &LogLine, origin: Option<Origin<'_>>) -> Result<Flow, Problem> {
        let machine = origin.map(|origin| origin.machine.to_string()).unwrap_or_default();
        let line = LogLine { text: literal(&console::strip_ansi_codes(&line.text)), ..line.clone() };
        Ok(self.0.send(LogNews::Line(machine, line)).await.map_or(Flow::Closed, |()| Flow::Open))
    }

    fn note(&self, remark: &str) {
        let (sender, note) = (self.0.clone(), LogNews::Note(remark.to_owned()));
        // If lines fill the channel, the note waits for room beside the reading.
        if sender.try_send(note.clone()).is_err() {
            tokio::spawn(async move { sender.send(note).await });
        }
    }

    async fn closed(&self) {
        self.0.closed().await;
    }
}
