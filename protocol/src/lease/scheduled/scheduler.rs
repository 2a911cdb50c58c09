//! A machine's side of one scheduled task: when it looks, when it claims a run, and what it reports.

use super::survey::{Reach, Survey};
use super::{
    Answer, CLOCKS_AGREE_WITHIN_S, Claim, Gap, Grantors, Obstacle, Past, Question, Resumption, Run, RunState,
    Trouble,
};
use crate::digest::{Digest, prefix_u64};
use crate::identity::NodeId;
use crate::lease::duty::{self, Attempt, Conclusion, Holder, JobEnd};
use crate::time::{Span, Time, UnixSeconds};

/// The number of machines that have had their turn doubles in this time, which is enough for a claim.
const TURN: Span = Span::seconds(2);
/// The head start of machines whose version has passed its trial.
const TRIAL_DELAY: Span = Span::seconds(15);
/// The least time between looks while a run waits, goes on, or has gone wrong.
const PAUSE: Span = Span::seconds(10);
/// Each machine of the fleet lengthens that pause, so that grantors hear about as many looks in a fleet of any size.
const PAUSE_PER_MACHINE: Span = Span::seconds(1);
/// A run that has not started within this time is late.
const LATE_AFTER_S: u64 = 60;
/// How long a gap needs attention once runs have begun again.
const GAP_SHOWN_S: u64 = 600;

/// Whether this machine should run the task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    Ready,
    /// It runs the task only if no other machine does.
    OnTrial,
    /// It only watches that another machine does.
    Unable,
}

/// What the driver knows at this moment.
pub struct Situation<'a> {
    pub now: Time,
    pub clock: UnixSeconds,
    /// Returns the schedule's first time after the given one.
    pub next_after: &'a dyn Fn(UnixSeconds) -> Option<UnixSeconds>,
    /// Tells this schedule from any other.
    pub schedule: u64,
    /// When this machine first had it.
    pub since: UnixSeconds,
    pub makes_up: bool,
    pub readiness: Readiness,
    pub grantors: &'a Grantors,
    /// The grantors when the task's release was made. Without them, new machines could take it for one that never ran.
    pub release_grantors: Option<&'a Grantors>,
    pub is_member: &'a dyn Fn(&NodeId) -> bool,
    /// How many machines may have the task.
    pub machines: u64,
}

#[derive(Clone, Debug)]
pub enum Input {
    /// The driver sends this every second, since a wall clock may jump at any time.
    Tick,
    /// A grantor has answered. With `None`, it could not be reached.
    Answered(Request, Option<Answer>),
    JobEnded(JobEnd),
    /// An operator wants a run now. [`Effect::Start`] or [`Effect::Refuse`] follows.
    Demand,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    Ask(Request),
    /// Starts the task. It must be killed at `until`, even if the driver is dead by then.
    Start {
        due: UnixSeconds,
        until: Time,
    },
    /// Moves that deadline.
    Extend {
        until: Time,
    },
    /// The run that an operator has demanded does not start.
    Refuse(Obstacle),
    /// Writes a gap into the history.
    Record(Gap),
}

/// A question for the driver to deliver, and to hand back with the answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Request {
    pub grantor: NodeId,
    pub question: Question,
    origin: Origin,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Origin {
    Survey(u64),
    Attempt(duty::Request),
}

enum Phase {
    Idle,
    Surveying(Box<Survey>),
    /// Claims a run, and sees it to its end.
    Holding(Box<Attempt>, Box<Claim>),
}

pub struct Scheduler {
    node: NodeId,
    seed: u64,
    phase: Phase,
    past: Past,
    running: Option<Run>,
    next: Option<UnixSeconds>,
    /// The first run that is due and has not started, and since when this machine knows that.
    waiting: Option<(UnixSeconds, Time)>,
    looks_at: Option<Time>,
    is_demanded: bool,
    was_able: bool,
    trouble: Option<Trouble>,
    is_reporter: bool,
    must_tell_resumption: bool,
}

impl Scheduler {
    /// `seed` must be random, since tokens are drawn from it.
    pub fn new(node: NodeId, seed: u64) -> Self {
        Self {
            node,
            seed,
            phase: Phase::Idle,
            past: Past::default(),
            running: None,
            next: None,
            waiting: None,
            looks_at: None,
            is_demanded: false,
            was_able: false,
            trouble: None,
            is_reporter: false,
            must_tell_resumption: false,
        }
    }

    /// Takes what this machine has seen of the schedule's releases. Call it before the first input.
    pub fn resume(&mut self, resumption: Resumption) {
        self.past.note_resumption(Some(resumption));
        self.must_tell_resumption = true;
    }

    pub fn last_run(&self) -> Option<&Run> {
        self.running.as_ref().or(self.past.last.as_ref())
    }

    pub fn next_run(&self) -> Option<UnixSeconds> {
        self.next
    }

    /// Returns the task's trouble, unless another machine reports it.
    pub fn trouble(&self) -> Option<&Trouble> {
        if self.is_reporter { self.trouble.as_ref() } else { None }
    }

    /// Whether it can be dropped without leaving a run or an operator behind.
    pub fn is_idle(&self) -> bool {
        matches!(self.phase, Phase::Idle)
    }

    pub fn handle(&mut self, at: &Situation<'_>, input: Input, out: &mut Vec<Effect>) {
        self.follow_clock(at);
        match input {
            Input::Tick => self.feed_attempt(at, duty::Input::Wake, out),
            Input::Answered(request, answer) => self.count(at, request, answer, out),
            Input::JobEnded(end) => {
                // This precedes the outcome, without which the next run takes the gap over.
                if matches!(end, JobEnd::Ran(_))
                    && let Some(gap) = self.running.as_ref().and_then(Run::gap)
                {
                    out.push(Effect::Record(gap));
                }
                self.feed_attempt(at, duty::Input::JobEnded(end), out);
            }
            Input::Demand if matches!(self.phase, Phase::Holding(..)) => {
                out.push(Effect::Refuse(Obstacle::StillRuns(self.node)));
            }
            Input::Demand => {
                self.is_demanded = true;
                self.begin_survey(at, Reach::All);
            }
        }

        if self.is_idle() && self.looks_at.is_some_and(|time| at.now >= time) {
            self.looks_at = None;
            self.begin_survey(at, Reach::Glance);
        }
        while let Some(survey) = self.advance_survey(at, out) {
            self.conclude_survey(at, &survey, out);
        }
    }

    /// Draws this machine's turn whenever a run comes due, the clock jumps, or it becomes able to run the task.
    fn follow_clock(&mut self, at: &Situation<'_>) {
        let next = (at.next_after)(at.clock);
        let is_able = at.readiness != Readiness::Unable;
        let has_become_able = is_able && !self.was_able;
        self.was_able = is_able;
        if next == self.next && !has_become_able {
            return;
        }
        self.next = next;
        let rank = self.draw() % at.machines.max(1) + 1;
        let mut turn = at.now + TURN.times(rank.ilog2().into());
        if at.machines > 1 {
            turn = turn + Span(self.draw() % TURN.0);
            if at.readiness != Readiness::Ready {
                turn = turn + TRIAL_DELAY;
            }
        }
        self.looks_at = Some(turn);
    }

    fn count(&mut self, at: &Situation<'_>, request: Request, answer: Option<Answer>, out: &mut Vec<Effect>) {
        match request.origin {
            Origin::Survey(id) => {
                let view = if let Some(Answer::View(view)) = answer { Some(*view) } else { None };
                if let Phase::Surveying(survey) = &mut self.phase
                    && survey.id == id
                {
                    survey.count(at.now, at.clock, request.grantor, view);
                }
            }
            Origin::Attempt(asked) => {
                let standing = if let Some(Answer::Lease(standing)) = answer { Some(standing) } else { None };
                self.feed_attempt(at, duty::Input::Answered(asked, standing), out);
            }
        }
    }

    fn begin_survey(&mut self, at: &Situation<'_>, reach: Reach) {
        let mut survey = Survey::new(self.draw(), at.now, reach, at.grantors.clone(), self.past.clone());
        if let Some(grantors) = at.release_grantors {
            survey.add_earlier(grantors.clone());
        }
        self.phase = Phase::Surveying(Box::new(survey));
    }

    /// Asks whoever has yet to be asked, and returns the survey once it is over.
    fn advance_survey(&mut self, at: &Situation<'_>, out: &mut Vec<Effect>) -> Option<Box<Survey>> {
        let Phase::Surveying(survey) = &mut self.phase else { return None };
        for grantor in survey.take_unasked(at.is_member) {
            let question =
                Question::Look { offers_report: self.trouble.is_some(), resumed: self.past.resumed };
            out.push(Effect::Ask(Request { grantor, question, origin: Origin::Survey(survey.id) }));
        }
        let has_enough = survey.reach == Reach::All && survey.obstacle(at.is_member).is_none();
        if !has_enough && !survey.is_over(at.now) {
            return None;
        }
        match std::mem::replace(&mut self.phase, Phase::Idle) {
            Phase::Surveying(survey) => Some(survey),
            _ => None,
        }
    }

    fn conclude_survey(&mut self, at: &Situation<'_>, survey: &Survey, out: &mut Vec<Effect>) {
        self.past = survey.past.clone();
        self.running = survey.running().cloned();
        let wanted = self.wanted_run(at);
        if survey.reach == Reach::Glance {
            // A few grantors may have missed a run or its end, so a reporter asks all before it says so.
            let is_in_doubt = self.first_waiting(at).is_some() || self.interrupted().is_some();
            self.is_reporter = survey.is_reporter();
            let must_verify = self.is_reporter && is_in_doubt && self.running.is_none();
            // A machine that knows of no resumption may ask any majority, so all hear of it before the next run.
            let must_tell = std::mem::take(&mut self.must_tell_resumption) && self.is_newly_resumed(at);
            match wanted {
                Err(obstacle) if !must_verify && !must_tell => self.rest(at, obstacle, out),
                _ => self.begin_survey(at, Reach::All),
            }
            return;
        }

        if let Some(obstacle) = survey.obstacle(at.is_member) {
            self.rest(at, obstacle, out);
            return;
        }
        self.past.census = survey.grantors.census;
        match wanted {
            Ok(due) => self.claim(at, due, &survey.grantors, out),
            Err(obstacle) => self.rest(at, obstacle, out),
        }
    }

    /// Returns when the fleet took this schedule up again. A time in the future is from a clock that was wrong.
    fn resumed_at(&self, at: &Situation<'_>) -> Option<UnixSeconds> {
        let resumed = self.past.resumed?;
        let has_come = resumed.at <= at.clock.saturating_add(CLOCKS_AGREE_WITHIN_S);
        (resumed.schedule == at.schedule && has_come).then_some(resumed.at)
    }

    fn is_newly_resumed(&self, at: &Situation<'_>) -> bool {
        self.resumed_at(at) > self.last_run().map(|run| run.due)
    }

    /// Returns the first run that is due and is not known to have started.
    fn first_waiting(&self, at: &Situation<'_>) -> Option<UnixSeconds> {
        // Another machine's clock may be a little ahead.
        let spent = self.past.latest_spent(at.clock.saturating_add(CLOCKS_AGREE_WITHIN_S));
        let mut after = spent.max(self.running.as_ref().map(|run| run.due)).unwrap_or(at.since);
        // A new schedule owes nothing for the time before it came.
        if self.last_run().is_none_or(|last| last.schedule != at.schedule) {
            after = after.max(at.since);
        }
        after = after.max(self.resumed_at(at).unwrap_or_default());
        (at.next_after)(after).filter(|due| *due <= at.clock)
    }

    /// Returns the run that this machine should start now. Of several that wait, that is the latest.
    fn wanted_run(&self, at: &Situation<'_>) -> Result<UnixSeconds, Obstacle> {
        if let Some(run) = &self.running {
            return Err(Obstacle::StillRuns(run.holder.node));
        }
        if self.is_demanded {
            // A run is named by its second, which the one before may have taken.
            let mut seconds = at.clock..at.clock.saturating_add(CLOCKS_AGREE_WITHIN_S);
            return seconds.find(|second| !self.past.is_spent(*second)).ok_or(Obstacle::Refused);
        }
        let first = self.first_waiting(at).ok_or(Obstacle::TooLate)?;
        let due = latest_due(at, first);
        if !at.makes_up && at.clock.saturating_sub(due) >= LATE_AFTER_S {
            return Err(Obstacle::TooLate);
        }
        if at.readiness == Readiness::Unable {
            return Err(Obstacle::NoMachine);
        }
        Ok(due)
    }

    fn interrupted(&self) -> Option<&Run> {
        self.past.last.as_ref().filter(|last| last.state == RunState::Interrupted)
    }

    fn claim(&mut self, at: &Situation<'_>, due: UnixSeconds, grantors: &Grantors, out: &mut Vec<Effect>) {
        let missed_from = match self.interrupted() {
            Some(run) => Some(run.missed_from.unwrap_or(run.due)),
            None => self.first_waiting(at),
        };
        let token = self.draw();
        let run = Run {
            due,
            started: at.clock,
            number: self.past.last.as_ref().map_or(1, |last| last.number.saturating_add(1)),
            schedule: at.schedule,
            holder: Holder { node: self.node, token },
            state: RunState::Running,
            missed_from: missed_from.filter(|from| *from < due),
        };
        let attempt = Attempt::single_claim(at.now, grantors.members.clone(), token);
        self.phase = Phase::Holding(Box::new(attempt), Box::new(Claim { run, past: self.past.clone() }));
        self.feed_attempt(at, duty::Input::Wake, out);
    }

    fn feed_attempt(&mut self, at: &Situation<'_>, input: duty::Input, out: &mut Vec<Effect>) {
        let Phase::Holding(attempt, claim) = &mut self.phase else { return };
        let claim = claim.clone();
        let mut effects = Vec::new();
        attempt.handle(at.now, input, &mut effects);
        for effect in effects {
            match effect {
                duty::Effect::Ask(asked) => out.push(Effect::Ask(Request {
                    grantor: asked.grantor,
                    question: Question::Lease(claim.clone(), asked.step.clone()),
                    origin: Origin::Attempt(asked),
                })),
                duty::Effect::Start { until } => {
                    self.running = Some(claim.run.clone());
                    self.is_demanded = false;
                    // There may be no other machine to say that this run hangs.
                    self.is_reporter = true;
                    out.push(Effect::Start { due: claim.run.due, until });
                }
                duty::Effect::Extend { until } => out.push(Effect::Extend { until }),
                // This follows only an abort. The driver ends an unwanted run itself, as a failure.
                duty::Effect::Stop => {}
                duty::Effect::Finish(conclusion) => self.conclude_attempt(at, conclusion, out),
            }
        }
        if self.running.is_some() {
            self.review(at, Obstacle::StillRuns(self.node));
        }
    }

    fn conclude_attempt(&mut self, at: &Situation<'_>, conclusion: Conclusion, out: &mut Vec<Effect>) {
        self.phase = Phase::Idle;
        let Some(run) = self.running.take() else {
            self.rest(at, Obstacle::Refused, out);
            return;
        };
        match conclusion {
            Conclusion::Ended(outcome) => self.past.record(run.ended(&outcome)),
            Conclusion::Open => self.past.record(Run { state: RunState::Interrupted, ..run }),
            Conclusion::NotStarted(why) => {
                self.rest(at, Obstacle::CannotStart(why), out);
                return;
            }
        }
        self.rest(at, Obstacle::StillRuns(self.node), out);
    }

    /// Decides when to look again. `obstacle` is what keeps a run from starting, if one waits.
    fn rest(&mut self, at: &Situation<'_>, obstacle: Obstacle, out: &mut Vec<Effect>) {
        if std::mem::take(&mut self.is_demanded) {
            out.push(Effect::Refuse(obstacle.clone()));
        }
        let had_trouble = self.trouble.is_some();
        self.review(at, obstacle);

        let pause = if had_trouble != self.trouble.is_some() {
            // The next look offers to report, or withdraws the offer.
            TURN
        } else if self.trouble().is_some() {
            PAUSE
        } else if had_trouble || self.running.is_some() || self.first_waiting(at).is_some() {
            Span(PAUSE.0 + self.draw() % PAUSE_PER_MACHINE.times(at.machines.max(1)).0)
        } else {
            return;
        };
        self.looks_at.get_or_insert(at.now + pause);
    }

    fn review(&mut self, at: &Situation<'_>, obstacle: Obstacle) {
        let first = self.first_waiting(at);
        if let Some(due) = first
            && self.waiting.is_none_or(|(known, _)| known != due)
        {
            self.waiting = Some((due, at.now));
        }
        // `waiting` outlasts a claim, so that a run which is claimed and given back again and again gets late too.
        if let Some((due, since)) = self.waiting
            && first.is_some()
            && at.now >= since + Span::seconds(LATE_AFTER_S)
        {
            self.trouble = Some(Trouble::Overdue(due, obstacle));
            return;
        }
        self.trouble = self.trouble_of_past(at);
    }

    fn trouble_of_past(&self, at: &Situation<'_>) -> Option<Trouble> {
        let reached = self.last_run().map_or(at.since, |run| run.due);
        if reached > at.clock.saturating_add(LATE_AFTER_S) {
            return Some(Trouble::ClockWentBack(reached));
        }
        if let Some(last) = &self.past.last {
            // A grantor that was cut off takes a run for interrupted, while the others renew its lease.
            let goes_on = self.running.as_ref().is_some_and(|run| run.due == last.due);
            if last.state != RunState::Succeeded && !goes_on {
                return Some(Trouble::Ended(last.clone()));
            }
        }
        let run = self.last_run()?;
        if at.clock >= run.started.saturating_add(GAP_SHOWN_S) {
            return None;
        }
        run.gap().map(Trouble::Missed)
    }

    /// Returns the next number that follows from the seed. An attempt draws others from its token.
    fn draw(&mut self) -> u64 {
        self.seed = self.seed.wrapping_add(1);
        prefix_u64(&Digest::of(&self.seed.to_le_bytes()).0)
    }
}

/// Returns the schedule's latest time that has come. It bisects, since years may have passed since `first`.
fn latest_due(at: &Situation<'_>, first: UnixSeconds) -> UnixSeconds {
    let mut latest = first;
    let mut limit = at.clock;
    while latest < limit {
        let middle = latest.midpoint(limit);
        match (at.next_after)(middle) {
            Some(due) if middle < due && due <= at.clock => latest = due,
            _ => limit = middle,
        }
    }
    latest
}
