//! An agent's history of retired rollouts, and its metrics, after a restart.

use super::drafts::begin;
use super::trees::{self, BAD_FILE};
use crate::support::{block_on, until};

#[test]
fn rollout_history_and_stop_reasons_survive_a_restart() {
    let mut fleet = begin(3);
    fleet.publish_tree("1.0", 1, &[], trees::plan());
    fleet.until_installed("1.0", &fleet.all());
    let draft = fleet.draft("2.0", 2);
    std::fs::write(draft.tree.join(BAD_FILE), "").expect("a bad tree");
    let bad = fleet.signed(&draft);
    fleet.publish_to(&bad, 1);
    until("2.0 is stopped", || fleet.rollout(1, bad.rollout()).is_some_and(|bad| bad.stopped_why.is_some()));
    fleet.publish_tree("3.0", 3, &[], trees::plan());
    fleet.until_installed("3.0", &fleet.all());
    until("the fleet no longer keeps 2.0", || fleet.rollout(1, bad.rollout()).is_none());

    fleet.kill(1);
    fleet.start(1);
    fleet.until_ready();
    let list = fleet.exits("rollout list --all @n02", 0);
    let lines: Vec<&str> = list.lines().skip(1).collect();
    for (line, expected) in
        lines.iter().zip([["files 3.0", "done"], ["files 2.0", "stopped"], ["files 1.0", "done"]])
    {
        assert!(expected.iter().all(|word| line.contains(word)), "{expected:?} in {list}");
    }
    assert_eq!(lines.len(), 3, "{list}");
    let shown = fleet.exits("rollout show 2.0 @n02", 1);
    assert!(shown.contains("enough nodes failed (machine ") && shown.contains("1 failed"), "{shown}");
    let explained = fleet.exits("rollout explain 2.0 --json @n02", 1);
    assert!(
        explained.contains("\"ending\": \"stopped\"") && explained.contains("\"explanation\""),
        "{explained}"
    );

    let metrics = block_on(fleet.client(1).metrics()).expect("metrics");
    for line in [
        "groundswell_policy_version 1",
        "groundswell_census_members 3",
        "groundswell_component_info{component=\"files\",version=\"3.0\"} 1",
    ] {
        assert!(metrics.lines().any(|it| it == line), "no line {line:?} in\n{metrics}");
    }
}
