//! Finds a juror that answers, and keeps its view for a moment.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout, timeout_at};

use super::{JurorView, ViewRequest, lacks_votes};
use crate::calls::Caller;

const LIVE_FRESH_FOR: Duration = Duration::from_secs(2);
const ENDED_FRESH_FOR: Duration = Duration::from_secs(60);
/// How long a juror has before the next is asked too.
const STAGGER: Duration = Duration::from_millis(400);
/// How long the views of all rollouts may delay a status.
const TIME_LIMIT: Duration = Duration::from_secs(6);
/// A jury that still decides lacks at most 21 jurors.
const JURORS_TRIED_MAX: usize = 24;
const ROLLOUTS_AT_ONCE: usize = 4;

/// The views that one tool has fetched.
#[derive(Debug, Default)]
pub struct JurorViews(Mutex<BTreeMap<RolloutId, Fetched>>);

#[derive(Debug)]
struct Fetched {
    at: Instant,
    /// What the tool's own agent knew then.
    ending: Option<Ending>,
    open: u32,
    answer: Option<Answer>,
    /// How often no juror has answered.
    failures: usize,
}

#[derive(Debug)]
struct Answer {
    juror: NodeId,
    view: JurorView,
}

impl JurorViews {
    /// Adds a juror's view to each wanted rollout that [lacks votes](lacks_votes). It still does if no juror answers.
    pub async fn complete(
        &self,
        caller: &impl Caller,
        status: &mut Status,
        is_wanted: impl Fn(&RolloutStatus) -> bool,
    ) {
        let mut kept = self.0.lock().await;
        kept.retain(|id, _| status.rollouts.iter().any(|rollout| rollout.rollout == *id));

        let mut wanted = Vec::new();
        for (index, rollout) in status.rollouts.iter().enumerate() {
            if is_wanted(rollout) && lacks_votes(status, rollout) {
                wanted.push(index);
            }
        }
        // If the time runs out, it is those that have ended that go without.
        wanted.sort_by_key(|index| status.rollouts[*index].ending.is_some());

        let deadline = Instant::now() + TIME_LIMIT;
        let mut searches = Vec::new();
        for index in &wanted {
            let rollout = &status.rollouts[*index];
            let earlier = kept.get(&rollout.rollout);
            if !earlier.is_some_and(|earlier| earlier.is_fresh(rollout)) {
                searches.push(Search { caller, status, rollout, earlier, deadline }.run());
            }
        }
        let fetched: Vec<_> =
            futures::stream::iter(searches).buffer_unordered(ROLLOUTS_AT_ONCE).collect().await;
        kept.extend(fetched);

        for index in wanted {
            let rollout = &mut status.rollouts[index];
            if let Some(Fetched { answer: Some(answer), .. }) = kept.get(&rollout.rollout) {
                answer.view.apply_to(rollout);
            }
        }
    }
}

impl Fetched {
    fn is_fresh(&self, rollout: &RolloutStatus) -> bool {
        let fresh_for = if self.ending.is_some() { ENDED_FRESH_FOR } else { LIVE_FRESH_FOR };
        self.ending == rollout.ending && self.open == rollout.open && self.at.elapsed() < fresh_for
    }
}

/// One search for a view of one rollout.
struct Search<'a, C> {
    caller: &'a C,
    status: &'a Status,
    rollout: &'a RolloutStatus,
    earlier: Option<&'a Fetched>,
    deadline: Instant,
}

impl<C: Caller> Search<'_, C> {
    async fn run(self) -> (RolloutId, Fetched) {
        let answer = self.find_answer().await;
        let failures = self.earlier_failures() + usize::from(answer.is_none());
        let RolloutStatus { rollout, ending, open, .. } = *self.rollout;
        (rollout, Fetched { at: Instant::now(), ending, open, answer, failures })
    }

    async fn find_answer(&self) -> Option<Answer> {
        let mut jurors = self.jurors();
        let first = timeout_at(self.deadline, self.ask_in_turn(&jurors)).await.ok()??;
        if !first.view.is_alarming(self.rollout) {
            return Some(first);
        }

        // This juror may be cut off, or lie. The time begins anew, so that a late answer cannot prevent a second one.
        jurors.retain(|juror| *juror != first.juror);
        match timeout(TIME_LIMIT, self.ask_in_turn(&jurors)).await {
            Ok(Some(second)) => Some(second),
            _ => Some(first),
        }
    }

    fn earlier_failures(&self) -> usize {
        self.earlier.map_or(0, |earlier| earlier.failures)
    }

    fn earlier_answer(&self) -> Option<&Answer> {
        self.earlier?.answer.as_ref()
    }

    /// Returns whom to ask, the likeliest to answer first.
    fn jurors(&self) -> Vec<NodeId> {
        let mut ballots = self.rollout.ballots.clone();
        // Members begin at different seats, and at others after a failure.
        let seat = usize::from(self.status.node.0[0]) + self.earlier_failures() * JURORS_TRIED_MAX;
        let seat = seat.checked_rem(ballots.len()).unwrap_or(0);
        ballots.rotate_left(seat);

        let last = self.earlier_answer().map(|answer| answer.juror);
        let linked = self.status.members.iter().filter(|member| member.linked);
        let linked: Vec<NodeId> = linked.map(|member| member.enrolment.node).collect();
        ballots.sort_by_key(|ballot| {
            let is_behind = ballot.open < self.rollout.open;
            (Some(ballot.juror) != last, !linked.contains(&ballot.juror), !ballot.fresh, is_behind)
        });
        ballots.iter().take(JURORS_TRIED_MAX).map(|ballot| ballot.juror).collect()
    }

    /// Returns the first answer. A juror that is slow does not keep the next from being asked.
    async fn ask_in_turn(&self, jurors: &[NodeId]) -> Option<Answer> {
        let known = self.earlier_answer().map(|answer| answer.view.page_digests()).unwrap_or_default();
        let request = ViewRequest { rollout: self.rollout.rollout, known };
        let mut calls = FuturesUnordered::new();
        for juror in jurors {
            calls.push(self.ask(*juror, &request));
            if let Ok(Some(Some(answer))) = timeout(STAGGER, calls.next()).await {
                return Some(answer);
            }
        }
        while let Some(answer) = calls.next().await {
            if answer.is_some() {
                return answer;
            }
        }
        None
    }

    async fn ask(&self, juror: NodeId, request: &ViewRequest) -> Option<Answer> {
        let mut view = self.caller.ask(juror, request).await.ok()??;
        if let Some(earlier) = self.earlier_answer() {
            view.fill_from(&earlier.view);
        }
        Some(Answer { juror, view })
    }
}
