//! Good releases, a bad release, and a node that joins later.

use groundswell_lab::demo::publisher::Draft;
use groundswell_protocol::node::status::RolloutStatus;

use super::drafts::begin;
use super::trees::{self, BAD_FILE};
use crate::support::Fleet;

#[test]
fn a_release_published_to_any_agent_reaches_every_node() {
    let fleet = begin(4);
    let first = fleet.publish_tree("1.0", 1, &[], trees::plan());
    fleet.until_installed("1.0", &fleet.all());

    let draft = Draft { from: vec![first.path().to_owned()], ..fleet.draft("2.0", 2) };
    let second = fleet.signed(&draft);
    let delta = second.manifest().deltas.first().expect("a delta").bytes;
    assert!(delta < second.manifest().bytes / 2, "{delta} of {}", second.manifest().bytes);
    let before = total_uploaded(&fleet);
    fleet.publish_to(&second, 3);
    fleet.until_installed("2.0", &fleet.all());
    let moved: u64 = total_uploaded(&fleet) - before;
    assert!(moved <= 4 * delta, "each of the others fetched the delta of {delta} once, {moved} bytes moved");
    assert_duplicate_sequence_is_refused(&fleet);
}

/// Releases with the same sequence stop each other, so `publish` refuses a duplicate up front.
fn assert_duplicate_sequence_is_refused(fleet: &Fleet) {
    let duplicate = fleet.signed(&fleet.draft("2.0.1", 2));
    let publish = format!("release publish {} @n02", duplicate.path().display());
    fleet.says(&publish, 6, &["another release of files with sequence 2", "--from"]);

    assert!(fleet.rollout(1, duplicate.rollout()).is_none());
}

fn total_uploaded(fleet: &Fleet) -> u64 {
    let mut sent = 0;
    for index in fleet.all() {
        sent += fleet.status(index).counters.uploaded_bytes;
    }
    sent
}

#[test]
fn a_bad_release_is_reverted_and_a_fix_can_follow_at_once() {
    let fleet = begin(4);
    let first = fleet.publish_tree("1.0", 1, &[], trees::plan());
    fleet.until_installed("1.0", &fleet.all());

    let draft = Draft { from: vec![first.path().to_owned()], ..fleet.draft("2.0", 2) };
    std::fs::write(draft.tree.join(BAD_FILE), "").expect("a bad tree");
    let bad = fleet.signed(&draft);
    fleet.publish_to(&bad, 1);
    fleet.until_taken_back(&bad, "1.0");
    let rollout = fleet.rollout(0, bad.rollout()).expect("kept");
    assert!(rollout.open <= 2, "one canary and one replacement, not {}", rollout.open);
    assert!(failures(&rollout) >= 1 && failures(&rollout) <= 2, "{:?}", rollout.votes);

    fleet.publish_tree("3.0", 3, &[&first], trees::plan());
    fleet.until_installed("3.0", &fleet.all());
}

fn failures(rollout: &RolloutStatus) -> usize {
    use groundswell_protocol::facts::VoteState;
    rollout.votes.iter().filter(|vote| matches!(vote.state, Some(VoteState::Failed(_)))).count()
}

#[test]
#[ignore = "long"]
fn a_node_enrolled_later_installs_the_done_release() {
    let mut fleet = begin(3);
    fleet.publish_tree("1.0", 1, &[], trees::plan());
    fleet.until_installed("1.0", &[0, 1, 2]);
    let late = fleet.add_member("n04");
    fleet.until_installed("1.0", &[late]);
    fleet.publish_tree("2.0", 2, &[], trees::plan());
    fleet.until_installed("2.0", &fleet.all());
    let rollout = fleet.status(0).node.rollouts;
    let members = rollout.iter().find(|rollout| rollout.version == "2.0").map(|rollout| rollout.members);
    assert_eq!(members, Some(4), "the next release counts it");
}
