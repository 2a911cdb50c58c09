//! Tests a member outside the jury against jurors on a network in memory.

use std::assert_matches;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use groundswell_protocol::facts::{Failure, VoteState};
use groundswell_protocol::node::event::Hold;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::Tally;
use groundswell_release::sample::{self, node};

use super::*;
use crate::calls::memory::MemoryNetwork;
use crate::calls::{Call, Request as _};
use crate::promotion::absent_jurors;

/// It asks the twelve jurors from seat 0 on.
const MEMBER: u8 = 96;
const FAILED: VoteState = VoteState::Failed(Failure::Doubt);

fn counted(votes: &[VoteState]) -> RolloutStatus {
    sample::opened(sample::rollout("web", 1), 3, votes)
}

fn at_member() -> Status {
    let mut rollout = RolloutStatus { tally: Tally::default(), ..counted(&[]) };
    for ballot in &mut rollout.ballots {
        ballot.fresh = false;
    }
    Status { node: node(MEMBER), ..sample::large_status(100, vec![rollout]) }
}

#[derive(Default)]
struct Jury {
    network: MemoryNetwork,
    views: JurorViews,
    answer_sizes: Arc<Mutex<Vec<usize>>>,
}

impl Jury {
    fn seat(&self, juror: u8, rollout: RolloutStatus) {
        let status = Status { node: node(juror), ..sample::status(vec![rollout]) };
        let sizes = Arc::clone(&self.answer_sizes);
        self.network.serve(node(juror), move |incoming| {
            let Call::JurorView { rollout, known } = incoming.call else { panic!("another call") };
            let view = JurorView::of(status.clone(), &ViewRequest { rollout, known });
            let answer = ViewRequest::answer(&view).unwrap();
            sizes.lock().unwrap().push(answer.len());
            std::future::ready(Ok(answer))
        });
    }

    async fn show(&self, mut status: Status) -> RolloutStatus {
        self.views.complete(&self.network.transport(node(MEMBER)), &mut status, |_| true).await;
        status.rollouts.remove(0)
    }
}

#[tokio::test(start_paused = true)]
async fn votes_come_from_the_first_juror_that_answers() {
    let jury = Jury::default();
    let held = RolloutStatus { hold: Hold::Failures, ..counted(&[VoteState::Healthy, FAILED]) };
    jury.network.serve(node(0), |_| std::future::pending());
    jury.seat(1, sample::rollout("other", 1));
    jury.seat(7, held.clone());
    assert_eq!(jury.show(at_member()).await, held);
}

#[tokio::test(start_paused = true)]
async fn a_juror_neither_opens_nor_ends_a_rollout() {
    let jury = Jury::default();
    jury.seat(0, RolloutStatus { ending: Some(Ending::Done), hold: Hold::Ended, open: 13, ..counted(&[]) });
    assert_eq!(jury.show(at_member()).await, counted(&[]));
}

#[tokio::test(start_paused = true)]
async fn unchanged_votes_travel_once_and_an_outdated_view_is_dropped() {
    let jury = Jury::default();
    let healthy = counted(&[VoteState::Healthy; 3]);
    jury.seat(0, healthy.clone());
    for pause_s in [0, 3, 3] {
        assert_eq!(jury.show(at_member()).await, healthy);
        tokio::time::advance(Duration::from_secs(pause_s)).await;
    }
    let sizes = jury.answer_sizes.lock().unwrap().clone();
    assert_matches!(sizes[..], [first, second] if second < first, "{sizes:?}");

    jury.network.disconnect(node(0));
    assert!(lacks_votes(&at_member(), &jury.show(at_member()).await));
}

#[tokio::test(start_paused = true)]
async fn one_juror_brings_about_no_waiver_or_abort_that_the_next_contradicts() {
    let mut cut_off = counted(&[]);
    for ballot in &mut cut_off.ballots[1..] {
        ballot.fresh = false;
    }
    for alarming in [cut_off.clone(), counted(&[FAILED; 3])] {
        let jury = Jury::default();
        jury.seat(0, alarming);
        jury.seat(1, counted(&[VoteState::Trying]));
        assert_eq!(jury.show(at_member()).await, counted(&[VoteState::Trying]));
    }

    let jury = Jury::default();
    jury.seat(0, cut_off);
    assert_eq!(absent_jurors(&jury.show(at_member()).await).len(), 11);
}

#[tokio::test(start_paused = true)]
async fn a_juror_and_a_small_fleet_ask_nobody() {
    let jury = Jury::default();
    jury.seat(0, counted(&[]));
    jury.show(Status { node: node(3), ..at_member() }).await;
    let mut small = at_member();
    small.members.truncate(64);
    jury.show(small).await;
    assert!(jury.answer_sizes.lock().unwrap().is_empty());
}
