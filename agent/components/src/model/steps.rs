//! The steps of a model's trial that come before its shares of connections: shadow, then A/B.

use std::collections::VecDeque;
use std::time::Duration;

use groundswell_protocol::facts::health::{Health, HealthReport};
use groundswell_protocol::measure::{ONE, Value};
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_release::definition::{Ab, Shadow};
use groundswell_running::model::control::{Copies, Route, Served};
use tokio::time::Instant;

use super::per_cent;
use crate::shares::Shares;
use crate::version::Version;
use crate::worker::Worker;

const COPIES_TO_COMPARE: u64 = 20;
/// With this many failures a step does not wait for its end.
const FAILED_AT_ONCE: u64 = 3;

enum Step {
    Shadow(Shadow),
    Ab(Ab),
}

pub(super) struct Steps {
    /// The current one first.
    left: VecDeque<Step>,
    each: Duration,
    /// `None` until the current one has begun.
    ends_at: Option<Instant>,
    /// Its clients stay with the new version while the shares rise.
    passed_ab: Option<Ab>,
    copies: Copies,
    /// The shadow's time is up, and too few answers could be compared.
    is_overdue: bool,
    /// By the new version and the old one, since the switch.
    served: [Served; 2],
    failure: Option<String>,
}

fn share_of(part: u64, whole: u64) -> Value {
    Value::try_from(u128::from(part.min(whole)) * ONE as u128 / u128::from(whole.max(1))).unwrap_or(ONE)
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

/// A plan's rules take minutes, and the next step would give the version more clients meanwhile.
fn judge_errors([new, old]: &[Served; 2]) -> Option<String> {
    let (of_new, of_old) = (share_of(new.errors, new.requests), share_of(old.errors, old.requests));
    (new.errors >= FAILED_AT_ONCE && of_new > 2 * of_old + ONE / 100).then(|| {
        format!(
            "{} of its answers are errors or NaN, and {} of the old version's",
            per_cent(of_new),
            per_cent(of_old)
        )
    })
}

/// `None` while the step goes on.
fn judge_shadow(shadow: Shadow, copies: Copies, is_time_up: bool) -> Option<Result<(), String>> {
    if copies.failed.saturating_mul(100) > copies.sent && (is_time_up || copies.failed >= FAILED_AT_ONCE) {
        return Some(Err(format!("it failed in the shadow: {}", describe(copies))));
    }
    match shadow.agreement {
        _ if !is_time_up => None,
        Some(_) if copies.compared < COPIES_TO_COMPARE => None,
        Some(least) if share_of(copies.agreed, copies.compared) < least => {
            Some(Err(format!("it failed in the shadow: {}, and {} must", describe(copies), per_cent(least))))
        }
        _ => Some(Ok(())),
    }
}

impl Worker {
    /// Divides the trial among the steps and shares. The old version stays for all of it.
    pub(crate) fn plan_steps(&mut self, version: &Version, manifest: Option<&Manifest>) {
        (self.model.steps, self.model.unread, self.model.other_posts, self.model.was_asked) =
            (None, 0, 0, false);
        let Some((model, manifest)) =
            version.definition.model.as_ref().zip(manifest.filter(|one| !one.rolls_back))
        else {
            return;
        };
        let left: VecDeque<_> =
            model.shadow.map(Step::Shadow).into_iter().chain(model.ab.clone().map(Step::Ab)).collect();
        let shares = Shares::after_steps(&manifest.plan, left.len());
        let (ends_at, passed_ab, copies, is_overdue, served, failure) = Default::default();
        self.model.steps = Some(Steps {
            left,
            each: shares.step(),
            ends_at,
            passed_ab,
            copies,
            is_overdue,
            served,
            failure,
        });
        self.shares = Some(shares);
    }

    /// If both versions have ended with the agent or the machine, the steps need the old one again.
    pub(crate) async fn restart_old_model(&mut self, version: &Version) {
        let is_interrupted = self.model.steps.is_some()
            && self.supervisor.current().is_none()
            && version.definition.can_split_traffic();
        let Some(old) = self.version_before(version.tree).filter(|_| is_interrupted) else { return };
        if let Err(error) = async { self.run_version(&self.load(old).await?, false).await }.await {
            self.warn(format!("{} is tried without the old version beside it: {error}", version.name)).await;
            self.supervisor.pause().await;
        }
    }

    pub(crate) fn forget_steps(&mut self) {
        self.model.steps = None;
    }

    /// Whether the shares must wait.
    pub(crate) fn has_steps_left(&self) -> bool {
        self.model.steps.as_ref().is_some_and(|steps| !steps.left.is_empty())
            && self.supervisor.share() == Some(0)
            && self.supervisor.previous().is_some_and(|previous| previous.program.is_proxy)
    }

    pub(super) fn route(&self) -> Route {
        let mut route = Route { closes: self.supervisor.share() == Some(100), ..Route::default() };
        let Some(steps) =
            self.model.steps.as_ref().filter(|steps| steps.failure.is_none() && self.probing.is_healthy)
        else {
            return route;
        };
        match steps.left.front().filter(|_| self.has_steps_left()) {
            Some(Step::Shadow(shadow)) => route.shadow = shadow.share,
            Some(Step::Ab(ab)) => route.ab = Some(ab.clone()),
            None => route.ab.clone_from(&steps.passed_ab),
        }
        route
    }

    pub(super) fn describe_step(&self) -> Option<String> {
        let steps = self.model.steps.as_ref().filter(|_| self.has_steps_left())?;
        Some(match steps.left.front()? {
            Step::Shadow(shadow) => {
                format!("in the shadow of {} of requests: {}", per_cent(shadow.share), describe(steps.copies))
            }
            Step::Ab(ab) => format!("answers {} of clients", per_cent(ab.share)),
        })
    }

    /// `served` is of the new version and the old one.
    pub(super) async fn follow_errors(&mut self, served: [&Served; 2]) {
        let has_old = self.supervisor.previous().is_some_and(|previous| previous.program.is_proxy);
        let Some(steps) = self.model.steps.as_mut().filter(|steps| has_old && steps.failure.is_none()) else {
            return;
        };
        steps.served.iter_mut().zip(served).for_each(|(all, more)| all.merge(more));
        if let Some(why) =
            judge_errors(&steps.served).filter(|_| !matches!(steps.left.front(), Some(Step::Shadow(_))))
        {
            steps.failure = Some(why.clone());
            self.warn(format!("{}: {why}", self.current_name())).await;
        }
    }

    pub(super) async fn follow_steps(&mut self, copies: Copies) {
        let may_go_on = self.has_steps_left() && self.probing.is_healthy;
        let Some(steps) = self.model.steps.as_mut().filter(|steps| may_go_on && steps.failure.is_none())
        else {
            return;
        };
        steps.copies.merge(copies);
        let is_time_up = Instant::now() >= *steps.ends_at.get_or_insert(Instant::now() + steps.each);
        let outcome = match steps.left.front() {
            Some(Step::Shadow(shadow)) => judge_shadow(*shadow, steps.copies, is_time_up),
            _ => is_time_up.then_some(Ok(())),
        };
        match outcome {
            None if is_time_up && !steps.is_overdue => {
                steps.is_overdue = true;
                let (copies, name) = (describe(steps.copies), self.current_name());
                let why = format!(
                    "{name} stays in the shadow until {COPIES_TO_COMPARE} answers could be compared: {copies}"
                );
                self.note(ServiceStep::Traffic, why).await;
            }
            None => {}
            Some(Err(why)) => {
                steps.failure = Some(why.clone());
                self.warn(format!("{}: {why}", self.current_name())).await;
            }
            Some(Ok(())) => {
                steps.ends_at = None;
                let passed = match steps.left.pop_front() {
                    Some(Step::Ab(ab)) => {
                        format!("has answered {} of clients", per_cent(steps.passed_ab.insert(ab).share))
                    }
                    _ => format!("has passed the shadow: {}", describe(steps.copies)),
                };
                self.note(ServiceStep::Traffic, format!("{} {passed}", self.current_name())).await;
                self.begin_shares().await;
            }
        }
    }

    pub(crate) fn judge_steps(&self, report: &mut HealthReport) {
        if let Some(why) = self.model.steps.as_ref().and_then(|steps| steps.failure.clone()) {
            (report.health, report.note) = (Health::Unhealthy, why);
        } else if let Some(step) = self.describe_step().filter(|_| report.health == Health::Unknown) {
            report.note = step;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_shadow_fails_on_errors_at_once_and_on_disagreement_at_its_end() {
        let judge = |agreement, [sent, failed, compared, agreed]: [u64; 4], is_time_up| {
            let copies = Copies { sent, failed, compared, agreed };
            judge_shadow(Shadow { share: ONE, agreement }, copies, is_time_up).map(|outcome| outcome.is_ok())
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
}
