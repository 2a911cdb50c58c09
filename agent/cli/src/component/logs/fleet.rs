//! Reads a component's output on several machines at once, through one agent.

use std::collections::BTreeMap;
use std::io;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use futures::StreamExt as _;
use futures::future::{AbortHandle, LocalBoxFuture, abortable};
use futures::stream::FuturesUnordered;
use groundswell_api::Client;
use groundswell_api::calls::permit::{Order, Permit};
use groundswell_api::calls::{Answers, Call, Caller, message};
use groundswell_api::logs::{LogLine, LogRequest};
use groundswell_api::messages::AgentStatus;
use groundswell_protocol::bounds::JURY_MAX;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;
use groundswell_release::signed::Signed;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::prompt::print_note;
use groundswell_units::clock::unix_ms;
use groundswell_units::formatting::span;
use tokio::sync::mpsc;
use tokio::time::{interval, sleep, timeout};

use super::merging::{self, Merger};
use super::{LogsArgs, print_line, until_closed};
use crate::context::Context;
use crate::members::Named;
use crate::orders::{find_machines, means_all, reader_key};

const ANSWER_WITHIN: Duration = Duration::from_secs(8);
/// A machine may search for 20 s.
const PAST_WITHIN: Duration = Duration::from_secs(40);
const PRINT_EVERY: Duration = Duration::from_millis(100);
/// While following: for machines that are back, or have got the component.
const LOOK_AGAIN_AFTER: Duration = Duration::from_secs(5);

enum News {
    Lines(NodeId, Vec<LogLine>),
    /// It has sent all past lines.
    CaughtUp(NodeId),
    Ended(NodeId, io::Result<()>),
    Status(Box<Result<AgentStatus, CliError>>),
}

struct Source {
    machine: Named,
    clock_ahead_ms: i64,
    /// Set while it is read.
    reading: Option<AbortHandle>,
    has_caught_up: bool,
    /// On this machine's clock. What it repeats after a break is dropped.
    last_unix_ms: Option<u64>,
    resumes_after: Option<u64>,
    error: Option<CliError>,
}

struct Reading<'a> {
    args: &'a LogsArgs,
    context: &'a Context,
    client: &'a Client,
    key: &'a AnySigner,
    machines: Vec<String>,
    began_unix_ms: u64,
    sources: BTreeMap<NodeId, Source>,
    news: mpsc::Sender<News>,
    tasks: FuturesUnordered<LocalBoxFuture<'a, ()>>,
    merger: Merger,
    is_past_shown: bool,
}

pub(super) fn run(args: &LogsArgs, context: &Context) -> Result<ExitCode, CliError> {
    let daemon = context.daemon()?;
    let agent = daemon.fleet_status(context.screen)?;
    let key = reader_key(&daemon, context)?;
    let machines = if args.machine.is_empty() { vec!["all".to_owned()] } else { args.machine.clone() };
    if means_all(&machines)
        && agent.node.members.iter().filter(|one| !one.enrolment.is_device()).nth(JURY_MAX).is_some()
    {
        print_note(
            "note: in a fleet this large, `all` is at most 64 machines: those in trouble, and some others",
        );
    }
    daemon.request(async |client| {
        let (news, heard) = mpsc::channel(JURY_MAX);
        let (sources, tasks, merger) = Default::default();
        let began_unix_ms = unix_ms();
        let mut reading = Reading {
            args,
            context,
            client,
            key: &key,
            machines,
            began_unix_ms,
            sources,
            news,
            tasks,
            merger,
            is_past_shown: false,
        };
        reading.begin(&agent)?;
        until_closed(reading.show(heard)).await
    })
}

impl Reading<'_> {
    /// Reads the machines that are meant and are not being read.
    fn begin(&mut self, agent: &AgentStatus) -> Result<(), CliError> {
        let wanted = (&self.machines[..], &self.args.audience.select());
        let mut found = find_machines(wanted, &self.args.component, agent, self.context)?;
        found.sort_by_key(|one| agent.health.report_of(&one.node).is_none());
        if means_all(&self.machines) && !self.is_past_shown {
            let earlier = self.earlier_holders(agent).filter(|one| !found.contains(one)).collect::<Vec<_>>();
            found.extend(earlier);
        }
        for machine in found.into_iter().take(JURY_MAX) {
            let node = machine.node;
            let is_new = !self.sources.contains_key(&node);
            let ahead_ms = agent.health.report_of(&node).map_or(0, |report| report.clock_ahead_ms);
            let clock_ahead_ms = ahead_ms.saturating_add(own_lag_ms(agent));
            if is_new && clock_ahead_ms != 0 {
                print_note(&format!(
                    "note: the clock of {machine} is {} off; its times are corrected",
                    span(clock_ahead_ms.unsigned_abs())
                ));
            }
            let source = self.sources.entry(node).or_insert(Source {
                machine,
                clock_ahead_ms,
                reading: None,
                has_caught_up: false,
                last_unix_ms: None,
                resumes_after: None,
                error: None,
            });
            if agent.health.is_unanswered(&node) {
                source.reading.take().iter().for_each(AbortHandle::abort);
                self.fail(node, &io::Error::new(io::ErrorKind::NotConnected, "it does not answer"));
            } else if source.reading.is_none()
                && source.error.as_ref().is_none_or(|error| error.code != Code::Refused)
            {
                let mut request = self.args.request();
                if self.is_past_shown {
                    source.resumes_after = source.last_unix_ms.or(Some(self.began_unix_ms));
                    let missed_s = unix_ms().saturating_sub(source.resumes_after.unwrap_or(0)) / 1000 + 2;
                    request.lines = super::LINES_SINCE;
                    request.since_s = missed_s.try_into().ok();
                }
                let client = self.client;
                let key = self.key;
                let component = &self.args.component;
                let news = self.news.clone();
                let (task, handle) = abortable(async move {
                    let ended = read(client, key, node, (component, &request), &news).await;
                    drop(news.send(News::Ended(node, ended)).await);
                });
                source.reading = Some(handle);
                self.tasks.push(Box::pin(async move { _ = task.await }));
            }
        }
        Ok(())
    }

    /// The machines that answer and may have had a replica, whose output they still keep.
    fn earlier_holders(&self, agent: &AgentStatus) -> impl Iterator<Item = Named> {
        let names = self.context.wording(&agent.node).names;
        let audience = self.args.audience.select();
        let groups = agent.node.placement.groups.iter().filter(|one| one.component == self.args.component);
        let members = agent.node.members.iter().map(|member| &member.enrolment).filter(move |one| {
            audience.selects(one)
                && agent.health.report_of(&one.node).is_some()
                && groups.clone().any(|group| group.audience.selects(one))
        });
        members.map(move |one| Named::of(one.node, &names))
    }

    fn fail(&mut self, node: NodeId, error: &io::Error) {
        let is_alone = self.is_alone();
        let Some(source) = self.sources.get_mut(&node) else { return };
        let mut error = CliError::of_call(format!("cannot read the output on {}", source.machine), error);
        error.why = error.why.replace(&format!("node {}", node.short()), "it");
        if source.error.is_none() && !is_alone {
            print_note(&format!("note: {}: {}", error.what, error.why));
        }
        source.error = Some(error);
    }

    /// One machine was named, whose failure is the command's.
    fn is_alone(&self) -> bool {
        self.machines.len() == 1 && !means_all(&self.machines)
    }

    fn hear(&mut self, news: News) -> Result<(), CliError> {
        match news {
            News::Lines(node, mut lines) => {
                let Some(source) = self.sources.get_mut(&node) else { return Ok(()) };
                for time in lines.iter_mut().filter_map(|line| line.unix_ms.as_mut()) {
                    *time = time.saturating_add_signed(source.clock_ahead_ms.saturating_neg());
                }
                lines.retain(|line| {
                    source.resumes_after.is_none()
                        || line.unix_ms.is_none()
                        || line.unix_ms > source.resumes_after
                });
                source.last_unix_ms =
                    lines.iter().map(|line| line.unix_ms).fold(source.last_unix_ms, Option::max);
                self.merger.add(node, lines, Instant::now());
            }
            News::CaughtUp(node) => {
                if let Some(source) = self.sources.get_mut(&node) {
                    source.has_caught_up = true;
                    source.resumes_after = None;
                    if source.error.take().is_some() {
                        print_note(&format!("note: {} answers again", source.machine));
                    }
                }
            }
            News::Ended(node, ended) => {
                self.sources.entry(node).and_modify(|source| source.reading = None);
                match ended.map_err(io::Error::downcast::<Problem>) {
                    Err(Ok(unsigned)) => return Err(unsigned.into()),
                    // It was only asked in case it once had a replica.
                    Err(Err(error))
                        if error.kind() == io::ErrorKind::NotFound && means_all(&self.machines) => {}
                    Err(Err(error)) => self.fail(node, &error),
                    Ok(()) => {}
                }
            }
            // The component may be between two machines for a moment.
            News::Status(agent) => drop(self.begin(&(*agent)?)),
        }
        Ok(())
    }

    async fn show(&mut self, mut heard: mpsc::Receiver<News>) -> Result<ExitCode, CliError> {
        let follows = self.args.follow;
        let most = self.args.request().lines as usize;
        if follows && !self.is_alone() {
            self.tasks.push(Box::pin(keep_looking(self.client, self.news.clone())));
        }
        let mut ticks = interval(PRINT_EVERY);
        loop {
            tokio::select! {
                Some(()) = self.tasks.next() => {}
                Some(news) = heard.recv() => self.hear(news)?,
                _ = ticks.tick() => {}
            }
            let sources = || self.sources.values();
            let has_ended = sources().all(|one| one.reading.is_none());
            if !self.is_past_shown {
                let is_complete = sources().all(|one| one.reading.is_none() || follows && one.has_caught_up);
                self.merger.limit(most, follows.then_some(self.began_unix_ms), is_complete);
                if !is_complete {
                    continue;
                }
            }
            let lines = self.merger.take((self.is_past_shown && !has_ended).then(Instant::now));
            if !std::mem::replace(&mut self.is_past_shown, true) {
                self.args.note_if_cut(lines.len());
            }
            let width = sources().map(|one| one.machine.to_string().chars().count()).max().unwrap_or(0);
            for (node, line) in &lines {
                if !print_line(
                    line,
                    self.sources.get(node).map(|one| (&one.machine, width)),
                    self.context.screen,
                )? {
                    return Ok(ExitCode::SUCCESS);
                }
            }
            let is_refused =
                sources().all(|one| one.error.as_ref().is_some_and(|error| error.code == Code::Refused));
            if has_ended && (!follows || self.is_alone() || is_refused) {
                let errors: Vec<&CliError> = sources().filter_map(|one| one.error.as_ref()).collect();
                return match errors[..] {
                    [] => Ok(ExitCode::SUCCESS),
                    [first, ..] if errors.len() == self.sources.len() => Err(first.clone()),
                    _ => Ok(ExitCode::from(Code::Bad as u8)),
                };
            }
        }
    }
}

/// How far the agent's clock is ahead of this machine's, if by more than a slow answer explains.
fn own_lag_ms(agent: &AgentStatus) -> i64 {
    let ahead = i64::try_from(i128::from(agent.now_unix_ms) - i128::from(unix_ms()));
    ahead.ok().filter(|ms| ms.unsigned_abs() > 60_000).unwrap_or(0)
}

async fn keep_looking(client: &Client, news: mpsc::Sender<News>) {
    loop {
        sleep(LOOK_AGAIN_AFTER).await;
        let status = client.fleet_status().await.map_err(CliError::from);
        drop(news.send(News::Status(Box::new(status))).await);
    }
}

async fn open(client: &Client, key: &AnySigner, node: NodeId, order: Order) -> io::Result<Answers> {
    let challenge =
        timeout(ANSWER_WITHIN, client.call(node, Call::Challenge)).await.map_err(|_| no_answer())??;
    let permit = Signed::new(&Permit { node, challenge, order }, &[key]);
    let permit = permit.map_err(io::Error::other)?;
    Caller::send(client, node, message::encode(&Call::Permitted { permit }, &[])?).await
}

fn no_answer() -> io::Error {
    io::Error::new(io::ErrorKind::TimedOut, "it does not answer")
}

async fn read(
    client: &Client,
    key: &AnySigner,
    node: NodeId,
    (component, request): (&ComponentName, &LogRequest),
    news: &mpsc::Sender<News>,
) -> io::Result<()> {
    let next = async |answers: &mut Answers, limit| {
        let batch = timeout(limit, message::read_answer::<Option<Vec<LogLine>>>(answers)).await;
        io::Result::Ok(batch.map_err(|_| no_answer())??.0)
    };
    let search = Order::SearchLogs { component: component.clone(), request: request.clone() };
    let mut answers = open(client, key, node, search).await?;
    let mut batch = next(&mut answers, PAST_WITHIN).await;
    let mut limit = PAST_WITHIN;
    // An agent before 0.3.0 cannot read that permit, and does not say where the past ends.
    let is_old = batch.as_ref().is_err_and(|error| error.to_string().contains("permit is not valid"));
    if is_old {
        let order =
            Order::Logs { component: component.clone(), lines: request.lines, follow: request.follow };
        answers = open(client, key, node, order).await?;
        batch = Ok(Some(Vec::new()));
        super::note_old_agent(request);
    }
    let is_wanted = merging::filter(request, is_old);
    while let Some(mut lines) = batch? {
        if lines.is_empty() {
            limit = if request.follow { Duration::MAX } else { limit };
            drop(news.send(News::CaughtUp(node)).await);
        }
        lines.retain(&is_wanted);
        drop(news.send(News::Lines(node, lines)).await);
        batch = next(&mut answers, limit).await;
    }
    Ok(())
}
