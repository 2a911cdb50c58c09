//! Follows a rollout, or the parts of a bundle, and says how it went.

mod progress;

use std::fmt::Write;
use std::process::ExitCode;
use std::time::{Duration, Instant};

use groundswell_api::calls::permit::Order;
use groundswell_api::output::OUTPUT_ELSEWHERE;
use groundswell_api::rollouts::RolloutRecord;
use groundswell_explain::describe::describe_hold;
use groundswell_explain::devices;
use groundswell_explain::gates::Gates;
use groundswell_explain::rules::{lacks_everywhere, unwatched_in};
use groundswell_protocol::bounds::ATTEMPTS_MAX;
use groundswell_protocol::facts::{Failure, RolloutId, SkipReason, VoteState};
use groundswell_protocol::measure::Missing;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RolloutStatus, Status, VoteStatus};
use groundswell_protocol::placement::REPLICA_HAS_MOVED;
use groundswell_protocol::rollout::gate::Hold;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::plan_file::Fleet;
use groundswell_release::plan_file::estimate::{Estimate, estimate};
use groundswell_release::rollback::PastRelease;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::screen::{CommandOutput, literal};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::{count, span};
use serde::Serialize;

use self::progress::{Progress, passed};
use crate::context::Context;
use crate::daemon::Daemon;
use crate::members::Named;
use crate::orders;

const LOOK_EVERY: Duration = Duration::from_millis(300);
/// How long the agent may be away, or not know the rollout, as after a restart.
const ABSENCE_MAX: Duration = Duration::from_secs(60);
/// A hold must last this long to count, since an approval or a vote may be on its way.
const HOLD_MIN: Duration = Duration::from_secs(3);
/// The fleet stops a release once the version before has proved healthy where it failed.
const STOP_WITHIN: Duration = Duration::from_secs(45);
pub(crate) const MACHINES_SHOWN: usize = 5;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Until {
    /// Or until it waits for people or for its time.
    Wait,
    End,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Outcome {
    Done,
    Stopped,
    Superseded,
    /// No machine has passed, and none is about to. The fleet does not stop a release that has no version to compare with,
    /// so it may still go live.
    Failed,
    Waiting,
}

/// A machine that does not run the release.
#[derive(Serialize)]
pub(crate) struct Exception {
    pub(crate) machine: Named,
    pub(crate) has_failed: bool,
    pub(crate) why: String,
}

#[derive(Serialize)]
pub(crate) struct Followed {
    pub(crate) outcome: Outcome,
    pub(crate) why: Option<String>,
    rollout: RolloutId,
    component: ComponentName,
    version: String,
    machines: u32,
    passed: u32,
    seconds: u64,
    pub(crate) exceptions: Vec<Exception>,
    /// What the first machine that failed had printed.
    last_lines: Vec<String>,
    /// Why there are none.
    #[serde(skip)]
    unread: Option<String>,
    unwatched: Option<String>,
    #[serde(skip)]
    has_probes: bool,
    /// It will not go live, or no further.
    is_final: bool,
    /// The version before has failed too, and the release is tried again when that one is well.
    #[serde(skip)]
    is_in_doubt: bool,
}

pub(crate) fn estimate_for(manifest: &Manifest, fleet: &FleetBundle) -> Option<Estimate> {
    let machines = Fleet::with_replicas(
        fleet.census()?,
        (&manifest.select, manifest.placement.as_deref()),
        &manifest.left_out,
        None,
    );
    estimate(&manifest.plan, &machines, unix_seconds())
}

fn estimate_of(daemon: &Daemon, rollout: RolloutId) -> Option<Estimate> {
    let fleet = daemon.bundle().ok()?;
    let facts = daemon.request(async |client| client.release(rollout).await).ok()?;
    estimate_for(&facts.into_iter().find_map(|fact| PastRelease::of(fact, &fleet))?.manifest, &fleet)
}

/// `rollouts` go live in this order.
pub(crate) fn follow(
    mut daemon: Daemon,
    rollouts: &[RolloutId],
    until: Until,
    context: &Context,
) -> Result<Followed, CliError> {
    let mut progress =
        Progress::new(rollouts.last().and_then(|last| estimate_of(&daemon, *last)), context.screen);
    let mut names = None;
    let mut seen_at = Instant::now();
    let mut held_since = None;
    loop {
        let status = daemon.status().map(|status| status.node);
        let find = |id: &RolloutId| status.as_ref().ok()?.rollouts.iter().find(|one| one.rollout == *id);
        match (&status, rollouts.iter().map(find).collect::<Option<Vec<_>>>()) {
            (Ok(status), Some(parts)) => {
                seen_at = Instant::now();
                progress.show(&parts, status, names.get_or_insert_with(|| context.wording(status).names));
                let found = judge(&parts, status)
                    .filter(|(outcome, _)| *outcome != Outcome::Waiting || until == Until::Wait);
                held_since = found.map(|_| held_since.unwrap_or(seen_at));
                let may_stop = |(outcome, part): (Outcome, &RolloutStatus)| {
                    outcome == Outcome::Failed && has_version_before(part, status)
                };
                let least = if found.is_some_and(may_stop) { STOP_WITHIN } else { HOLD_MIN };
                let has_lasted = held_since.is_some_and(|since| since.elapsed() >= least);
                if let Some((outcome, part)) = found.filter(|(_, part)| has_lasted || has_ended(part)) {
                    let mut followed = Followed::of(outcome, part, status, progress.seconds(), context);
                    drop(progress);
                    followed.read_last_lines(&daemon, context);
                    return Ok(followed);
                }
            }
            (Ok(_), None) => {
                let records = daemon.request(async |client| client.rollouts().await).unwrap_or_default();
                if let Some(record) =
                    records.iter().find(|one| rollouts.contains(&one.rollout) && one.ending.is_some())
                {
                    return Ok(Followed::of_record(record));
                }
            }
            (Err(_), _) => {
                daemon =
                    context.reconnector()().and_then(|client| Daemon::new(client).ok()).unwrap_or(daemon);
            }
        }
        if seen_at.elapsed() >= ABSENCE_MAX {
            let why =
                status.err().map_or_else(|| "the agent no longer knows it".to_owned(), |error| error.why);
            let todo =
                "it goes on without this command: follow it with `swell rollout wait`, at any member's agent";
            return Err(CliError::new(Code::Unreachable, "the rollout's end is not known", why, todo));
        }
        std::thread::sleep(LOOK_EVERY);
    }
}

fn has_ended(part: &RolloutStatus) -> bool {
    part.ending.is_some() || part.stopped_why.is_some()
}

fn has_failed(vote: &VoteStatus) -> bool {
    matches!(vote.state, Some(VoteState::Failed(_)))
}

/// The cause stays unknown for as long as the old version does not start either.
fn awaits_retry(vote: &VoteStatus) -> bool {
    matches!(vote.state, Some(VoteState::Failed(Failure::Doubt | Failure::Unknown)))
        && vote.attempt < ATTEMPTS_MAX
}

fn has_version_before(part: &RolloutStatus, status: &Status) -> bool {
    !audiences::done(status, &part.component, &part.select).is_empty()
}

/// Whether a machine has failed with it, and none has passed. Others may still be trying it.
pub(crate) fn has_only_failed(part: &RolloutStatus) -> bool {
    is_failing(part) || part.ending.is_none() && passed(part) == 0 && part.votes.iter().any(has_failed)
}

/// Whether it can get no further without a change: no machine has passed, and each that was opened has failed or refused.
pub(crate) fn is_failing(part: &RolloutStatus) -> bool {
    let is_out = |vote: &VoteStatus| has_failed(vote) || matches!(vote.state, Some(VoteState::Skip(_)));
    let mut opened = part.votes.iter().filter(|vote| vote.rank < part.open);
    let is_held = matches!(part.hold, Hold::Failures | Hold::NoGoodMachine) || part.open >= part.members;
    passed(part) == 0 && part.open > 0 && is_held && opened.clone().any(is_out) && opened.all(is_out)
}

/// With the part that decides it. `None` while it goes on.
fn judge<'a>(parts: &[&'a RolloutStatus], status: &Status) -> Option<(Outcome, &'a RolloutStatus)> {
    let outcome = |part: &RolloutStatus| match part.ending {
        _ if part.stopped_why.is_some() => Some(Outcome::Stopped),
        Some(Ending::Stopped) => Some(Outcome::Stopped),
        Some(Ending::Superseded) => Some(Outcome::Superseded),
        _ if is_failing(part) => Some(Outcome::Failed),
        Some(Ending::Done) => None,
        None if groundswell_api::promotion::are_devices_held(part)
            || devices::waits_for_absent(status, part) =>
        {
            Some(Outcome::Waiting)
        }
        None => matches!(part.hold, Hold::Approval | Hold::Window | Hold::Pinned | Hold::Paused)
            .then_some(Outcome::Waiting),
    };
    let ended = parts.iter().filter_map(|part| Some((outcome(part)?, *part)));
    let cause =
        ended.max_by_key(|(outcome, part)| (*outcome != Outcome::Waiting, part.votes.iter().any(has_failed)));
    cause.or_else(|| {
        parts.iter().all(|part| part.ending == Some(Ending::Done)).then_some((Outcome::Done, *parts.last()?))
    })
}

impl Followed {
    fn of(outcome: Outcome, part: &RolloutStatus, status: &Status, seconds: u64, context: &Context) -> Self {
        let wording = context.wording(status);
        let exception = |vote: &VoteStatus| {
            let why = match vote.state {
                Some(VoteState::Skip(SkipReason::NoComponent)) if vote.note != REPLICA_HAS_MOVED => {
                    "its agent.toml neither lists it nor has [allow]"
                }
                Some(VoteState::Skip(_) | VoteState::Failed(_)) => &vote.note,
                Some(VoteState::Healthy) => return None,
                _ if outcome == Outcome::Done => "it is off or slow, and takes the release later",
                _ => return None,
            };
            Some(Exception {
                machine: Named::of(vote.node, &wording.names),
                has_failed: has_failed(vote),
                why: why.to_owned(),
            })
        };
        let mut exceptions: Vec<_> = part.votes.iter().filter_map(exception).collect();
        exceptions.sort_by_key(|one| !one.has_failed);
        let reason = || Gates { status, rollout: part, wording: &wording }.reason();
        Self {
            outcome,
            why: match outcome {
                Outcome::Waiting => Some(
                    reason()
                        .map_or_else(|| describe_hold(part.hold).to_owned(), |reason| reason.with_advice()),
                ),
                _ => part.stopped_why.clone(),
            },
            rollout: part.rollout,
            component: part.component.clone(),
            version: part.version.clone(),
            machines: part.members,
            passed: passed(part),
            seconds,
            exceptions,
            last_lines: Vec::new(),
            unread: None,
            unwatched: unwatched_in(part).filter(|_| outcome == Outcome::Done),
            has_probes: !lacks_everywhere(part, Missing::NoProbe),
            is_final: !matches!(outcome, Outcome::Failed | Outcome::Waiting),
            is_in_doubt: has_version_before(part, status) && part.votes.iter().any(awaits_retry),
        }
    }

    /// For a rollout that the agent no longer tracks.
    pub(crate) fn of_record(record: &RolloutRecord) -> Self {
        Self {
            outcome: match record.ending {
                Some(Ending::Done) => Outcome::Done,
                Some(Ending::Stopped) => Outcome::Stopped,
                _ => Outcome::Superseded,
            },
            why: record.stopped_why.clone(),
            rollout: record.rollout,
            component: record.component.clone(),
            version: record.version.clone(),
            machines: record.members,
            passed: record.counts.get("healthy").copied().unwrap_or(0),
            seconds: 0,
            exceptions: Vec::new(),
            last_lines: Vec::new(),
            unread: None,
            unwatched: None,
            has_probes: false,
            is_final: true,
            is_in_doubt: false,
        }
    }

    fn read_last_lines(&mut self, daemon: &Daemon, context: &Context) {
        let Some(Exception { machine, .. }) = self.exceptions.iter().find(|one| one.has_failed) else {
            return;
        };
        let read = || -> Result<Vec<String>, CliError> {
            let key = orders::reader_key(daemon, context)?;
            let order = Order::LastLines { component: self.component.clone() };
            let call = orders::permit(daemon, machine, order, &[&key], "")?;
            daemon.call(machine.node, call).map_err(|error| CliError::of_call("", &error))
        };
        match read() {
            Ok(lines) => {
                for Exception { why, .. } in self.exceptions.iter_mut().filter(|_| !lines.is_empty()) {
                    *why = why.replace(OUTPUT_ELSEWHERE, "");
                }
                self.last_lines = lines;
            }
            Err(error) => self.unread = Some(format!("its output cannot be shown: {}", error.why)),
        }
    }

    /// Has a release that has failed stopped, lest it go live later when nobody expects that.
    pub(crate) fn settle(&mut self, abort: impl FnOnce(RolloutId) -> Result<(), CliError>) {
        if self.outcome != Outcome::Failed || self.is_in_doubt {
            return;
        }
        match abort(self.rollout) {
            Ok(()) => self.is_final = true,
            Err(error) => self.why = Some(format!("it could not be stopped: {}", error.why)),
        }
    }

    /// For a release that serves no requests.
    pub(crate) fn without_rules(self) -> Self {
        Self { unwatched: None, ..self }
    }

    /// Prints it after `text`, or else `report`, and returns the exit code.
    pub(crate) fn print(
        &self,
        text: String,
        report: &impl Serialize,
        context: &Context,
    ) -> Result<ExitCode, CliError> {
        context.screen.print(&CommandOutput::new(text + &self.describe(context), report))?;
        Ok(ExitCode::from(match self.outcome {
            Outcome::Done => 0,
            _ if self.is_final => Code::Bad as u8,
            _ => Code::Waiting as u8,
        }))
    }

    fn describe(&self, context: &Context) -> String {
        let screen = context.screen;
        let id = self.rollout.0.short();
        let name = screen.strong(&format!("{} {}", self.component, self.version));
        let why = literal(self.why.as_deref().unwrap_or_default());
        let time =
            if self.seconds > 0 { format!(" after {}", span(self.seconds * 1000)) } else { String::new() };
        let mut text = match self.outcome {
            Outcome::Done => format!(
                "{} {name} on {} of {}{time}\n",
                screen.good("done   "),
                self.passed,
                count(self.machines, "machine")
            ),
            Outcome::Stopped => format!(
                "{} {name}{time}: {why}; machines keep the version of before\n",
                screen.bad("stopped")
            ),
            Outcome::Superseded => {
                format!("{} {name}: a later release has taken its place\n", screen.warn("ended  "))
            }
            Outcome::Failed if self.is_final => {
                format!("{} {name} runs on no machine, and is stopped\n", screen.bad("failed "))
            }
            Outcome::Failed => format!(
                "{} {name} runs on no machine, but may still be tried again and go live; `swell rollout abort {id}` prevents that{}\n",
                screen.bad("failed "),
                if why.is_empty() { String::new() } else { format!(" ({why})") }
            ),
            Outcome::Waiting => format!(
                "{} {name} on {} of {}: {why}\n",
                screen.warn("waits  "),
                self.passed,
                count(self.machines, "machine")
            ),
        };
        for (index, Exception { machine, has_failed, why }) in
            self.exceptions.iter().take(MACHINES_SHOWN).enumerate()
        {
            let _ = writeln!(
                text,
                "        {} {machine}: {}",
                if *has_failed { "failed on" } else { "not on" },
                literal(why)
            );
            for line in self.last_lines.iter().chain(&self.unread).filter(|_| index == 0) {
                let _ = writeln!(
                    text,
                    "        {} {}",
                    screen.faint("|"),
                    literal(&console::strip_ansi_codes(line))
                );
            }
        }
        if let Some(more) = self.exceptions.len().checked_sub(MACHINES_SHOWN).filter(|more| *more > 0) {
            let _ = writeln!(text, "        and {more} more");
        }
        if let Some(unwatched) = &self.unwatched {
            let instead = if self.has_probes { "; so the probes have decided" } else { "" };
            let _ = writeln!(text, "{} {unwatched}{instead}", screen.warn("not watched:"));
        }
        match self.outcome {
            Outcome::Done | Outcome::Superseded => text,
            Outcome::Waiting => text + &context.next(&format!("rollout wait {id}")),
            Outcome::Stopped | Outcome::Failed => text + &context.next(&format!("rollout explain {id}")),
        }
    }
}
