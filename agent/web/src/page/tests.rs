//! Tests the HTML that is rendered from a snapshot of the fleet.

use groundswell_api::rollouts::RolloutRecord;
use groundswell_daemon::control::Backend;
use groundswell_daemon::control::testing::{FakeBackend, large_fleet};
use groundswell_explain::explain_with;
use groundswell_explain::model::releases::Releases;
use groundswell_history::audit::{Entry, Kind};

use super::*;

const HOSTILE: &str = "<script>alert(\"x\")</script>";

async fn snapshot(machines: u32) -> (Snapshot, Vec<Step>) {
    let (node, steps) = large_fleet(machines, 0);
    let agent = groundswell_api::messages::AgentStatus {
        node,
        now_unix_ms: 600_000,
        ..FakeBackend::default().status().await
    };
    (Snapshot { agent, releases: Releases::default(), records: [].into(), entries: [].into() }, steps)
}

fn pages(snapshot: &Snapshot, steps: &[Step], address: &Address) -> [String; 4] {
    let wording = Wording::sample();
    let view = View::new(snapshot, &wording, Mode::Operator, None);
    let details = Details { steps: Arc::new(steps.to_vec()), ..Details::default() };
    let id = snapshot.agent.node.rollouts[0].rollout.to_string();
    [Name::Overview, Name::Rollout, Name::Machines, Name::History].map(|page| {
        Page::new(&view, &Address { page, id: id.clone(), ..address.clone() }, &details).live(true)
    })
}

#[tokio::test]
async fn text_of_users_stays_text_on_every_page() {
    let (mut snapshot, steps) = snapshot(12).await;
    let status = &mut snapshot.agent.node;
    let hostile = || HOSTILE.to_owned();
    status.fleet_name = hostile();
    status.members[0].enrolment.zone = hostile();
    status.members[0].enrolment.ring = hostile();
    let web = &mut status.rollouts[0];
    web.version = hostile();
    web.note = hostile();
    web.votes[0].note = format!("`{HOSTILE}`");
    snapshot.records = [RolloutRecord::of(web)].into();
    snapshot.entries = [Entry { rollout: Some(web.rollout), ..Entry::new(Kind::Command, hostile()) }].into();
    let address = Address { search: hostile(), ..Address::default() };
    for page in
        pages(&snapshot, &steps, &address).into_iter().chain([status_file(&snapshot, &Wording::sample())])
    {
        assert!(
            page.contains("&lt;script&gt;") && !page.contains("<script>") && !page.contains("alert(\""),
            "{page}"
        );
    }
}

#[tokio::test]
async fn a_rollout_is_explained_in_the_words_of_the_command_line() {
    let (snapshot, steps) = snapshot(12).await;
    let status = &snapshot.agent.node;
    let [_, page, ..] = pages(&snapshot, &steps, &Address::default());
    for line in explain_with(status, &status.rollouts[0], &Wording::sample()).lines() {
        assert!(page.contains(&parts::sentence(line).into_string()), "{line}");
    }
    let file = rollout_file(&snapshot, &Wording::sample(), status.rollouts[0].rollout, &steps);
    assert!(file.contains("Adoption") && !file.contains("<script") && !file.contains("<a "));
}

#[tokio::test]
async fn pages_of_the_largest_fleet_are_small_and_hide_no_failure() {
    let (snapshot, steps) = snapshot(100_000).await;
    let all = pages(&snapshot, &steps, &Address::default());
    assert!(all.iter().all(|page| page.len() < 200_000), "{:?}", all.each_ref().map(String::len));
    // The one machine that failed has rank 1,000, and shares row 4 with 249 healthy ones.
    let heat = all[1].split("Heat map").nth(1).unwrap();
    let failed = heat.split("class=\"s9\" d=\"").nth(1).unwrap().split('"').next().unwrap();
    assert!(failed.contains(" 4.5H") && failed.matches('M').count() == 1, "{failed}");
    assert!(all[1].contains("First failures"));
    let [_, last, machines, _] =
        pages(&snapshot, &steps, &Address { from: Some(usize::MAX), ..Address::default() });
    assert!(last.contains("A row for each machine") && machines.contains("Rows 100000 to 100000"));
}
