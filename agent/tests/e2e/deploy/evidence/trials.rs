//! Whose trial counts, and what may come between the canary and the other machines.

use groundswell_protocol::node::record::Ending;
use groundswell_protocol::rollout::gate::Hold;

use super::{DEFINITION, FAILS_ORDERS, HARMLESS, PLAN, SOUND, Shop, VOTING_TIME, blames_release};
use crate::support::assert_holds_for;

/// Returns the usual plan of these tests, with one machine ahead of the others.
fn with_canary() -> String {
    PLAN.replace("['100%']", "['1', '100%']")
}

#[test]
fn idle_machines_do_not_outvote_the_one_with_clients() {
    const BUSY: usize = 3;
    let shop = Shop::begin(4, "");
    shop.deploy(SOUND);
    let orders = shop.usual_orders(&[BUSY]);

    shop.fleet.ok(&format!("{} --detach", shop.deployment(FAILS_ORDERS)));
    shop.until_vote(BUSY, "its blame", blames_release);
    shop.until_newest("web", "a hold", |rollout| rollout.hold == Hold::Unrefuted);
    assert_holds_for(VOTING_TIME, "the rollout does not finish", || shop.has_ending(None));
    orders.until_each_has_taken(10);
}

#[test]
fn a_back_end_that_breaks_its_caller_is_stopped_on_one_machine() {
    let shop = Shop::begin(3, "needs.api = '*'");
    let fleet = &shop.fleet;
    let api = format!("name = 'api'\n{DEFINITION}ports.http = {{ address = 9000, opened_by = 'proxy' }}");
    fleet.write_all(&[
        ("api/component.toml", &api),
        ("api/shop.py", include_str!("shop.py")),
        ("api/fault.txt", SOUND),
    ]);
    fleet.ok("deploy api --yes --plan plan.toml");
    shop.deploy("uses-api");
    let orders = shop.usual_orders(&fleet.all());

    fleet.write_all(&[("plan.toml", &with_canary()), ("api/fault.txt", "renames-price")]);
    fleet.exits("deploy api --yes --plan plan.toml", 1);
    let rollout = shop.until_newest("api", "its stop", |rollout| rollout.ending == Some(Ending::Stopped));
    assert_eq!(rollout.open, 1);
    orders.until_each_has_taken(10);
}

#[test]
fn the_machines_after_the_canary_have_brief_trials() {
    let shop = Shop::begin(3, "");
    shop.deploy(SOUND);
    let plan = with_canary().replace("'5 s'", "'20 s'");
    shop.fleet.write("plan.toml", format!("{plan}later = {{ trial = '1 s', bake = '0 s' }}"));
    shop.deploy(HARMLESS);

    // A vote stops being brief once its machine has run for a full trial before the rollout's end.
    let rollout = shop.until_newest("web", "all votes", |rollout| {
        rollout.ending == Some(Ending::Done) && rollout.votes.iter().all(|vote| vote.trial.is_some())
    });
    for vote in rollout.votes {
        assert_eq!(vote.trial.map(|trial| trial.is_brief), Some(vote.rank > 0), "{vote:?}");
    }
}

#[test]
fn a_check_and_an_approval_follow_the_canary() {
    let shop = Shop::begin(3, "");
    shop.deploy(SOUND);
    let gate = format!("[canary]\ncheck = ['grep', '--quiet', '{HARMLESS}', 'fault.txt']\napprove = true");
    shop.fleet.write("plan.toml", with_canary() + &gate);
    shop.fleet.ok(&format!("{} --detach", shop.deployment(HARMLESS)));

    shop.until_newest("web", "a passed check, and the wait for an approval", |rollout| {
        let check = rollout.gates.canary.as_ref().and_then(|canary| canary.check.as_ref());
        rollout.hold == Hold::Approval && check.is_some_and(|check| check.passed)
    });
    let machines = shop.fleet.all();
    assert_holds_for(VOTING_TIME, "only the canary has it", || {
        machines.iter().filter(|machine| shop.serves(**machine, HARMLESS)).count() == 1
    });

    shop.fleet.ok("rollout approve web");
    shop.fleet.until_confirmed("web", HARMLESS);
    shop.until_served(&machines, HARMLESS);
}
