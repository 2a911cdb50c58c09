//! Reads a component's output on several machines at once, through one agent.
//!
//! Each machine is read by a [`MachineReader`], which sends [`Event`]s to the one [`FleetReader`]. That waits until every
//! machine has sent its past lines, passes those on in the order of their times, and then new lines as they come.
//!
//! A stream holds one of the few connections that an agent's socket takes. So more than [`STREAMS_MAX`] machines are
//! followed by asking them in turns.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::future::{LocalBoxFuture, abortable};
use futures::stream::FuturesUnordered;
use groundswell_api::Client;
use groundswell_api::calls::{CallError, CallErrorKind};
use groundswell_api::logs::LogLine;
use groundswell_api::messages::AgentStatus;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::scope::Subject;
use groundswell_release::keys::AnySigner;
use groundswell_release::observer::Meter;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_units::clock::unix_ms;
use groundswell_units::formatting::{count, span};
use tokio::sync::{Semaphore, mpsc};
use tokio::time::{interval, sleep};

use super::machine::{Event, MachineReader, ReadError, no_answer};
use super::merger::Merger;
use super::source::{Source, SourceId};
use super::{Flow, LINES_SINCE, LogSink, Logs, Origin, Reading, name_process, until_closed};
use crate::catalog::Agent;
use crate::catalog::model::resolve;
use crate::context::Context;
use crate::daemon::CALLS_AT_ONCE;
use crate::members::{self, Machine};
use crate::orders::{call_error_with_name, find_machines, means_all, reader_key};

pub(super) const PRINT_INTERVAL: Duration = Duration::from_millis(100);
/// How often `--follow` looks for machines that are back, or have got the component.
const STATUS_INTERVAL: Duration = Duration::from_secs(5);
const STREAMS_MAX: usize = 32;
const TURN_PAUSE_MIN: Duration = Duration::from_secs(2);
/// The pause grows with the machines, so that the agent asks at most 50 a second.
const TURN_PAUSE_PER_MACHINE: Duration = Duration::from_millis(20);
/// More machines than this with the same kind of news share one note.
const NOTES_MAX: usize = 8;

pub(super) fn read(logs: &Logs, sink: &impl LogSink, context: &Context) -> Result<Reading, Problem> {
    let daemon = context.daemon()?;
    let agent = daemon.fleet_status(&*context.observer)?;
    let components = resolve(&logs.component, &logs.audience, Agent { daemon: &daemon, node: &agent.node })?;
    let key = reader_key(Subject::new(&logs.audience.rings, components.first()), &daemon, context)?;
    let machines = if logs.machines.is_empty() { vec!["all".to_owned()] } else { logs.machines.clone() };
    let turns = Semaphore::new(CALLS_AT_ONCE);

    daemon.request(async |client| {
        let (sender, receiver) = mpsc::channel(2 * STREAMS_MAX);
        let mut reader = FleetReader {
            logs,
            sink,
            components: &components,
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
            turns: &turns,
            progress: Some(context.observer.meter()),
            unreported: Vec::new(),
        };
        reader.update_sources(&agent)?;
        until_closed(sink, reader.run(receiver)).await
    })
}

/// Collects and merges the lines of all machines.
struct FleetReader<'a, S> {
    logs: &'a Logs,
    sink: &'a S,
    components: &'a [ComponentName],
    context: &'a Context,
    client: &'a Client,
    key: &'a AnySigner,
    /// The values of `--machine`, or `all`.
    machines: Vec<String>,
    began_unix_ms: u64,
    sources: BTreeMap<SourceId, Source>,
    events: mpsc::Sender<Event>,
    tasks: FuturesUnordered<LocalBoxFuture<'a, ()>>,
    merger: Merger,
    is_past_shown: bool,
    turns: &'a Semaphore,
    /// Counts the machines until the past lines are shown.
    progress: Option<Box<dyn Meter>>,
    /// The machines whose failure has had no note yet.
    unreported: Vec<SourceId>,
}

impl<S: LogSink> FleetReader<'_, S> {
    async fn run(&mut self, mut events: mpsc::Receiver<Event>) -> Result<Reading, Problem> {
        let retries = self.logs.follow && !self.is_single_machine();
        if retries {
            let pause = turn_pause(self.sources.len()).unwrap_or_default().max(STATUS_INTERVAL);
            self.tasks.push(Box::pin(poll_status(self.client, pause, self.events.clone())));
        }
        if self.logs.follow
            && let Some(pause) = turn_pause(self.sources.len())
        {
            self.sink.note(&format!(
                "{} machines are asked in turns, each about every {}; up to {STREAMS_MAX} are followed without a delay",
                self.sources.len(),
                span(pause.as_secs() * 1000)
            ));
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
                self.progress = None;
                self.logs.note_if_cut(past.len(), self.sink);
                past
            } else if has_ended {
                self.merger.take_all()
            } else {
                self.merger.take_due(Instant::now())
            };
            self.note_failures();
            if self.pass_on(&lines).await? == Flow::Closed {
                return Ok(Reading::Complete);
            }

            let may_resume = retries && !self.sources.values().all(Source::has_refused);
            if has_ended && !may_resume {
                return self.result();
            }
        }
    }

    fn handle(&mut self, event: Event) -> Result<(), Problem> {
        match event {
            Event::Lines(id, mut lines) => {
                if self.components.len() > 1 {
                    for line in &mut lines {
                        name_process(line, &self.components[id.process]);
                    }
                }
                if let Some(source) = self.sources.get_mut(&id) {
                    self.merger.add(id, source.accept(lines), Instant::now());
                }
            }
            Event::CaughtUp(id) => {
                if let Some(source) = self.sources.get_mut(&id) {
                    if source.error.is_some() {
                        self.sink.note(&format!("{} answers again", source.machine));
                    }
                    source.mark_caught_up();
                }
            }
            Event::Resumed(id) => {
                if let Some(source) = self.sources.get_mut(&id) {
                    source.resume(self.began_unix_ms);
                }
            }
            Event::Ended(id, result) => self.handle_end(id, result)?,
            Event::Status(status) => {
                let agent = (*status)?;
                // Finding no machine is no error here: the component may be between two machines for a moment.
                let _ = self.update_sources(&agent);
            }
        }
        Ok(())
    }

    fn handle_end(&mut self, id: SourceId, result: Result<(), ReadError>) -> Result<(), Problem> {
        if let Some(source) = self.sources.get_mut(&id) {
            source.task = None;
        }
        let Err(error) = result else { return Ok(()) };
        match error {
            ReadError::Signing(problem) => return Err(problem),
            // It was only asked in case it once had a replica, or has this process.
            ReadError::Call(error)
                if error.kind() == CallErrorKind::NotFound
                    && (means_all(&self.machines) || self.components.len() > 1) => {}
            ReadError::Call(error) => self.record_failure(id, &error),
        }
        Ok(())
    }

    /// Starts to read the wanted machines that are not being read, and stops reading those that do not answer.
    fn update_sources(&mut self, agent: &AgentStatus) -> Result<(), Problem> {
        let mut wanted = Vec::new();
        let mut errors = Vec::new();
        for (process, component) in self.components.iter().enumerate() {
            match self.wanted_machines(component, agent) {
                Ok(machines) => wanted.extend(
                    machines.into_iter().map(|machine| (SourceId { node: machine.node, process }, machine)),
                ),
                Err(error) => errors.push(error),
            }
        }
        // A process that runs nowhere must not hide the output of the others.
        if errors.len() == self.components.len() {
            return Err(errors.remove(0));
        }

        self.add_sources(&wanted, agent);
        for (id, _) in wanted {
            let Some(source) = self.sources.get_mut(&id) else { continue };
            // A machine that was named is asked once in any case, since its agent may only be restarting.
            let is_new = source.task.is_none() && source.error.is_none();
            let is_awaited = is_new && !means_all(&self.machines);
            if agent.health.is_unanswered(&id.node) && !is_awaited {
                if let Some(task) = source.task.take() {
                    task.abort();
                }
                self.record_failure(id, &no_answer());
            } else if source.task.is_none() && !source.has_refused() {
                self.start_reading(id);
            }
        }
        Ok(())
    }

    fn add_sources(&mut self, wanted: &[(SourceId, Machine)], agent: &AgentStatus) {
        let mut wrong_clocks = Vec::new();
        let mut offsets = Vec::new();
        for (id, machine) in wanted {
            let Entry::Vacant(entry) = self.sources.entry(*id) else { continue };
            let source = entry.insert(Source::new(machine.clone(), agent));
            if source.clock_ahead_ms != 0 && !wrong_clocks.contains(machine) {
                wrong_clocks.push(machine.clone());
                offsets.push(span(source.clock_ahead_ms.unsigned_abs()));
            }
        }

        if wrong_clocks.len() > NOTES_MAX {
            let names = members::list(&wrong_clocks);
            self.sink.note(&format!("the clocks of {names} are off; their times are corrected"));
            return;
        }
        for (machine, offset) in wrong_clocks.iter().zip(offsets) {
            self.sink.note(&format!("the clock of {machine} is {offset} off; its times are corrected"));
        }
    }

    /// Returns the machines to read. Those with a health report come first, since they are likely to answer.
    fn wanted_machines(
        &self,
        component: &ComponentName,
        agent: &AgentStatus,
    ) -> Result<Vec<Machine>, Problem> {
        let names = self.context.wording(&agent.node).names;
        let asks_for_past = means_all(&self.machines) && !self.is_past_shown;
        let earlier = if asks_for_past { self.earlier_holders(component, agent) } else { Vec::new() };
        let mut machines = match find_machines(&self.machines, &self.logs.audience, component, agent, &names)
        {
            Err(error) if error.kind == ProblemKind::NotFound && !earlier.is_empty() => Vec::new(),
            found => found?,
        };
        machines.sort_by_key(|machine| agent.health.report_of(&machine.node).is_none());

        for machine in earlier {
            if !machines.contains(&machine) {
                machines.push(machine);
            }
        }
        Ok(machines)
    }

    /// Returns the machines that answer and may have had a replica or a failed first release, whose output they still keep.
    fn earlier_holders(&self, component: &ComponentName, agent: &AgentStatus) -> Vec<Machine> {
        let names = self.context.wording(&agent.node).names;
        let audience = &self.logs.audience;
        let groups = agent.node.placement.groups.iter().filter(|group| group.component == *component);
        let mut audiences: Vec<_> = groups.map(|group| &group.audience).collect();
        for rollout in &agent.node.rollouts {
            if rollout.component == *component && rollout.ending != Some(Ending::Done) {
                audiences.push(&rollout.select);
            }
        }

        let mut holders = Vec::new();
        for member in &agent.node.members {
            let machine = &member.enrolment;
            let answers = agent.health.report_of(&machine.node).is_some();
            let is_eligible = audiences.iter().any(|select| select.selects(machine));
            if answers && is_eligible && audience.selects(machine) {
                holders.push(Machine::of(machine.node, &names));
            }
        }
        holders
    }

    fn start_reading(&mut self, id: SourceId) {
        let pause = turn_pause(self.sources.len());
        let Some(source) = self.sources.get_mut(&id) else { return };
        let mut request = self.logs.request();
        if self.is_past_shown {
            // Ask only for what was missed, with a margin. `Source::accept` drops what is repeated.
            let resumes_after = source.resume(self.began_unix_ms);
            let missed_s = unix_ms().saturating_sub(resumes_after) / 1000 + 2;
            request.lines = LINES_SINCE;
            request.since_s = missed_s.try_into().ok();
        }

        let reader = MachineReader {
            client: self.client,
            key: self.key,
            id,
            component: &self.components[id.process],
            request,
            events: self.events.clone(),
            turns: self.turns,
            pause,
        };
        let (task, handle) = abortable(reader.run());
        source.task = Some(handle);
        self.tasks.push(Box::pin(async move {
            let _ = task.await;
        }));
    }

    fn record_failure(&mut self, id: SourceId, error: &CallError) {
        let is_single_machine = self.is_single_machine();
        let Some(source) = self.sources.get_mut(&id) else { return };
        let what = format!("cannot read the output on {}", source.machine);
        let error = call_error_with_name(&what, error, "it");
        if source.error.is_none() && !is_single_machine {
            self.unreported.push(id);
        }
        source.error = Some(error);
    }

    fn note_failures(&mut self) {
        let mut by_reason = BTreeMap::<&str, Vec<&Machine>>::new();
        for id in std::mem::take(&mut self.unreported) {
            if let Some(Source { machine, error: Some(error), .. }) = self.sources.get(&id) {
                by_reason.entry(&error.why).or_default().push(machine);
            }
        }
        for (why, machines) in by_reason {
            for note in describe_failures(&machines, why) {
                self.sink.note(&note);
            }
        }
    }

    /// Returns whether just one process on one machine was named, whose failure is then the command's.
    fn is_single_machine(&self) -> bool {
        self.components.len() == 1 && self.machines.len() == 1 && !means_all(&self.machines)
    }

    /// Takes the lines to show first, or returns `None` while a machine is still sending past lines.
    fn take_past(&mut self) -> Option<Vec<(SourceId, LogLine)>> {
        let follows = self.logs.follow;
        let limit = self.logs.request().lines as usize;
        let new_from_ms = follows.then_some(self.began_unix_ms);
        let is_read = |source: &&Source| source.task.is_none() || source.has_caught_up;
        let read = self.sources.values().filter(is_read).count();

        if read < self.sources.len() {
            if let Some(progress) = &self.progress {
                progress.step("machines read", read as u64, self.sources.len() as u64);
            }
            self.merger.trim_if_large(limit, new_from_ms);
            return None;
        }
        self.merger.trim(limit, new_from_ms);
        Some(self.merger.take_all())
    }

    async fn pass_on(&self, lines: &[(SourceId, LogLine)]) -> Result<Flow, Problem> {
        if lines.is_empty() {
            return Ok(Flow::Open);
        }
        let name_widths = self.sources.values().map(|source| source.machine.to_string().chars().count());
        let width = name_widths.max().unwrap_or(0);
        for (id, line) in lines {
            let origin = self.sources.get(id).map(|source| Origin { machine: &source.machine, width });
            if self.sink.line(line, origin).await? == Flow::Closed {
                return Ok(Flow::Closed);
            }
        }
        Ok(Flow::Open)
    }

    /// Returns an error only if every machine has failed.
    fn result(&self) -> Result<Reading, Problem> {
        let errors: Vec<&Problem> =
            self.sources.values().filter_map(|source| source.error.as_ref()).collect();
        match errors[..] {
            [] => Ok(Reading::Complete),
            [first, ..] if errors.len() == self.sources.len() => Err(first.clone()),
            _ => Ok(Reading::Partial),
        }
    }
}

async fn poll_status(client: &Client, pause: Duration, events: mpsc::Sender<Event>) {
    loop {
        sleep(pause).await;
        let status = client.fleet_status().await.map_err(Problem::from);
        let _ = events.send(Event::Status(Box::new(status))).await;
    }
}

/// Returns the pause between two turns of a machine, or `None` if each of so many can have a stream.
fn turn_pause(machines: usize) -> Option<Duration> {
    if machines <= STREAMS_MAX {
        return None;
    }
    let machines = u32::try_from(machines).unwrap_or(u32::MAX);
    Some(TURN_PAUSE_MIN.max(TURN_PAUSE_PER_MACHINE * machines))
}

/// Returns the notes on machines that have failed for the same reason. They name every one.
fn describe_failures(machines: &[&Machine], why: &str) -> Vec<String> {
    let mut names: Vec<String> = machines.iter().map(ToString::to_string).collect();
    names.sort();
    names.dedup();
    if names.len() <= NOTES_MAX {
        return names.iter().map(|name| format!("cannot read the output on {name}: {why}")).collect();
    }
    let machines = count(names.len() as u64, "machine");
    vec![format!("cannot read the output on {machines} ({why}): {}", names.join(", "))]
}

#[cfg(test)]
mod tests {
    use groundswell_release::sample::node;

    use super::*;

    #[test]
    fn turns_slow_down_as_the_machines_grow() {
        let pauses = [32, 33, 1_000].map(|machines| turn_pause(machines).map(|pause| pause.as_secs()));
        assert_eq!(pauses, [None, Some(2), Some(20)]);
    }

    #[test]
    fn many_failures_share_a_note_that_names_them_all() {
        let machines = Vec::from_iter((0..100).map(|number| Machine { node: node(number), name: None }));
        let machines = Vec::from_iter(&machines);
        assert_eq!(describe_failures(&machines[..2], "off").len(), 2);
        let notes = describe_failures(&machines, "off");
        assert_eq!(notes.len(), 1);
        assert!(machines.iter().all(|machine| notes[0].contains(&machine.to_string())));
    }
}
