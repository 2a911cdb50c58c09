//! Reads all processes of an application on the agent's own machine, which needs no key.

use std::time::Instant;

use futures::StreamExt as _;
use futures::stream::{SelectAll, unfold};
use groundswell_api::Client;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::{Problem, ProblemKind};
use tokio::time::interval;

use super::fleet::PRINT_INTERVAL;
use super::merger::Merger;
use super::source::SourceId;
use super::{Flow, LogSink, Logs, Reading, agent_stopped, name_process};

pub(super) async fn read(
    client: &Client,
    node: NodeId,
    components: &[ComponentName],
    logs: &Logs,
    sink: &impl LogSink,
) -> Result<Reading, Problem> {
    let request = logs.request();
    let mut streams = SelectAll::new();
    for (process, component) in components.iter().enumerate() {
        let reader = match client.logs(component, &request).await.map_err(Problem::from) {
            Err(error) if error.kind == ProblemKind::NotFound => continue,
            reader => reader?,
        };
        streams.push(Box::pin(unfold(reader, move |mut reader| async move {
            let line = reader.next().await.transpose()?;
            Some(((process, line), reader))
        })));
    }
    if streams.is_empty() {
        let what = format!("cannot read the output of {}", logs.component);
        let todo = "`--machine all` asks the other machines";
        return Err(Problem::not_found(what, "this machine has none of its processes", todo));
    }

    let mut merger = Merger::default();
    let mut ticks = interval(PRINT_INTERVAL);
    let mut has_ended = false;
    while !has_ended {
        let due = tokio::select! {
            next = streams.next() => {
                if let Some((process, line)) = next {
                    let mut line = line?;
                    name_process(&mut line, &components[process]);
                    merger.add(SourceId { node, process }, vec![line], Instant::now());
                    continue;
                }
                has_ended = true;
                if !logs.follow {
                    merger.trim(request.lines as usize, None);
                }
                let rest = merger.take_all();
                logs.note_if_cut(rest.len(), sink);
                rest
            }
            _ = ticks.tick(), if logs.follow => merger.take_due(Instant::now()),
        };
        for (_, line) in &due {
            if sink.line(line, None).await? == Flow::Closed {
                return Ok(Reading::Complete);
            }
        }
    }
    if logs.follow { Err(agent_stopped()) } else { Ok(Reading::Complete) }
}
