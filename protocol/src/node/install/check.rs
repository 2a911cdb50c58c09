//! Runs the ring's check when enough jurors ask for it, and puts the result into this node's vote.

use super::{Install, Installer};
use crate::bounds::CHECK_EXTRA;
use crate::facts::VoteState;
use crate::identity::NodeId;
use crate::node::event::Stage;
use crate::node::outbox::Outbox;
use crate::small_map::SmallSet;
use crate::time::{Span, Time};
use crate::trust::names::to_note;
use crate::trust::rings::CheckResult;

#[derive(Debug, Default)]
pub(super) struct CheckRun {
    asked_by: SmallSet<NodeId>,
    /// While it runs.
    answer_by: Option<Time>,
    result: Option<CheckResult>,
}

impl Install {
    pub(in crate::node) fn note_check_request(&mut self, juror: NodeId) {
        if self.stage == Stage::Healthy {
            self.check.get_or_insert_default().asked_by.insert(juror);
        }
    }

    pub(in crate::node) fn handle_checked(&mut self, result: &CheckResult) {
        if let Some(run) = self.check.as_mut().filter(|run| run.answer_by.is_some()) {
            run.answer_by = None;
            run.result = Some(CheckResult { passed: result.passed, note: to_note(&result.note) });
        }
    }
}

impl<O: Outbox> Installer<'_, O> {
    /// Every later `Healthy` vote repeats it, also after a restart.
    pub(super) fn check_result(&self) -> Option<Box<CheckResult>> {
        let voted = self.my_vote().and_then(|vote| vote.check.clone());
        voted.or_else(|| self.state().check.as_ref()?.result.clone().map(Box::new))
    }

    pub(super) fn check_if_asked(&mut self) {
        let rollout = self.node.rollouts.at(self.position);
        let Some(run) = &rollout.install.check else { return };
        let Some(vote) = self.my_vote().filter(|vote| vote.check.is_none()) else { return };
        if run.result.is_some() {
            self.ensure_vote_with(VoteState::Healthy, vote.beat.saturating_add(2));
        } else if let Some(answer_by) = run.answer_by {
            if self.now >= answer_by {
                let note = "the check did not end in time".to_owned();
                self.state_mut().handle_checked(&CheckResult { passed: false, note });
            }
        } else if run.asked_by.len() >= rollout.roster.quorum.stoppers() as usize {
            let ring = rollout.my_rank.map(|rank| rollout.roster.ring_at(rank));
            let Some(check) = ring.and_then(|ring| rollout.manifest.plan.check_of(ring)) else { return };
            self.out.run_check(rollout.id, &rollout.manifest.component, rollout.manifest.tree, check);
            let answer_by = self.now + Span::seconds(check.timeout_s.into()) + CHECK_EXTRA;
            self.state_mut().check.iter_mut().for_each(|run| run.answer_by = Some(answer_by));
        }
    }
}
