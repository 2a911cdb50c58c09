//! `swell logs --machine`: reads a component's output on several machines at once, through one agent.
//!
//! Each machine is read by a [`MachineReader`], which sends [`Event`]s to the one [`FleetReader`]. That waits until every
//! machine has sent its past lines, prints those in the order of their times, and then prints new lines as they come.

use std::collections::BTreeMap;
use std::io;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::future::{AbortHandle, LocalBoxFuture, abortable};
use futures::stream::FuturesUnordered;
use groundswell_api::Client;
use groundswell_api::calls::permit::{Order, Permit};
use groundswell_api::calls::{AnswerStream, CallError, CallErrorKind, Caller, Incompatibility, request};
use groundswell_api::logs::{LogLine, LogRequest, pattern};
use groundswell_api::messages::AgentStatus;
use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;
use groundswell_release::signed::Signed;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::prompt::print_labelled_note;
use groundswell_units::clock::unix_ms;
use groundswell_units::formatting::span;
use tokio::sync::mpsc;
use tokio::time::{interval, sleep, timeout};

use super::merger::Merger;
use super::{LINES_SINCE, LogsArgs, MachineColumn, Output, note_old_agent, print_line, until_closed};
use crate::context::Context;
use crate::members::Machine;
use crate::orders::{
    LogOrder, call_error_with_name, find_machines, is_too_large_for_all, means_all, reader_key,
};

const CHALLENGE_TIMEOUT: Duration = Duration::from_secs(8);
/// How long to wait for a batch of past lines. A machine may search for 20 s.
const SEARCH_TIMEOUT: Duration = Duration::from_secs(40);
const PRINT_INTERVAL: Duration = Duration::from_millis(100);
/// How often `--follow` looks for machines that are back, or have got the component.
const STATUS_INTERVAL: Duration = Duration::from_secs(5);

pub(super) fn run(args: &LogsArgs, context: &Context) -> Result<ExitCode, CliError> {
    let daemon = context.daemon()?;
    let agent = daemon.fleet_status(context.screen)?;
    let key = reader_key(&daemon, context)?;
    let machines = if args.machine.is_empty() { vec!["all".to_owned()] } else { args.machine.clone() };
    if means_all(&machines) && is_too_large_for_all(&agent.node) {
        print_labelled_note(
            "in a fleet this large, `all` is at most 64 machines: those in trouble, and some others",
        );
    }

    daemon.request(async |client| {
        let (sender, receiver) = mpsc::channel(JURY_MAX);
        let mut reader = FleetReader {
            args,
            context,
            client,
            key: &key,
            machines,
            began_unix_ms: unix_ms(),
            sources: BTreeMap::new(),
            events: sender,
            tasks: FuturesUnordered::new(),
            merger: Merger::default(),
            is_past_shown: false,
        };
        reader.update_sources(&agent)?;
        until_closed(reader.run(receiver)).await
    })
}

enum Event {
    Lines(NodeId, Vec<LogLine>),
    /// The machine has sent all its past lines.
    CaughtUp(NodeId),
    Ended(NodeId, Result<(), ReadError>),
    Status(Box<Result<AgentStatus, CliError>>),
}

/// Why a machine's output was not read to its end.
enum ReadError {
    /// The order could not be signed, which ends the whole command.
    Signing(Problem),
    Call(CallError),
}

impl From<CallError> for ReadError {
    fn from(error: CallError) -> Self {
        Self::Call(error)
    }
}

/// A machine's next lines, or `None` at the end.
type Batch = Option<Vec<LogLine>>;

/// Collects, merges and prints the lines of all machines.
struct FleetReader<'a> {
    args: &'a LogsArgs,
    context: &'a Context,
    client: &'a Client,
    key: &'a AnySigner,
    /// The values of `--machine`, or `all`.
    machines: Vec<String>,
    began_unix_ms: u64,
    sources: BTreeMap<NodeId, Source>,
    events: mpsc::Sender<Event>,
    tasks: FuturesUnordered<LocalBoxFuture<'a, ()>>,
    merger: Merger,
    is_past_shown: bool,
}

impl FleetReader<'_> {
    async fn run(&mut self, mut events: mpsc::Receiver<Event>) -> Result<ExitCode, CliError> {
        let retries = self.args.follow && !self.is_single_machine();
        if retries {
            self.tasks.push(Box::pin(poll_status(self.client, self.events.clone())));
        }

        let mut ticks = interval(PRINT_INTERVAL);
        loop {
            tokio::select! {
                Some(()) = self.tasks.next() => {}
                Some(event) = events.recv() => self.handle(event)?,
                _ = ticks.tick() => {}
            }

            let has_ended = self.sources.values().all(|source| source.task.is_none());
            let lines = if !self.is_past_shown {
                let Some(past) = self.take_past() else { continue };
                self.is_past_shown = true;
                self.args.note_if_cut(past.len());
                past
            } else if has_ended {
                self.merger.take_all()
            } else {
                self.merger.take_due(Instant::now())
            };
            if self.print(&lines)? == Output::Closed {
                return Ok(ExitCode::SUCCESS);
            }

            let may_resume = retries && !self.sources.values().all(Source::has_refused);
            if has_ended && !may_resume {
                return self.exit_code();
            }
        }
    }

    fn handle(&mut self, event: Event) -> Result<(), CliError> {
        match event {
            Event::Lines(node, lines) => {
                if let Some(source) = self.sources.get_mut(&node) {
                    self.merger.add(node, source.accept(lines), Instant::now());
                }
            }
            Event::CaughtUp(node) => {
                if let Some(source) = self.sources.get_mut(&node) {
                    source.mark_caught_up();
                }
            }
            Event::Ended(node, result) => self.handle_end(node, result)?,
            Event::Status(status) => {
                let agent = (*status)?;
                // Finding no machine is no error here: the component may be between two machines for a moment.
                let _ = self.update_sources(&agent);
            }
        }
        Ok(())
    }

    fn handle_end(&mut self, node: NodeId, result: Result<(), ReadError>) -> Result<(), CliError> {
        if let Some(source) = self.sources.get_mut(&node) {
            source.task = None;
        }
        let Err(error) = result else { return Ok(()) };
        match error {
            ReadError::Signing(problem) => return Err(problem.into()),
            // It was only asked in case it once had a replica.
            ReadError::Call(error)
                if error.kind() == CallErrorKind::NotFound && means_all(&self.machines) => {}
            ReadError::Call(error) => self.record_failure(node, &error),
        }
        Ok(())
    }

    /// Starts to read the wanted machines that are not being read, and stops reading those that do not answer.
    fn update_sources(&mut self, agent: &AgentStatus) -> Result<(), CliError> {
        for machine in self.wanted_machines(agent)? {
            let node = machine.node;
            let source = self.sources.entry(node).or_insert_with(|| Source::new(machine, agent));
            if agent.health.is_unanswered(&node) {
                if let Some(task) = source.task.take() {
                    task.abort();
                }
                self.record_failure(node, &no_answer());
            } else if source.task.is_none() && !source.has_refused() {
                self.start_reading(node);
            }
        }
        Ok(())
    }

    /// Returns the machines to read. If they are too many, those with a health report are preferred.
    fn wanted_machines(&self, agent: &AgentStatus) -> Result<Vec<Machine>, CliError> {
        let audience = self.args.audience.select();
        let mut machines =
            find_machines(&self.machines, &audience, &self.args.component, agent, self.context)?;
        machines.sort_by_key(|machine| agent.health.report_of(&machine.node).is_none());

        if means_all(&self.machines) && !self.is_past_shown {
            for machine in self.earlier_holders(agent) {
                if !machines.contains(&machine) {
                    machines.push(machine);
                }
            }
        }
        machines.truncate(JURY_MAX);
        Ok(machines)
    }

    /// Returns the machines that answer and may have had a replica, whose output they still keep.
    fn earlier_holders(&self, agent: &AgentStatus) -> Vec<Machine> {
        let names = self.context.wording(&agent.node).names;
        let audience = self.args.audience.select();
        let groups = &agent.node.placement.groups;

        let mut holders = Vec::new();
        for member in &agent.node.members {
            let machine = &member.enrolment;
            let answers = agent.health.report_of(&machine.node).is_some();
            let is_eligible = groups
                .iter()
                .any(|group| group.component == self.args.component && group.audience.selects(machine));
            if answers && is_eligible && audience.selects(machine) {
                holders.push(Machine::of(machine.node, &names));
            }
        }
        holders
    }

    fn start_reading(&mut self, node: NodeId) {
        let Some(source) = self.sources.get_mut(&node) else { return };
        let mut request = self.args.request();
        if self.is_past_shown {
            // Ask only for what was missed, with a margin. `Source::accept` drops what is repeated.
            let resumes_after = source.last_unix_ms.unwrap_or(self.began_unix_ms);
            let missed_s = unix_ms().saturating_sub(resumes_after) / 1000 + 2;
            source.resumes_after = Some(resumes_after);
            request.lines = LINES_SINCE;
            request.since_s = missed_s.try_into().ok();
        }

        let reader = MachineReader {
            client: self.client,
            key: self.key,
            node,
            component: &self.args.component,
            request,
            events: self.events.clone(),
        };
        let (task, handle) = abortable(reader.run());
        source.task = Some(handle);
        self.tasks.push(Box::pin(async move {
            let _ = task.await;
        }));
    }

    fn record_failure(&mut self, node: NodeId, error: &CallError) {
        let is_single_machine = self.is_single_machine();
        let Some(source) = self.sources.get_mut(&node) else { return };
        let what = format!("cannot read the output on {}", source.machine);
        let error = call_error_with_name(&what, error, "it");
        if source.error.is_none() && !is_single_machine {
            print_labelled_note(&format!("{}: {}", error.what, error.why));
        }
        source.error = Some(error);
    }

    /// Returns whether just one machine was named, whose failure is then the command's.
    fn is_single_machine(&self) -> bool {
        self.machines.len() == 1 && !means_all(&self.machines)
    }

    /// Takes the lines to show first, or returns `None` while a machine is still sending past lines.
    fn take_past(&mut self) -> Option<Vec<(NodeId, LogLine)>> {
        let follows = self.args.follow;
        let limit = self.args.request().lines as usize;
        let new_from_ms = follows.then_some(self.began_unix_ms);
        let is_complete =
            self.sources.values().all(|source| source.task.is_none() || (follows && source.has_caught_up));

        if !is_complete {
            self.merger.trim_if_large(limit, new_from_ms);
            return None;
        }
        self.merger.trim(limit, new_from_ms);
        Some(self.merger.take_all())
    }

    fn print(&self, lines: &[(NodeId, LogLine)]) -> Result<Output, CliError> {
        let name_widths = self.sources.values().map(|source| source.machine.to_string().chars().count());
        let width = name_widths.max().unwrap_or(0);
        for (node, line) in lines {
            let column =
                self.sources.get(node).map(|source| MachineColumn { machine: &source.machine, width });
            if print_line(line, column, self.context.screen)? == Output::Closed {
                return Ok(Output::Closed);
            }
        }
        Ok(Output::Open)
    }

    /// Returns an error only if every machine has failed.
    fn exit_code(&self) -> Result<ExitCode, CliError> {
        let errors: Vec<&CliError> =
            self.sources.values().filter_map(|source| source.error.as_ref()).collect();
        match errors[..] {
            [] => Ok(ExitCode::SUCCESS),
            [first, ..] if errors.len() == self.sources.len() => Err(first.clone()),
            _ => Ok(ExitCode::from(Code::Bad as u8)),
        }
    }
}

async fn poll_status(client: &Client, events: mpsc::Sender<Event>) {
    loop {
        sleep(STATUS_INTERVAL).await;
        let status = client.fleet_status().await.map_err(CliError::from);
        let _ = events.send(Event::Status(Box::new(status))).await;
    }
}

/// How far one machine has been read. Times are on the clock of the machine that runs this command.
struct Source {
    machine: Machine,
    clock_ahead_ms: i64,
    /// The task that reads the machine, while one does.
    task: Option<AbortHandle>,
    has_caught_up: bool,
    /// The time of the newest line so far.
    last_unix_ms: Option<u64>,
    /// After a break, lines up to this time are repetitions.
    resumes_after: Option<u64>,
    error: Option<CliError>,
}

impl Source {
    /// Works out how far the machine's clock is off, and prints a note if it is.
    fn new(machine: Machine, agent: &AgentStatus) -> Self {
        let ahead_of_agent_ms =
            agent.health.report_of(&machine.node).map_or(0, |report| report.clock_ahead_ms);
        let clock_ahead_ms = ahead_of_agent_ms.saturating_add(agent_clock_ahead_ms(agent));
        if clock_ahead_ms != 0 {
            let offset = span(clock_ahead_ms.unsigned_abs());
            print_labelled_note(&format!("the clock of {machine} is {offset} off; its times are corrected"));
        }
        Self {
            machine,
            clock_ahead_ms,
            task: None,
            has_caught_up: false,
            last_unix_ms: None,
            resumes_after: None,
            error: None,
        }
    }

    fn has_refused(&self) -> bool {
        self.error.as_ref().is_some_and(|error| error.code == Code::Refused)
    }

    /// Corrects the times of the lines, and returns those that are no repetitions.
    fn accept(&mut self, lines: Vec<LogLine>) -> Vec<LogLine> {
        let mut accepted = Vec::new();
        for mut line in lines {
            if let Some(time) = &mut line.unix_ms {
                *time = time.saturating_add_signed(self.clock_ahead_ms.saturating_neg());
                if self.resumes_after.is_some_and(|seen_until| *time <= seen_until) {
                    continue;
                }
            }
            self.last_unix_ms = self.last_unix_ms.max(line.unix_ms);
            accepted.push(line);
        }
        accepted
    }

    fn mark_caught_up(&mut self) {
        self.has_caught_up = true;
        self.resumes_after = None;
        if self.error.take().is_some() {
            print_labelled_note(&format!("{} answers again", self.machine));
        }
    }
}

/// Returns how far the agent's clock is ahead of this machine's, or 0 if a slow answer may explain the difference.
fn agent_clock_ahead_ms(agent: &AgentStatus) -> i64 {
    match i64::try_from(i128::from(agent.now_unix_ms) - i128::from(unix_ms())) {
        Ok(ahead_ms) if ahead_ms.unsigned_abs() > 60_000 => ahead_ms,
        _ => 0,
    }
}

/// Requests the output of one machine, and passes it on as events.
struct MachineReader<'a> {
    client: &'a Client,
    key: &'a AnySigner,
    node: NodeId,
    component: &'a ComponentName,
    request: LogRequest,
    events: mpsc::Sender<Event>,
}

impl MachineReader<'_> {
    async fn run(self) {
        let result = self.read().await;
        let _ = self.events.send(Event::Ended(self.node, result)).await;
    }

    async fn read(&self) -> Result<(), ReadError> {
        let request = &self.request;
        let search = Order::SearchLogs { component: self.component.clone(), request: request.clone() };
        let mut answers = self.send(search).await?;
        let mut batch = next_batch(&mut answers, SEARCH_TIMEOUT).await;

        // An agent before 0.3.0 does not search, and does not say where the past ends.
        let mut local_grep = None;
        if batch.as_ref().is_err_and(is_unknown_permit) {
            let order = Order::Logs {
                component: self.component.clone(),
                lines: request.lines,
                follow: request.follow,
            };
            answers = self.send(order).await?;
            batch = Ok(Some(Vec::new()));
            local_grep = pattern(&request.grep).ok();
            note_old_agent(request);
        }

        let mut time_limit = SEARCH_TIMEOUT;
        while let Some(mut lines) = batch? {
            // An empty batch marks the end of the past.
            if lines.is_empty() {
                if request.follow {
                    time_limit = Duration::MAX;
                }
                let _ = self.events.send(Event::CaughtUp(self.node)).await;
            }
            if let Some(pattern) = &local_grep {
                lines.retain(|line| line.matches(pattern));
            }
            let _ = self.events.send(Event::Lines(self.node, lines)).await;
            batch = next_batch(&mut answers, time_limit).await;
        }
        Ok(())
    }

    /// Signs and sends an order.
    async fn send(&self, order: Order) -> Result<AnswerStream<Batch>, ReadError> {
        let node = self.node;
        let call = self.client.ask(node, &request::Challenge);
        let challenge = timeout(CHALLENGE_TIMEOUT, call).await.map_err(|_| no_answer())??;
        let permit =
            Signed::new(&Permit { node, challenge, order }, &[self.key]).map_err(ReadError::Signing)?;
        Ok(self.client.subscribe(node, &LogOrder::permitted(permit)).await?)
    }
}

async fn next_batch(answers: &mut AnswerStream<Batch>, time_limit: Duration) -> Result<Batch, CallError> {
    timeout(time_limit, answers.next()).await.map_err(|_| no_answer())?
}

fn is_unknown_permit(error: &CallError) -> bool {
    error.incompatibility() == Some(Incompatibility::Permit)
}

fn no_answer() -> CallError {
    io::Error::new(io::ErrorKind::TimedOut, "it does not answer").into()
}
