//! Agents are killed with SIGKILL at critical moments. Every node must end on a good slot.

use std::path::Path;

use groundswell_lab::demo::publisher::Draft;
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::trust::plan::Plan;
use groundswell_release::directory::ReleaseDirectory;

use super::drafts::{PAYLOAD_BYTES, begin, offline};
use super::trees;
use crate::support::{Fleet, until};

#[test]
fn a_new_leader_completes_the_rollout_after_the_leader_is_killed() {
    let mut fleet = begin(4);
    let release = fleet.publish_tree("1.0", 1, &[], trees::plan());
    let opened = fleet.watch_stage(release.rollout(), Stage::Trial);
    let canary = opened.next();
    let rollout = fleet.rollout(canary, release.rollout()).expect("known");
    let leader = fleet.place_of(&rollout.leader);
    fleet.kill(leader);
    let others: Vec<usize> = fleet.all().into_iter().filter(|index| *index != leader).collect();
    if leader != canary {
        // The leader had not begun its trial, so it is replaced and the rollout completes without it.
        fleet.until_installed("1.0", &others);
        let after = fleet.rollout(others[0], release.rollout()).expect("kept");
        assert!(after.term > rollout.term, "another term");
    }
    fleet.start(leader);
    fleet.until_installed("1.0", &fleet.all());
}

#[test]
fn a_publisher_may_die_after_the_first_copies() {
    let mut fleet = offline(4);
    let release = fleet.signed(&fleet.draft("1.0", 1));
    // The publisher is ranked last, so the fleet does not wait for its trial.
    let ranked = fleet.rank_order(&release);
    let slow = &ranked[..2];
    let first = ranked[2];
    let publisher = ranked[3];
    for index in slow {
        slow_download(&fleet, *index, 60_000);
    }
    fleet.start_all();
    let staged = fleet.watch_stage(release.rollout(), Stage::Staged);
    fleet.publish_to(&release, publisher);
    while staged.next() != first {}
    for index in slow {
        let rollout = fleet.rollout(*index, release.rollout()).expect("known");
        assert_eq!(rollout.my_stage, Stage::Fetching, "the slow nodes are still fetching");
    }
    fleet.kill(publisher);
    fleet.until_installed("1.0", &ranked[..3]);
}

#[test]
fn an_agent_killed_during_a_fetch_resumes_it() {
    const BYTES: usize = 8 * PAYLOAD_BYTES;
    let mut fleet = offline(4);
    slow_download(&fleet, 2, 600_000);
    fleet.start_all();
    let release = fleet.signed(&fleet.draft_with_size("1.0", 1, BYTES));
    fleet.publish_to(&release, 0);
    until("half of the bytes are there", || {
        let status = fleet.machine(2).status();
        let bytes = u64::try_from(BYTES).expect("fits");
        status.is_some_and(|status| {
            // The index comes first; the chunks are most of it.
            let mut transfers = status.transfers.iter().filter(|transfer| transfer.bytes >= bytes);
            transfers.any(|transfer| transfer.done_bytes > bytes / 2)
        })
    });
    fleet.kill(2);
    assert_eq!(fleet.active_version(2), None, "a partial download is not activated");
    fleet.start(2);
    fleet.until_installed("1.0", &fleet.all());
    let fetched = fleet.status(2).counters.downloaded_bytes;
    let all = u64::try_from(BYTES).expect("fits");
    assert!(fetched < all * 3 / 4, "{fetched} of {all} bytes were fetched again");
}

#[test]
fn an_agent_killed_during_staging_activation_or_trial_ends_on_a_good_slot() {
    let mut fleet = begin(4);
    let mut before = fleet.publish_tree("1.0", 1, &[], trees::plan());
    fleet.until_installed("1.0", &fleet.all());
    let moments = [Stage::Staging, Stage::Activating, Stage::Trial];
    for (sequence, moment) in (2..).zip(moments) {
        let version = format!("{sequence}.0");
        let release = fleet.signed(&draft_with_delta(&fleet, &version, sequence, before.path()));
        let killed = kill_at(&mut fleet, &release, moment);
        let held = fleet.active_version(killed).expect("a version");
        let good = [before.manifest().version.clone(), version.clone()];
        assert!(good.contains(&held), "killed at {moment:?}, it holds {held}");
        fleet.start(killed);
        fleet.until_installed(&version, &fleet.all());
        before = release;
    }
}

fn draft_with_delta(fleet: &Fleet, version: &str, sequence: u64, earlier: &Path) -> Draft {
    let plan = Plan { trial_s: 2, ..trees::plan() };
    Draft { from: vec![earlier.to_owned()], plan, ..fleet.draft(version, sequence) }
}

/// Publishes a release and kills the first agent that reaches `moment` with it.
fn kill_at(fleet: &mut Fleet, release: &ReleaseDirectory, moment: Stage) -> usize {
    let reached = fleet.watch_stage(release.rollout(), moment);
    fleet.publish_to(release, 0);
    let first = reached.next();
    fleet.kill(first);
    first
}

/// Limits an agent's download rate. Call before starting it.
fn slow_download(fleet: &Fleet, index: usize, bytes_per_second: u64) {
    fleet.machine(index).prepend(&format!("transfer.download = '{bytes_per_second} B/s'"));
}
