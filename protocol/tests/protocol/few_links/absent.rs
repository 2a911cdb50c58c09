//! Members of a large fleet that are off before a rollout begins.

use super::*;

/// Signs a release in waves of 1, 20 and 80 that take 10 s each. A silent member is replaced after 20 s.
fn sign(fleet: &mut Fleet) -> (RolloutId, SignedFact) {
    let Statement::Census(census) = &fleet.fixtures.census.statement else { unreachable!() };
    let mut manifest = fleet.fixtures.manifest(1, "1.0").for_fleet(census);
    manifest.plan.ladder = vec![Rung::Nodes(1), Rung::Nodes(20), Rung::Permille(1000)];
    manifest.plan.whole_waves = true;
    manifest.plan.trial_s = 5;
    manifest.plan.bake_s = 5;
    manifest.plan.stage_s = 20;
    manifest.plan.beacon_ms = 2_000;
    fleet.sign(manifest)
}

/// Returns how many seconds the release takes if one member of the second wave and one of the third are off.
fn seconds_with_two_off(mut fleet: Fleet) -> u64 {
    let (rollout, manifest) = sign(&mut fleet);
    let order = fleet.rank_order(rollout);
    fleet.crash(order[5]);
    fleet.crash(order[40]);
    let began = fleet.now;
    fleet.submit(order[0], manifest);
    assert!(fleet.run_until(MINUTE.times(2), |fleet| fleet.all_at(rollout, Stage::Confirmed)));
    fleet.now.since(began).0 / 1000
}

/// Returns how many ranks are open after 15 s of the second wave, whose members fetch for minutes.
fn open_with_slow_members(mut fleet: Fleet, meanwhile: impl FnOnce(&mut Fleet)) -> u32 {
    let (rollout, manifest) = sign(&mut fleet);
    let order = fleet.rank_order(rollout);
    fleet.fetch_ms.insert(order[0], 15_000);
    fleet.fetch_ms.extend(order[1..20].iter().map(|node| (*node, 600_000)));
    fleet.submit(order[0], manifest);
    fleet.advance(Span::seconds(5));
    meanwhile(&mut fleet);
    let open = |fleet: &Fleet| fleet.rollout(0, rollout).map_or(0, |status| status.open);
    while open(&fleet) < 20 {
        fleet.advance(SECOND);
    }
    fleet.advance(Span::seconds(15));
    open(&fleet)
}

#[test]
fn the_rollout_waits_for_those_that_are_off_once_and_not_in_each_wave() {
    let seconds = seconds_with_two_off(large_fleet());
    assert!((40..=45).contains(&seconds), "{seconds} s");
}

#[test]
fn members_that_are_only_slow_keep_their_time() {
    assert_eq!(open_with_slow_members(large_fleet(), |_| {}), 20);
}

#[test]
fn jurors_that_have_restarted_since_the_members_spoke_take_nobody_for_absent() {
    let restart_jury = |fleet: &mut Fleet| {
        for juror in 0..4 {
            fleet.crash(juror);
            fleet.start(juror);
        }
        // The members are heard of again only by their votes.
        fleet.network.drops = |frame| {
            let is_of_member = |statement| matches!(statement, Statement::Beacon(beacon) if beacon.boot == 1);
            statements_in(frame).any(is_of_member) && facts_in(frame).len() == 1
        };
        fleet.advance(Span::seconds(5));
    };
    assert_eq!(open_with_slow_members(large_fleet(), restart_jury), 20);
}
