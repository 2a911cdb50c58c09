//! A release that was done before its first requests came.

use groundswell_protocol::facts::{Failure, VoteState, WatchState};
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::VoteStatus;

use super::{FAILS_ORDERS, HARMLESS, PLAN, SOUND, Shop, VOTING_TIME, blames_release, machine_config};
use crate::settings::steps::http;
use crate::support::{assert_holds_for, until};

fn is_in(state: WatchState) -> impl Fn(&VoteStatus) -> bool {
    move |vote| vote.trial.is_some_and(|trial| trial.watch == state)
}

impl Shop {
    #[track_caller]
    fn until_recalled(&self, component: &str) {
        let rollout = self.until_newest(component, "a recall", |rollout| rollout.is_recalled);
        assert_eq!(rollout.ending, Some(Ending::Stopped));
    }

    /// Sends orders until the component's newest release is recalled and all machines take them again. No switch may
    /// lose one.
    #[track_caller]
    fn order_until_recalled(&self, component: &str) {
        let machines = self.fleet.all();
        let orders = self.orders(&machines);
        self.until_recalled(component);
        self.until_served(&machines, SOUND);
        orders.until_each_has_taken(10);
        assert_eq!(orders.unanswered(), 0);
    }
}

#[test]
fn a_version_that_fails_its_first_orders_is_recalled_and_a_new_machine_gets_the_one_before() {
    let mut shop = Shop::quiet(2, "");
    shop.deploy(FAILS_ORDERS);
    shop.order_until_recalled("web");

    let late = shop.fleet.add("late");
    let config = machine_config(shop.fleet.machine(late));
    shop.fleet.enrol_late(" --labels ring=production", &config);
    shop.fleet.until_confirmed("web", SOUND);
    shop.until_served(&[late], SOUND);
}

#[test]
fn variables_that_fail_their_first_orders_are_recalled() {
    let shop = Shop::begin(1, "");
    shop.deploy(HARMLESS);
    shop.fleet.ok(&format!("env set web FAULT={SOUND} --plan plan.toml"));
    drop(shop.usual_orders(&[0]));
    shop.fleet.ok(&format!("env set web FAULT={FAILS_ORDERS} --plan plan.toml"));
    shop.order_until_recalled("web.variables");
}

#[test]
fn settings_that_fail_their_first_orders_are_recalled() {
    let shop = Shop::begin(1, "config = ['site']");
    let publish = |fault| {
        shop.fleet.write_all(&[("site/component.toml", "kind = 'config'"), ("site/fault.txt", fault)]);
        shop.fleet.ok("config publish --tree site --wait --plan plan.toml");
    };
    publish(SOUND);
    shop.deploy(HARMLESS);
    drop(shop.usual_orders(&[0]));
    publish(FAILS_ORDERS);
    shop.order_until_recalled("site");
}

#[test]
#[ignore = "long"]
fn a_recall_keeps_what_the_version_has_written() {
    let shop = Shop::quiet(1, "[state]");
    shop.deploy(FAILS_ORDERS);
    let reviewed = http(shop.fleet.machine(0).service(), "POST /review", "");
    assert_eq!(reviewed, Some((200, String::new())));

    let _orders = shop.orders(&[0]);
    shop.until_recalled("web");
    shop.until_served(&[0], SOUND);
    assert!(shop.fleet.data("state/web/review").exists());
}

#[test]
fn after_a_migration_the_watch_only_raises_an_alarm() {
    let shop = Shop::quiet(1, "");
    shop.define("hooks.migrate = ['true']");
    shop.deploy(FAILS_ORDERS);

    let _orders = shop.orders(&[0]);
    shop.until_vote(0, "an alarm", is_in(WatchState::Alarm));
    assert_holds_for(VOTING_TIME, "the release stays", || {
        shop.has_ending(Some(Ending::Done)) && shop.serves(0, FAILS_ORDERS)
    });
}

#[test]
#[ignore = "long"]
fn a_pinned_machine_stays_on_a_recalled_release() {
    let shop = Shop::quiet(3, "");
    shop.deploy(FAILS_ORDERS);
    let pinned = shop.fleet.machine(2).node();
    shop.fleet.ok(&format!("pin web --machine {pinned} --until 1h --reason audit @n03"));

    let _orders = shop.orders(&shop.fleet.all());
    shop.until_recalled("web");
    shop.until_served(&[0, 1], SOUND);
    shop.fleet.until_status(2, "the recall", |status| status.node.rollouts.iter().any(|one| one.is_recalled));
    assert_holds_for(VOTING_TIME, "the pinned machine stays", || shop.serves(2, FAILS_ORDERS));
}

#[test]
#[ignore = "long"]
fn one_machine_of_three_goes_back_alone() {
    const NEEDS_LIBRARY: &str = "needs-library";
    let shop = Shop::quiet(3, "");
    shop.mark(2, "no-library");
    shop.deploy(NEEDS_LIBRARY);

    let orders = shop.orders(&shop.fleet.all());
    shop.until_vote(2, "its blame", |vote| blames_release(vote) && is_in(WatchState::WentBack)(vote));
    assert_holds_for(VOTING_TIME, "only that machine is back", || {
        let do_others_stay = shop.serves(0, NEEDS_LIBRARY) && shop.serves(1, NEEDS_LIBRARY);
        shop.has_ending(Some(Ending::Done)) && do_others_stay && shop.serves(2, SOUND)
    });
    assert_eq!(orders.unanswered(), 0);
}

#[test]
#[ignore = "long"]
fn an_outage_that_meets_the_first_orders_recalls_nothing() {
    let shop = Shop::quiet(1, "");
    shop.deploy(HARMLESS);
    shop.mark(0, "outage");
    let _orders = shop.orders(&[0]);
    shop.until_vote(0, "its doubt", |vote| vote.state == Some(VoteState::Failed(Failure::Doubt)));

    std::fs::remove_file(shop.fleet.data("cache/web/outage")).unwrap();
    shop.until_vote(0, "its return", |vote| vote.state == Some(VoteState::Healthy));
    shop.until_served(&[0], HARMLESS);
    assert!(shop.has_ending(Some(Ending::Done)));
}

#[test]
#[ignore = "long"]
fn the_watch_outlasts_its_agent() {
    let mut shop = Shop::quiet(1, "");
    shop.deploy(FAILS_ORDERS);
    shop.until_vote(0, "its watch", is_in(WatchState::On));
    shop.fleet.crash_and_restart(0);
    shop.order_until_recalled("web");
}

#[test]
#[ignore = "long"]
fn a_version_that_crashes_at_the_same_age_is_recalled() {
    let shop = Shop::begin(1, "");
    shop.deploy(SOUND);
    shop.deploy("crashes");
    shop.until_recalled("web");
    shop.until_served(&[0], SOUND);
}

#[test]
fn a_request_that_crashes_a_done_version_is_counted() {
    let shop = Shop::begin(1, "");
    shop.fleet.write("plan.toml", format!("{PLAN}objective = {{ target = '50%', over = '1h' }}"));
    shop.deploy(SOUND);
    let answer = http(shop.fleet.machine(0).service(), "POST /crash", "");
    assert_eq!(answer.map(|(status, _)| status), Some(502));

    until("the failed request", || {
        let components = shop.fleet.machine(0).status()?.node.components;
        let web = components.into_iter().find(|one| one.component.as_str() == "web")?;
        web.condition?.budget.filter(|budget| budget.bad == 1)
    });
}
