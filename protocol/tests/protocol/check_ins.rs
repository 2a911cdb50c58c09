//! What a check-in carries, and what it costs. Releases from a file.

use groundswell_protocol::device::message::Line;
use groundswell_protocol::device::patch::Table;
use groundswell_protocol::facts::{Fact, Statement};
use groundswell_protocol::node::event::Stage;
use groundswell_protocol::node::{Input, InputVerdict};
use groundswell_protocol::time::Span;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::policy::Role;
use proptest::prelude::*;

use crate::devices::for_kiosks;
use crate::fleet::devices::LINE;
use crate::fleet::fixtures::{Fixtures, enrolment, key, plan};
use crate::fleet::labelled::{MINUTE, MONDAY};
use crate::fleet::{FIRST, Fleet};

fn other_device(number: usize) -> Enrolment {
    let mut one =
        Enrolment { zone: format!("shop-{number}"), ..enrolment(key(&format!("other {number}")).public()) };
    one.description.name = Some(format!("till-{number}"));
    one.set_device(true);
    one
}

impl Fleet {
    /// Submits the next documents, with further devices that never come on.
    fn enrol_more(&mut self, numbers: std::ops::Range<usize>) {
        let before = self.joined.clone().unwrap();
        let members: Vec<Enrolment> =
            before.enrolments().into_iter().chain(numbers.map(other_device)).collect();
        let (census, inventory, joined) = self.fixtures.documents(before.version + 1, &members);
        assert_eq!(self.submit(0, census.signed.clone()), InputVerdict::Accepted);
        assert_eq!(self.submit(0, inventory.signed), InputVerdict::Accepted);
        self.fixtures.census = census;
        self.joined = Some(joined);
    }

    fn cost_of(&mut self, work: impl FnOnce(&mut Self)) -> usize {
        let before = self.check_in_bytes;
        work(self);
        self.check_in_bytes - before
    }
}

#[test]
fn a_device_pays_little_for_a_census_that_keeps_changing_and_writes_nothing_while_idle() {
    let mut fleet = Fleet::with_devices(1, 1, |_, _| {});
    fleet.machines[1].line = Some(Line { every_s: 1800, metered: true, ..LINE });
    fleet.enrol_more(0..3000);
    fleet.publish_to_devices(1, plan(), for_kiosks);
    fleet.advance(MINUTE);
    fleet.start(1);
    fleet.advance(MINUTE.times(61));
    assert!(fleet.runs(1, "1"));

    let written = fleet.machines[1].disk.write_count;
    let idle = fleet.cost_of(|fleet| {
        for number in 3000..3012 {
            fleet.enrol_more(number..number + 1);
            fleet.advance(MINUTE.times(30));
        }
    });
    assert!(idle < 14 * 400, "{idle} bytes in 6 hours");
    assert_eq!(fleet.machines[1].disk.write_count, written);

    // Its own census is now older than any but the pinned one. The whole would be 160 kB.
    fleet.publish_to_devices(2, plan(), for_kiosks);
    let release =
        fleet.cost_of(|fleet| assert!(fleet.run_until(MINUTE.times(40), |fleet| fleet.runs(1, "2"))));
    assert!(release < 20_000, "{release} bytes");
}

#[test]
fn a_device_catches_up_past_the_expiry_and_a_change_of_keys_with_a_clock_that_is_years_off() {
    let mut fleet = Fleet::with_devices(3, 1, |_, _| {});
    fleet.wall_clocks.insert(3, 86_400);
    let root = fleet.fixtures.root.clone();
    let release = key("new release key");
    let before = (&fleet.fixtures.policy_fact, &fleet.fixtures.policy);
    let (policy, _) = fleet
        .fixtures
        .next_policy(before, &[&root], |policy| policy.roles.release = Role::new(vec![release.public()], 1));
    assert_eq!(fleet.submit(0, policy.signed), InputVerdict::Accepted);
    fleet.fixtures.release = release;
    let mut plan = plan();
    plan.schedule.start = Some(MONDAY);
    let rollout = fleet.publish_to_devices(1, plan, |one| (one.policy, one.expires) = (2, MONDAY + 600));
    fleet.await_all(rollout, Stage::Confirmed);
    fleet.advance(MINUTE.times(20));
    fleet.start(3);
    assert!(fleet.run_until(MINUTE, |fleet| fleet.stage(3, rollout) == Some(Stage::Confirmed)));
}

#[test]
fn an_imported_release_needs_no_jury_and_reaches_the_neighbours_but_only_if_it_is_done() {
    let mut fleet = Fleet::with_devices(3, 3, |_, _| {});
    let done = fleet.publish_to_devices(1, plan(), |_| {});
    fleet.await_all(done, Stage::Confirmed);
    let waiting = fleet.publish_to_devices(2, plan(), for_kiosks);
    fleet.advance(Span::seconds(10));
    let facts = [done, waiting].map(|id| fleet.machines[0].node.as_ref().unwrap().outcome_facts(id));
    fleet.partition(&[&[0, 1, 2], &[3, 4, 5]]);
    (3..6).for_each(|node| fleet.start(node));
    for fact in facts.into_iter().flatten() {
        fleet.submit(3, fact);
    }
    fleet.advance(MINUTE);
    assert!(fleet.runs(3, FIRST), "the facts alone do not make it begin");
    fleet.input(3, Input::Imported(waiting));
    fleet.input(3, Input::Imported(done));
    let all_have_it = |fleet: &Fleet| (3..6).all(|node| fleet.stage(node, done) == Some(Stage::Confirmed));
    assert!(fleet.run_until(MINUTE.times(2), all_have_it));
    assert_eq!(fleet.tried(waiting).len(), 0);
}

#[test]
fn members_that_are_cut_off_pass_an_imported_release_on() {
    let mut fleet = Fleet::of(Fixtures::with_electors(5, 3));
    fleet.install_first();
    (0..3).for_each(|node| fleet.start(node));
    let rollout = fleet.publish(0, 1, "1");
    fleet.await_all(rollout, Stage::Confirmed);
    fleet.partition(&[&[0, 1, 2], &[3, 4]]);
    (3..5).for_each(|node| fleet.start(node));
    for fact in fleet.machines[0].node.as_ref().unwrap().outcome_facts(rollout) {
        fleet.submit(3, fact);
    }
    fleet.checker.imported.insert(rollout);
    fleet.input(3, Input::Imported(rollout));
    fleet.await_all(rollout, Stage::Confirmed);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(16))]

    #[test]
    fn a_patch_leads_from_any_document_to_the_signed_one(
        gone in prop::collection::btree_set(0..400usize, 0..12),
        moved in 0..400usize,
        added in 0..12usize,
    ) {
        let fixtures = Fixtures::new(1);
        let mut members: Vec<Enrolment> = (0..400).map(other_device).collect();
        let (old_census, old_inventory, _) = fixtures.documents(2, &members);
        members[moved].ring = "a-new-ring".to_owned();
        members[moved].description.labels.insert("floor".to_owned(), "ü".to_owned());
        gone.iter().rev().for_each(|at| drop(members.remove(*at)));
        members.extend((400..400 + added).map(other_device));
        let (census, inventory, _) = fixtures.documents(9, &members);
        for (old, new) in [(old_census, census), (old_inventory, inventory)] {
            let table = |fact: &Fact| Table::of(&fact.statement).unwrap();
            let patch = table(&new).patch(&new, &table(&old).sketch()).unwrap();
            prop_assert_eq!(patch.apply(fixtures.fleet, &table(&old)), Some(new.signed.clone()));
            prop_assert!(matches!(new.statement, Statement::Census(_)) == patch.is_of_census());
        }
    }
}

#[test]
fn news_between_a_check_in_and_its_link_is_told_once_the_link_is_up() {
    let mut fleet = Fleet::with_devices(1, 1, |_, _| {});
    fleet.machines[1].line = Some(Line { every_s: 1800, ..LINE });
    fleet.start(1);
    fleet.advance(Span::seconds(5));
    fleet.publish_to_devices(1, plan(), for_kiosks);
    fleet.advance(Span::seconds(5));
    assert!(fleet.runs(1, FIRST));

    let device = fleet.fixtures.nodes[1].public();
    fleet.input(0, Input::LinkUp(device));
    assert!(fleet.run_until(MINUTE, |fleet| fleet.runs(1, "1")));
}
