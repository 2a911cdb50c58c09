//! Reads what a component's programs and hooks print.
//!
//! This file reads the agent's own machine. `fleet` reads other machines.

mod fleet;
mod machine;
mod merger;
mod processes;
mod source;

use std::time::Duration;

use groundswell_api::Client;
use groundswell_api::logs::{LINES_DEFAULT, LogLine, LogRequest};
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::{Problem, ProblemKind};

use crate::catalog::Agent;
use crate::catalog::model::resolve;
use crate::context::Context;
use crate::members::Machine;

/// How many lines are read by default, if a time is given.
const LINES_SINCE: u32 = 10_000;

pub struct Logs {
    /// A component, or an application with all its processes.
    pub component: ComponentName,
    /// Names or ids, or `all`. Without any, it is the agent's own machine, or all if the agent is only the default one.
    pub machines: Vec<String>,
    pub audience: Select,
    pub follow: bool,
    /// How many past lines.
    pub lines: Option<u32>,
    pub since: Option<Duration>,
    /// A regular expression, or empty.
    pub grep: String,
}

/// Where the lines go. Reading waits for it.
pub trait LogSink {
    fn line(&self, line: &LogLine, origin: Option<Origin<'_>>)
    -> impl Future<Output = Result<Flow, Problem>>;

    /// Takes a remark on the reading, such as that a machine does not answer.
    fn note(&self, remark: &str);

    /// Returns once nobody reads any more.
    fn closed(&self) -> impl Future<Output = ()>;
}

/// Whether anybody still reads.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Flow {
    Open,
    Closed,
}

/// The machine that a line is from.
#[derive(Clone, Copy)]
pub struct Origin<'a> {
    pub machine: &'a Machine,
    /// The length of the longest name among the machines that are read.
    pub width: usize,
}

pub enum Reading {
    Complete,
    /// Some machines could not be read, and notes have said which.
    Partial,
}

impl Logs {
    pub fn read(&self, sink: &impl LogSink, context: &Context) -> Result<Reading, Problem> {
        if !self.machines.is_empty() || !self.audience.is_everybody() {
            return fleet::read(self, sink, context);
        }
        let daemon = match context.machine_daemon() {
            Ok(daemon) => daemon,
            Err(_) if context.uses_remembered_agent() => return fleet::read(self, sink, context),
            Err(error) => return Err(error),
        };
        let node = daemon.status()?.node;
        let components = resolve(&self.component, &self.audience, Agent { daemon: &daemon, node: &node })?;
        daemon.request(async |client| match &components[..] {
            [only] => until_closed(sink, self.read_local(client, only, sink)).await,
            several => until_closed(sink, processes::read(client, node.node, several, self, sink)).await,
        })
    }

    fn request(&self) -> LogRequest {
        LogRequest {
            lines: self.lines.unwrap_or(if self.since.is_some() { LINES_SINCE } else { LINES_DEFAULT }),
            follow: self.follow,
            since_s: self.since.map(|since| since.as_secs().try_into().unwrap_or(u32::MAX)),
            grep: self.grep.clone(),
        }
    }

    /// Notes if the default limit on lines has cut off a part of the time that `--since` asks for.
    fn note_if_cut(&self, shown: usize, sink: &impl LogSink) {
        if self.since.is_some() && self.lines.is_none() && shown == LINES_SINCE as usize {
            sink.note(&format!("only the last {LINES_SINCE} lines of that time are shown; -n shows more"));
        }
    }

    async fn read_local(
        &self,
        client: &Client,
        component: &ComponentName,
        sink: &impl LogSink,
    ) -> Result<Reading, Problem> {
        let request = self.request();
        let mut reader = client.logs(component, &request).await.map_err(|error| {
            let mut error = Problem::from(error);
            if error.kind == ProblemKind::NotFound {
                error.todo.push_str("; `--machine all` asks the other machines");
            }
            error
        })?;

        let mut shown = 0;
        while let Some(line) = reader.next().await? {
            shown += 1;
            if sink.line(&line, None).await? == Flow::Closed {
                return Ok(Reading::Complete);
            }
        }

        if self.follow {
            return Err(agent_stopped());
        }
        self.note_if_cut(shown, sink);
        Ok(Reading::Complete)
    }
}

/// Says in a line's source which process of an application it is from.
fn name_process(line: &mut LogLine, component: &ComponentName) {
    line.source = format!("{component}/{}", line.source);
}

fn agent_stopped() -> Problem {
    Problem::unreachable(
        "cannot follow the output",
        "the agent has stopped",
        "run this again once it is back",
    )
}

/// Runs `reading` until it ends, or until nobody takes its lines any more.
async fn until_closed(
    sink: &impl LogSink,
    reading: impl Future<Output = Result<Reading, Problem>>,
) -> Result<Reading, Problem> {
    tokio::select! {
        read = reading => read,
        () = sink.closed() => Ok(Reading::Complete),
    }
}
