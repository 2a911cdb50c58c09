//! The steps of a model's trial that come before its shares of connections, as a state machine without IO.
//!
//! In the *shadow*, the new version gets copies of requests, and no client sees its answers. In *A/B*, it answers a
//! fixed share of the clients. Each step has a test of its own, since the next exposes more clients. What follows them
//! is judged by the core alone.

use std::collections::VecDeque;
use std::time::Duration;

use groundswell_protocol::measure::{ONE, Unit, Value, words};
use groundswell_protocol::trust::plan::Plan;
use groundswell_proxy::control::{Copies, Route, Served};
use groundswell_release::definition::{Ab, Model, Shadow};
use tokio::time::Instant;

use crate::shares::Shares;

/// How many answers must be compared before their agreement is judged.
const COPIES_TO_COMPARE: u64 = 20;
/// With this many failures a step does not wait for its end.
const FAILED_AT_ONCE: u64 = 3;

enum Step {
    Shadow(Shadow),
    Ab(Ab),
}

#[derive(Default)]
pub(super) struct Steps {
    /// The steps that have not passed yet, the current one first.
    left: VecDeque<Step>,
    step_time: Duration,
    /// When the current step's time is up. It is `None` until the step has begun.
    ends_at: Option<Instant>,
    /// The A/B step once it has passed. Its clients stay with the new version while the shares rise.
    passed_ab: Option<Ab>,
    copies: Copies,
    /// The shadow's time is up, and too few answers could be compared.
    is_overdue: bool,
    /// What each version has served since the switch.
    served_by_new: Served,
    served_by_old: Served,
    failure: Option<String>,
}

/// News of a step. Only a failure is a whole sentence; the others follow the version's name.
pub(super) enum Progress {
    Passed(String),
    Overdue(String),
    Failed(String),
}

#[derive(Debug, PartialEq, Eq)]
enum Verdict {
    Pending,
    Passed,
    Failed(String),
}

impl Steps {
    /// The steps and the shares divide the trial among them.
    pub(super) fn new(model: &Model, plan: &Plan) -> Self {
        let mut left = VecDeque::new();
        if let Some(shadow) = model.shadow {
            left.push_back(Step::Shadow(shadow));
        }
        if let Some(ab) = &model.ab {
            left.push_back(Step::Ab(ab.clone()));
        }
        Self { step_time: Shares::after_steps(plan, left.len()).step(), left, ..Self::default() }
    }

    pub(super) fn left(&self) -> usize {
        self.left.len()
    }

    pub(super) fn failure(&self) -> Option<String> {
        self.failure.clone()
    }

    /// Describes the current step, if one is left.
    pub(super) fn describe(&self) -> Option<String> {
        Some(match self.left.front()? {
            Step::Shadow(shadow) => {
                format!("in the shadow of {} of requests: {}", per_cent(shadow.share), describe(self.copies))
            }
            Step::Ab(ab) => format!("answers {} of clients", per_cent(ab.share)),
        })
    }

    /// Returns what the old version's proxies are to pass on to the new version.
    pub(super) fn route(&self, can_take_steps: bool) -> Route {
        if self.failure.is_some() {
            return Route::default();
        }
        let step = if can_take_steps { self.left.front() } else { None };
        match step {
            Some(Step::Shadow(shadow)) => Route { shadow: shadow.share, ..Route::default() },
            Some(Step::Ab(ab)) => Route { ab: Some(ab.clone()), ..Route::default() },
            None => Route { ab: self.passed_ab.clone(), ..Route::default() },
        }
    }

    /// Takes in what each version has served in a round. Without `copies`, the step stands still.
    pub(super) fn follow(
        &mut self,
        new: &Served,
        old: &Served,
        copies: Option<Copies>,
        now: Instant,
    ) -> Option<Progress> {
        if self.failure.is_some() {
            return None;
        }
        self.served_by_new.merge(new);
        self.served_by_old.merge(old);

        let is_ab = matches!(self.left.front(), Some(Step::Ab(_)));
        let progress = match judge_ab(&self.served_by_new, &self.served_by_old) {
            Some(why) if is_ab => Progress::Failed(why),
            _ => self.advance(copies?, now)?,
        };
        if let Progress::Failed(why) = &progress {
            self.failure = Some(why.clone());
        }
        Some(progress)
    }

    fn advance(&mut self, copies: Copies, now: Instant) -> Option<Progress> {
        let step = self.left.front()?;
        self.copies.merge(copies);
        let ends_at = *self.ends_at.get_or_insert(now + self.step_time);
        let is_time_up = now >= ends_at;

        let verdict = match step {
            Step::Shadow(shadow) => judge_shadow(*shadow, self.copies, is_time_up),
            Step::Ab(_) if is_time_up => Verdict::Passed,
            Step::Ab(_) => Verdict::Pending,
        };
        match verdict {
            Verdict::Pending if is_time_up && !self.is_overdue => {
                self.is_overdue = true;
                let copies = describe(self.copies);
                Some(Progress::Overdue(format!(
                    "stays in the shadow until {COPIES_TO_COMPARE} answers could be compared: {copies}"
                )))
            }
            Verdict::Pending => None,
            Verdict::Failed(why) => Some(Progress::Failed(why)),
            Verdict::Passed => self.finish_step(),
        }
    }

    fn finish_step(&mut self) -> Option<Progress> {
        self.ends_at = None;
        let how = match self.left.pop_front()? {
            Step::Shadow(_) => format!("has passed the shadow: {}", describe(self.copies)),
            Step::Ab(ab) => {
                let share = per_cent(ab.share);
                self.passed_ab = Some(ab);
                format!("has answered {share} of clients")
            }
        };
        Some(Progress::Passed(how))
    }
}

fn per_cent(share: Value) -> String {
    words::amount(share, Unit::Share)
}

fn share_of(part: u64, whole: u64) -> Value {
    let millionths = u128::from(part.min(whole)) * ONE as u128 / u128::from(whole.max(1));
    Value::try_from(millionths).unwrap_or(ONE)
}

fn describe(copies: Copies) -> String {
    let Copies { sent, failed, compared, agreed } = copies;
    let agreeing = match compared {
        0 if sent > failed => ", and no answer has a `label` or `score` to compare".to_owned(),
        0 => String::new(),
        _ => format!(", {} agree", per_cent(share_of(agreed, compared))),
    };
    format!("{sent} copied, {failed} with an error or NaN{agreeing}")
}

/// Returns a failure if the new version's error rate is above twice that of the old one beside it, plus 1 %.
fn judge_ab(new: &Served, old: &Served) -> Option<String> {
    let new_rate = share_of(new.errors, new.requests);
    let old_rate = share_of(old.errors, old.requests);
    if new.errors < FAILED_AT_ONCE || new_rate <= 2 * old_rate + ONE / 100 {
        return None;
    }
    Some(format!(
        "{} of its answers are errors, broken streams or NaN, and {} of the old version's",
        per_cent(new_rate),
        per_cent(old_rate)
    ))
}

/// Fails the shadow if over 1 % of the copies have failed, or if at its end too few answers agree with the old version's.
fn judge_shadow(shadow: Shadow, copies: Copies, is_time_up: bool) -> Verdict {
    let fails_too_often = copies.failed.saturating_mul(100) > copies.sent;
    if fails_too_often && (is_time_up || copies.failed >= FAILED_AT_ONCE) {
        return Verdict::Failed(format!("it failed in the shadow: {}", describe(copies)));
    }
    if !is_time_up {
        return Verdict::Pending;
    }

    let Some(required) = shadow.agreement else { return Verdict::Passed };
    if copies.compared < COPIES_TO_COMPARE {
        return Verdict::Pending;
    }
    if share_of(copies.agreed, copies.compared) < required {
        let why = format!("it failed in the shadow: {}, and {} must", describe(copies), per_cent(required));
        return Verdict::Failed(why);
    }
    Verdict::Passed
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn the_shadow_fails_on_errors_at_once_and_on_disagreement_at_its_end() {
        let judge = |agreement, [sent, failed, compared, agreed]: [u64; 4], is_time_up| {
            let copies = Copies { sent, failed, compared, agreed };
            match judge_shadow(Shadow { share: ONE, agreement }, copies, is_time_up) {
                Verdict::Pending => None,
                verdict => Some(verdict == Verdict::Passed),
            }
        };
        assert_eq!(judge(None, [0, 0, 0, 0], true), Some(true));
        assert_eq!(judge(None, [10, 1, 9, 9], false), None);
        assert_eq!(judge(None, [10, 1, 9, 9], true), Some(false));
        assert_eq!(judge(None, [10, 3, 7, 7], false), Some(false));
        assert_eq!(judge(None, [1_000, 3, 997, 0], true), Some(true));
        let least = Some(9 * ONE / 10);
        assert_eq!(judge(least, [19, 0, 19, 19], true), None);
        assert_eq!(judge(least, [20, 0, 20, 18], true), Some(true));
        assert_eq!(judge(least, [20, 0, 20, 17], true), Some(false));
    }

    const EACH: Duration = Duration::from_secs(10);

    fn shadow_then_ab() -> Steps {
        let shadow = Shadow { share: ONE / 10, agreement: None };
        let ab = Ab { share: ONE / 5, by: None };
        Steps { left: [Step::Shadow(shadow), Step::Ab(ab)].into(), step_time: EACH, ..Steps::default() }
    }

    #[test]
    fn each_step_takes_its_time_and_the_clients_of_ab_stay() {
        let mut steps = shadow_then_ab();
        let none = Served::default();
        let start = Instant::now();
        let mut after = |times: u32, may_go_on: bool| {
            let progress = steps.follow(&none, &none, may_go_on.then(Copies::default), start + EACH * times);
            let route = steps.route(true);
            (matches!(progress, Some(Progress::Passed(_))), route.shadow > 0, route.ab.is_some())
        };
        assert_eq!([after(0, false), after(1, true)], [(false, true, false); 2], "it begins once it may");
        assert_eq!([after(2, true), after(2, true)], [(true, false, true), (false, false, true)]);
        assert_eq!([after(3, true), after(9, true)], [(true, false, true), (false, false, true)]);
    }

    #[test]
    fn errors_end_the_ab_step_at_once_and_are_left_to_the_core_otherwise() {
        let mut steps = shadow_then_ab();
        let mut bad = Served::default();
        let good = Served::default();
        bad.requests = 10;
        bad.errors = 5;
        assert!(steps.follow(&bad, &good, None, Instant::now()).is_none(), "no client sees the shadow");
        steps.left.pop_front();
        assert!(matches!(steps.follow(&bad, &good, None, Instant::now()), Some(Progress::Failed(_))));
        assert!(steps.failure().is_some() && steps.route(true).ab.is_none());
        assert!(Steps::default().follow(&bad, &good, Some(Copies::default()), Instant::now()).is_none());
    }
}
