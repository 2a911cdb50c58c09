//! Goes on judging a done release, since its first requests are its trial however late they come (S29).
//!
//! A machine that finds it clearly worse goes back by itself, and blames it only if the old version does better and a
//! second trial fails too. Enough such votes make the jurors [recall](crate::node::recall) it. Where going back is not
//! safe, the machine raises an alarm instead.

use super::{Install, Installer};
use crate::backoff::Backoff;
use crate::bounds::{RETRY_PAUSE_DOWN_MAX, WATCH_MIN, WATCH_PATIENCE};
use crate::facts::health::Health;
use crate::facts::{Failure, Key, WatchState};
use crate::measure::versus::{Fault, Recurrence, Verdict};
use crate::measure::words::breach;
use crate::measure::{Action, Metric, RuleState, Value};
use crate::mutations::swappable;
use crate::node::event::Stage;
use crate::node::outbox::Outbox;
use crate::node::status::WaitReason;
use crate::time::{Span, Time};
use crate::trust::manifest::ComponentKind;
use crate::trust::names::ComponentName;
use crate::trust::plan::written::write_time;

/// Why a version under watch is clearly worse.
enum Trouble {
    /// Of its own requests, or of this caller's.
    Requests(Option<ComponentName>, Fault),
    Crashes(Recurrence),
    /// The rule's index, and its value.
    Rule(usize, Value),
}

/// When a vote that only jurors get is sent to them again, and how often it was.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Reminder {
    at: Time,
    count: u32,
}

impl Install {
    /// Whether the machine has gone back under watch, and has not passed another trial since.
    pub(in crate::node) fn went_back(&self) -> bool {
        self.report.watch == WatchState::WentBack
    }

    /// Whether it has blamed the release under watch. Trying that again would only fail more requests.
    pub(super) fn stays_back(&self) -> bool {
        self.went_back() && self.failure == Failure::Recovered
    }

    /// Whether its watch may act on the next requests.
    pub(in crate::node) fn is_watchful(&self) -> bool {
        match self.stage {
            Stage::Confirmed => self.report.watch.is_watching(),
            Stage::Failed => self.went_back() && !self.stays_back(),
            _ => false,
        }
    }
}

impl<O: Outbox> Installer<'_, O> {
    /// Call when a trial has passed.
    pub(super) fn begin_watch(&mut self) {
        let rollout = self.rollout();
        // The code of their bundle is watched for such settings, since it serves their requests.
        let is_paired = rollout.manifest.kind == ComponentKind::Config && !rollout.other_parts().1.is_empty();
        let is_member = rollout.my_rank.is_some() && !self.node.is_device();
        if rollout.manifest.watch_time() == Span(0) || is_paired || !is_member {
            return;
        }
        let now = self.now;
        let wall = self.node.clocks.corrected(now);
        let state = self.state_mut();
        if state.report.watch == WatchState::Off {
            state.report.passed_at = wall;
            state.passed_at = Some(now);
        }
        state.report.watch = WatchState::On;
    }

    /// After a restart only the wall clock can tell. `None` until that is known.
    pub(super) fn has_watch_time_left(&self) -> Option<bool> {
        swappable!(has_watch_time_left());
        let watch = self.rollout().manifest.watch_time();
        let Install { passed_at, report, .. } = self.state();
        match (passed_at, report.passed_at) {
            (Some(at), _) => Some(self.now < *at + watch),
            (None, Some(at)) => {
                Some(Span::seconds(self.node.clocks.corrected(self.now)?.abs_diff(at)) < watch)
            }
            (None, None) => Some(false),
        }
    }

    /// Call in each pass while the release is confirmed and runs.
    pub(super) fn keep_watch(&mut self) {
        if self.state().report.watch.is_watching() {
            self.judge_under_watch();
        }
        if self.state().stage == Stage::Confirmed {
            self.vote_on_changed_report();
            self.remind_jurors();
        }
    }

    fn judge_under_watch(&mut self) {
        let rollout = self.rollout();
        // Its requests are now those of other code.
        let has_new_reader = rollout.manifest.kind == ComponentKind::Config && self.has_newer_caller();
        if self.node.has_next_release(rollout) || has_new_reader {
            return self.end_watch();
        }
        let Some(has_time_left) = self.has_watch_time_left() else { return };
        if !has_time_left && self.state().report.watch != WatchState::Alarm {
            return self.end_watch();
        }
        if self.is_disturbed() {
            return self.forget_troubles();
        }
        if !self.runs_release() {
            return;
        }
        self.resume_judging();
        self.compare_errors_too();
        match self.find_trouble() {
            Some(trouble) if has_time_left && self.may_go_back() => self.go_back_for(trouble),
            Some(trouble) => self.raise_alarm(&trouble),
            None if self.verdict() != Verdict::Sound => {}
            None if self.has_proven_itself() => self.end_watch(),
            None => self.set_watch(WatchState::On, ""),
        }
    }

    /// Whether what goes wrong now, or has just sent another release back, may be another component's doing.
    fn is_disturbed(&self) -> bool {
        let rollout = self.rollout();
        let is_down = |name: &ComponentName| {
            let Some(used) = self.node.components.get(name) else { return false };
            let own = used.running().and_then(|slot| self.node.manifest_in(slot));
            // Settings are as well as their readers.
            own.is_some_and(|own| own.kind != ComponentKind::Config)
                && used.report.as_ref().is_some_and(|report| report.health != Health::Healthy)
        };
        rollout.manifest.uses.iter().any(is_down)
            || self.node.blocking_trials(rollout).is_some_and(|wait| wait.reason != WaitReason::Limit)
    }

    fn is_young(&self) -> bool {
        self.state().switched_at.is_some_and(|at| self.now < at + WATCH_MIN)
    }

    fn has_proven_itself(&self) -> bool {
        let enough = self.rollout().manifest.plan.enough.unwrap_or_default();
        !self.is_young() && self.successes_heard() >= enough.requests.into() && !self.may_crash_again()
    }

    fn set_watch(&mut self, watch: WatchState, note: &str) {
        let state = self.state_mut();
        if std::mem::replace(&mut state.report.watch, watch) != watch {
            note.clone_into(&mut state.note);
            state.reminder = Reminder::default();
        }
    }

    fn end_watch(&mut self) {
        self.set_watch(WatchState::Over, "");
        self.state_mut().judging = None;
    }

    fn find_trouble(&self) -> Option<Trouble> {
        if let Some((caller, fault)) = self.fault_of_first_requests() {
            return Some(Trouble::Requests(caller, fault));
        }
        if let Some(recurrence) = self.recurring_crash() {
            return Some(Trouble::Crashes(recurrence));
        }
        // A version that has served well, and fails later, has more likely met an outage. So that counts only in its
        // first minutes, and only if it lasts, or has lasted once before and then ended with going back.
        if !self.is_young() {
            return None;
        }
        if let (caller, Verdict::Worse(fault)) = self.gravest_verdict()
            && (fault.proven_for >= Some(WATCH_PATIENCE) || self.had_lasting_fault())
        {
            return Some(Trouble::Requests(caller.cloned(), fault));
        }
        self.lasting_breach()
    }

    fn lasting_breach(&self) -> Option<Trouble> {
        let measured = self.measured()?;
        // A service whose probes fail is healed, and its requests tell whether that helps.
        let mut stops = self
            .limits()
            .filter(|(_, rule)| rule.then == Action::Stop && rule.metric != Metric::FailedProbes);
        stops.find_map(|(index, rule)| {
            let value = self.breach_of(index, rule)?;
            let condition = measured.rule_state(self.rollout().id, index, rule, self.now);
            let has_lasted =
                condition.state == RuleState::Firing && condition.beyond_ms >= Some(WATCH_PATIENCE.0);
            has_lasted.then_some(Trouble::Rule(index, value))
        })
    }

    fn may_go_back(&self) -> bool {
        swappable!(may_go_back());
        let rollout = self.rollout();
        // Without a trial to spare, outages would send it back and forth for the whole watch.
        let can_decide = self.has_trials_left() || self.has_failed_alone();
        can_decide
            && self.node.may_recall(rollout)
            && self.node.has_version_to_go_back_to(rollout)
            && !self.node.is_kept_by_pin(rollout, self.now)
            && !self.state().retrying.is_restored
            && !self.has_newer_caller()
    }

    fn describe(&self, trouble: &Trouble) -> String {
        match trouble {
            Trouble::Requests(None, fault) => fault.to_string(),
            Trouble::Requests(Some(caller), fault) => format!("{caller} uses it, and {fault}"),
            Trouble::Crashes(Recurrence { count, longest_life, .. }) => {
                let life = write_time(u32::try_from(longest_life.0.div_ceil(1000)).unwrap_or(u32::MAX));
                format!("it has crashed {count} times, each within {life} of its start")
            }
            Trouble::Rule(index, value) => {
                self.rules().get(*index).map(|rule| breach(rule, *value)).unwrap_or_default()
            }
        }
    }

    fn raise_alarm(&mut self, trouble: &Trouble) {
        let note = self.describe(trouble);
        self.set_watch(WatchState::Alarm, &note);
    }

    fn go_back_for(&mut self, trouble: Trouble) {
        let note = self.describe(&trouble);
        self.set_watch(WatchState::WentBack, &note);
        match trouble {
            Trouble::Requests(caller, fault) => self.complain_under_watch(caller, fault),
            Trouble::Crashes(recurrence) => self.note_recurring_crash(recurrence),
            Trouble::Rule(index, value) => self.note_failed_rule(index, value),
        }
        self.fail(None, &note);
    }

    /// Where only the jury counts, no sync carries a vote, and no beacon repeats it once the rollout has ended.
    pub(super) fn remind_jurors(&mut self) {
        const FIRST_PAUSE: Span = Span::seconds(10);
        let rollout = self.node.rollouts.at(self.position);
        let Install { report, reminder, .. } = rollout.install;
        let is_awaited = report.watch.is_trouble() && rollout.only_jury_counts() && rollout.is_done();
        if !is_awaited || self.now < reminder.at || self.node.has_next_release(rollout) {
            return;
        }
        let Some(vote) = self.node.registers.get(&Key::Vote(rollout.id, self.node.me)) else { return };
        for juror in rollout.roster.jury.iter().filter(|juror| **juror != self.node.me) {
            self.node.send_for(rollout, *juror, std::slice::from_ref(vote), false, self.out);
        }
        let pause = Backoff::new(FIRST_PAUSE, RETRY_PAUSE_DOWN_MAX).after(reminder.count);
        self.state_mut().reminder =
            Reminder { at: self.now + pause, count: reminder.count.saturating_add(1) };
    }
}
