//! A machine's side of a duty: it learns the outcome, or gets the lease and runs the job.
//!
//! ```text
//! Looking ──▶ Acquiring ──▶ Running ──▶ Reporting ──▶ Finished
//!    ▲            │ no majority
//!    └──────── Retreating
//! ```
//!
//! Each phase has one question for the grantors, which `ask` puts and `conclude` acts on.

use super::poll::{Poll, Request};
use super::{HOLD_TIME, Outcome, Standing, Step};
use crate::committee::majority;
use crate::digest::{Digest, prefix_u64};
use crate::identity::NodeId;
use crate::mutations::swappable;
use crate::time::{Span, Time};

const RENEW_EVERY: Span = Span::seconds(5);
const REPORT_EVERY: Span = Span::seconds(1);
/// How long it tries to get the lease. Whoever still needs the job then makes a new attempt.
const ATTEMPT_TIME: Span = Span::seconds(9);
/// The pause between tries is random, so that rivals do not split the grantors again.
const PAUSE_MIN: Span = Span::milliseconds(200);
const PAUSE_SPREAD: Span = Span::milliseconds(800);
/// A grantor may keep a lease that no majority gave, so one in so many of its refusals is put to all.
const DOUBT_ONE_IN: u64 = 8;

/// What the driver tells an attempt.
#[derive(Clone, Debug)]
pub enum Input {
    /// [`Attempt::next_deadline`] has come.
    Wake,
    /// A grantor has answered. With `None`, it could not be reached.
    Answered(Request, Option<Standing>),
    JobEnded(JobEnd),
    /// The job is no longer wanted.
    Abort,
}

/// How the job ended on this machine.
#[derive(Clone, Debug)]
pub enum JobEnd {
    /// Its processes are gone.
    Ran(Outcome),
    /// It could not start, for this reason. Another machine may do better.
    NotStarted(String),
    /// The driver has lost track of it.
    Unknown,
}

/// What an attempt asks of its driver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    Ask(Request),
    /// Starts the job. It must be killed at `until`, even if the driver is dead by then.
    Start {
        until: Time,
    },
    /// Moves that deadline.
    Extend {
        until: Time,
    },
    /// Ends the job now. The driver still reports [`Input::JobEnded`].
    Stop,
    /// The attempt is over, and no effect follows.
    Finish(Conclusion),
}

/// What an attempt has come to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Conclusion {
    /// The job has run, here or on another machine.
    Ended(Outcome),
    /// This machine cannot run it, for this reason.
    NotStarted(String),
    /// No outcome is known yet.
    Open,
}

#[derive(Clone)]
enum Phase {
    /// Asks a single grantor, which is all that most machines of a fleet need.
    Looking,
    Acquiring,
    /// Gives back what a minority has granted, before the next try.
    Retreating,
    /// Renews the lease while the job runs.
    Running {
        until: Time,
    },
    /// Tells the outcome. If no majority hears of it, another machine repeats the job.
    Reporting {
        outcome: Outcome,
        gives_up_at: Time,
    },
    /// Gives the lease back before it finishes.
    Releasing(Conclusion),
    Finished,
}

/// One machine's try to get a duty done.
pub struct Attempt {
    grantors: Vec<NodeId>,
    phase: Phase,
    /// The question that is under way.
    poll: Option<Poll>,
    /// When to put the next question, while none is under way.
    asks_at: Time,
    gives_up_at: Time,
    token: u64,
    seed: u64,
}

impl Attempt {
    /// Begins an attempt, which is due at once. `seed` must be random, since tokens are drawn from it.
    pub fn new(now: Time, grantors: Vec<NodeId>, seed: u64) -> Self {
        let gives_up_at = now + ATTEMPT_TIME;
        Self { grantors, phase: Phase::Looking, poll: None, asks_at: now, gives_up_at, token: seed, seed }
    }

    /// Begins an attempt that claims the lease at once and only once, for a machine that has looked by itself.
    pub(crate) fn single_claim(now: Time, grantors: Vec<NodeId>, token: u64) -> Self {
        Self { phase: Phase::Acquiring, gives_up_at: now, ..Self::new(now, grantors, token) }
    }

    /// Returns when it needs [`Input::Wake`], unless it is over.
    pub fn next_deadline(&self) -> Option<Time> {
        if matches!(self.phase, Phase::Finished) {
            return None;
        }
        Some(self.poll.as_ref().map_or(self.asks_at, Poll::deadline))
    }

    pub fn handle(&mut self, now: Time, input: Input, out: &mut Vec<Effect>) {
        match input {
            Input::Wake => {}
            Input::Answered(request, standing) => {
                if let Some(poll) = &mut self.poll {
                    poll.count(now, &request, standing);
                }
            }
            Input::JobEnded(end) => self.handle_job_end(now, end, out),
            Input::Abort => self.abort(now, out),
        }

        let needed = self.majority();
        if let Some(poll) = self.poll.take_if(|poll| poll.is_over(now) || poll.granted >= needed) {
            self.conclude(now, poll, out);
        }
        if self.poll.is_none() && now >= self.asks_at {
            self.ask(now, out);
        }
    }

    fn ask(&mut self, now: Time, out: &mut Vec<Effect>) {
        let step = match &self.phase {
            Phase::Looking => Step::Look,
            Phase::Acquiring | Phase::Running { .. } => Step::Acquire,
            Phase::Retreating | Phase::Releasing(_) => Step::Release,
            Phase::Reporting { outcome, .. } => Step::End(outcome.clone()),
            Phase::Finished => return,
        };
        let asked = match step {
            Step::Look => Vec::from_iter(self.any_grantor()),
            _ => self.grantors.clone(),
        };
        let poll = self.draw();
        for &grantor in &asked {
            out.push(Effect::Ask(Request { grantor, token: self.token, step: step.clone(), poll }));
        }
        self.poll = Some(Poll::new(poll, now, asked));
    }

    fn conclude(&mut self, now: Time, poll: Poll, out: &mut Vec<Effect>) {
        match self.phase.clone() {
            Phase::Looking => self.conclude_look(now, poll, out),
            Phase::Acquiring => self.conclude_claim(now, poll, out),
            Phase::Retreating => self.retry(now, out),
            Phase::Running { until } => self.conclude_renewal(now, &poll, until, out),
            Phase::Reporting { outcome, gives_up_at } => {
                if poll.ended >= self.majority() || now >= gives_up_at {
                    self.finish(Conclusion::Ended(outcome), out);
                } else {
                    self.asks_at = now + REPORT_EVERY;
                }
            }
            Phase::Releasing(conclusion) => self.finish(conclusion, out),
            Phase::Finished => {}
        }
    }

    fn conclude_look(&mut self, now: Time, poll: Poll, out: &mut Vec<Effect>) {
        if let Some(outcome) = poll.outcome {
            self.finish(Conclusion::Ended(outcome), out);
        } else if poll.taken > 0 && !self.draw().is_multiple_of(DOUBT_ONE_IN) {
            self.retry(now, out);
        } else {
            // The release of an earlier claim may still be under way, and must not end this one's lease.
            self.token = self.draw();
            self.enter(Phase::Acquiring, now);
        }
    }

    fn conclude_claim(&mut self, now: Time, poll: Poll, out: &mut Vec<Effect>) {
        if let Some(until) = self.granted_until(&poll) {
            out.push(Effect::Start { until });
            self.enter(Phase::Running { until }, now + RENEW_EVERY);
        } else if let Some(outcome) = poll.outcome {
            self.enter(Phase::Releasing(Conclusion::Ended(outcome)), now);
        } else {
            self.enter(Phase::Retreating, now);
        }
    }

    fn conclude_renewal(&mut self, now: Time, poll: &Poll, held_until: Time, out: &mut Vec<Effect>) {
        self.asks_at = now + RENEW_EVERY;
        // A deadline that has passed stays so, since the job has been killed.
        if now >= held_until {
            return;
        }
        if let Some(until) = self.granted_until(poll) {
            out.push(Effect::Extend { until });
            self.phase = Phase::Running { until };
        }
    }

    /// Returns until when these answers let the job run, if they do.
    fn granted_until(&self, poll: &Poll) -> Option<Time> {
        if poll.granted < self.majority() || poll.outcome.is_some() {
            return None;
        }
        Some(poll.asked_at + hold_time())
    }

    fn handle_job_end(&mut self, now: Time, end: JobEnd, out: &mut Vec<Effect>) {
        let Phase::Running { until } = self.phase else { return };
        match end {
            // It was killed for want of a lease, which says nothing about the job.
            JobEnd::Ran(Err(_)) if now >= until => self.finish(Conclusion::Open, out),
            JobEnd::Ran(outcome) => {
                self.enter(Phase::Reporting { outcome, gives_up_at: now + HOLD_TIME }, now);
            }
            JobEnd::NotStarted(why) => self.enter(Phase::Releasing(Conclusion::NotStarted(why)), now),
            // Its processes may not be gone yet, so the lease is left to run out.
            JobEnd::Unknown => self.finish(Conclusion::Open, out),
        }
    }

    /// Sees to it that no job starts or goes on (S18).
    fn abort(&mut self, now: Time, out: &mut Vec<Effect>) {
        swappable!(abort_duty());
        match self.phase {
            Phase::Looking => self.finish(Conclusion::Open, out),
            Phase::Acquiring | Phase::Retreating => self.enter(Phase::Releasing(Conclusion::Open), now),
            // The lease is kept until the job's processes are gone.
            Phase::Running { .. } => out.push(Effect::Stop),
            Phase::Reporting { .. } | Phase::Releasing(_) | Phase::Finished => {}
        }
    }

    fn retry(&mut self, now: Time, out: &mut Vec<Effect>) {
        if now >= self.gives_up_at {
            self.finish(Conclusion::Open, out);
            return;
        }
        let pause = Span(PAUSE_MIN.0 + self.draw() % PAUSE_SPREAD.0);
        self.enter(Phase::Looking, now + pause);
    }

    fn enter(&mut self, phase: Phase, asks_at: Time) {
        self.phase = phase;
        self.poll = None;
        self.asks_at = asks_at;
    }

    fn finish(&mut self, conclusion: Conclusion, out: &mut Vec<Effect>) {
        self.phase = Phase::Finished;
        self.poll = None;
        out.push(Effect::Finish(conclusion));
    }

    fn majority(&self) -> usize {
        majority(self.grantors.len())
    }

    fn any_grantor(&mut self) -> Option<NodeId> {
        let index = self.draw().checked_rem(self.grantors.len() as u64)?;
        self.grantors.get(usize::try_from(index).ok()?).copied()
    }

    /// Returns the next number that follows from the seed.
    fn draw(&mut self) -> u64 {
        self.seed = prefix_u64(&Digest::of(&self.seed.to_le_bytes()).0);
        self.seed
    }
}

fn hold_time() -> Span {
    swappable!(duty_hold_time());
    HOLD_TIME
}
