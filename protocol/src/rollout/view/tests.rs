//! Checks the incremental tally against a full recount.

use super::*;
use crate::digest::Digest;
use crate::identity::PublicKey;

type LastVote = Option<(u8, VoteState)>;

/// Recounts every open rank each time.
#[derive(Default)]
struct FullRecount {
    seen: Vec<Option<(LastVote, Span, bool)>>,
    votes: Vec<LastVote>,
    heard: Vec<Option<Time>>,
    baked: Vec<Option<bool>>,
}

impl FullRecount {
    fn tally(
        &mut self,
        context: &ViewContext<'_>,
        clock: Span,
        open: u32,
    ) -> (u32, u32, u32, u32, Option<Span>) {
        let mut good = 0;
        let mut bad = 0;
        let mut doubt = 0;
        let mut lost = 0;
        let mut next = None::<Span>;
        for (rank, node) in context.roster.open_members(open).iter().enumerate() {
            if self.seen.len() <= rank {
                self.seen.resize(rank + 1, None);
            }
            let what = self.votes.get(rank).copied().flatten();
            let heard = self.heard.get(rank).copied().flatten();
            let within = |period: Span| {
                let lately = |at| context.now < at + period.times(FRESH_PERIODS);
                *node == context.me || heard.is_some_and(lately)
            };
            let fresh = within(context.member_period());
            let here = within(context.quiet_period());
            let seen = self.seen[rank].get_or_insert((what, clock, false));
            if phase(seen.0) != phase(what) {
                *seen = (what, clock, false);
            }
            let after = |seconds: u32| Span(seen.1.0 + Span::seconds(u64::from(seconds)).0);
            let silent_limit = Span(after(context.plan.trial_s).0 + SILENCE.0);
            let stage_limit = after(context.plan.stage_s);
            let bake_limit = after(context.plan.bake_s);
            let overdue_limit = stage_limit.max(after(context.plan.hold_s));
            let mut passed = |limit: Span| {
                if limit > clock {
                    next = Some(next.map_or(limit, |next: Span| next.min(limit)));
                }
                limit <= clock
            };
            match what.map(|(_, state)| state) {
                None | Some(VoteState::Staged) => {
                    let late = passed(stage_limit);
                    let overdue = passed(overdue_limit);
                    let absent = passed(Span(seen.1.0 + OVERDUE_MAX.0)) || !here;
                    lost += u32::from(if !absent && what.is_some() { overdue } else { late });
                }
                Some(VoteState::Skip(_)) => lost += 1,
                Some(VoteState::Trying) => {
                    let endless = passed(Span(after(context.plan.trial_s * 2).0 + TRIAL_EXTRA.0));
                    match passed(silent_limit) && !here {
                        true => bad += 1,
                        false => doubt += u32::from(endless),
                    }
                }
                Some(VoteState::Healthy) => {
                    seen.2 |= passed(bake_limit) && fresh;
                    seen.2 |= !here && self.baked.get(rank).copied().flatten() == Some(true);
                    match (seen.2, passed(silent_limit) && !here) {
                        (true, false) => good += 1,
                        (true, true) => lost += 1,
                        (false, true) => bad += 1,
                        (false, false) => {}
                    }
                }
                Some(VoteState::Failed(Failure::Recovered)) => bad += 1,
                Some(VoteState::Failed(_)) => doubt += 1,
            }
        }
        (good, bad, doubt, lost + bad + doubt, next)
    }
}

struct TestRng(u64);

impl TestRng {
    fn below(&mut self, bound: u64) -> u64 {
        let digest = Digest::of(&self.0.to_be_bytes()).0;
        self.0 += 1;
        u64::from(u16::from_be_bytes([digest[0], digest[1]])) % bound
    }
}

#[test]
fn the_incremental_tally_equals_a_full_recount() {
    let members: Vec<_> = (0_u32..40).map(|n| PublicKey(Digest::of(&n.to_be_bytes()).0)).collect();
    let roster = Roster::of(members.clone(), members[..7].to_vec());
    let plan =
        Plan { bake_s: 20, stage_s: 60, trial_s: 10, hold_s: 120, beacon_ms: 5_000, ..Plan::default() };
    let states = [
        VoteState::Staged,
        VoteState::Trying,
        VoteState::Healthy,
        VoteState::Healthy,
        VoteState::Failed(Failure::Doubt),
        VoteState::Failed(Failure::Recovered),
    ];
    let mut found = Tally::default();
    for seed in 0..30 {
        let mut rng = TestRng(seed << 32);
        let mut view = View::default();
        let mut plain = FullRecount::default();
        let mut now = Time(50_000);
        let mut open = 0;
        for turn in 0..700 {
            now = now + Span(rng.below(1_500));
            let rank = u32::try_from(rng.below(40)).expect("BUG: below 40");
            match rng.below(12) {
                0..3 if rank % 3 > 0 => {
                    let attempt = 1;
                    let state = states[usize::try_from(rng.below(6)).expect("BUG: below 6")];
                    let baked = state == VoteState::Healthy && rng.below(4) == 0;
                    view.record_vote(rank, attempt, state, baked);
                    put(&mut plain.votes, rank, (attempt, state));
                    put(&mut plain.baked, rank, baked);
                }
                3..9 => {
                    view.record_beacon(rank, now);
                    put(&mut plain.heard, rank, now);
                    if rank < 7 {
                        view.jurors().record(rank as usize, now);
                    }
                }
                9 => open = (open + u32::from(rng.below(4) == 0)).min(40),
                10 if rng.below(20) == 0 => {
                    view.retain_heard(|index| index != rank as usize);
                    if let Some(heard) = plain.heard.get_mut(rank as usize) {
                        *heard = None;
                    }
                }
                _ => {
                    // Pause the clock now and then.
                    if turn % 100 > 10 {
                        (0..7).for_each(|seat| view.jurors().record(seat, now));
                    }
                    let context = ViewContext {
                        roster: &roster,
                        plan: &plan,
                        me: members[3],
                        open,
                        unstarted: &BTreeSet::new(),
                        now,
                    };
                    let tally = view.tally(&context, open);
                    let counted = (tally.good, tally.bad, tally.doubt, tally.lost, tally.next);
                    assert_eq!(
                        counted,
                        plain.tally(&context, view.clock(), open),
                        "seed {seed}, turn {turn}"
                    );
                    found.good = found.good.max(tally.good);
                    found.bad = found.bad.max(tally.bad);
                    found.lost = found.lost.max(tally.lost - tally.bad - tally.doubt);
                }
            }
        }
    }
    assert!(found.good > 2 && found.bad > 2 && found.lost > 2, "{found:?}");
}

/// Found by seed 101097.
#[test]
fn a_late_juror_does_not_count_a_silent_baked_member_as_bad() {
    let members: Vec<_> = (0_u32..8).map(|n| PublicKey(Digest::of(&n.to_be_bytes()).0)).collect();
    let roster = Roster::of(members.clone(), members.clone());
    let plan = Plan { bake_s: 60, trial_s: 10, hold_s: 900, beacon_ms: 5_000, ..Plan::default() };
    for baked in [true, false] {
        let mut view = View::default();
        let tally_at = |view: &mut View, second: u64| {
            let now = Time(second * 1_000);
            (0..8).for_each(|seat| view.jurors().record(seat, now));
            view.tally(
                &ViewContext {
                    roster: &roster,
                    plan: &plan,
                    me: members[0],
                    open: 2,
                    unstarted: &BTreeSet::new(),
                    now,
                },
                2,
            )
        };
        view.record_vote(1, 1, VoteState::Healthy, false);
        view.record_beacon(1, Time(1_000));
        tally_at(&mut view, 1);
        view.record_beacon(1, Time(20_000));
        view.record_vote(1, 1, VoteState::Healthy, baked);
        let tally = (20..=400).map(|second| tally_at(&mut view, second)).last().expect("BUG: a range");
        assert_eq!((tally.bad, tally.lost), (u32::from(!baked), 1), "{tally:?}");
    }
}

#[test]
fn only_a_member_that_is_heard_in_its_turn_gets_time_to_stage() {
    let members: Vec<_> = (0_u32..8).map(|n| PublicKey(Digest::of(&n.to_be_bytes()).0)).collect();
    let mut roster = Roster::of(members.clone(), members.clone());
    roster.everybody_judges = true;
    let plan = Plan { stage_s: 600, ..Plan::default() };
    let lost_at = |view: &mut View, second: u64| {
        let now = Time(second * 1_000);
        (0..8).for_each(|seat| view.jurors().record(seat, now));
        view.tally(
            &ViewContext {
                roster: &roster,
                plan: &plan,
                me: members[7],
                open: 2,
                unstarted: &BTreeSet::new(),
                now,
            },
            2,
        )
        .lost
    };
    let mut view = View::default();
    view.record_beacon(0, Time(9_000));
    view.record_beacon(1, Time(9_000));
    assert_eq!(lost_at(&mut view, 10), 0);
    view.record_beacon(1, Time(11_000));
    assert_eq!(lost_at(&mut view, 39), 0);
    assert_eq!(lost_at(&mut view, 40), 1);

    view.record_beacon(0, Time(80_000));
    assert_eq!(lost_at(&mut view, 80), 0, "it is back");
    assert_eq!(lost_at(&mut view, 610), 2);
}

#[test]
fn members_that_run_nothing_do_not_dilute_failures() {
    let members: Vec<NodeId> = (0..40).map(|number| PublicKey([number; 32])).collect();
    let roster = Roster::of(members.clone(), members.clone());
    let plan = Plan::default();
    for (running, stop_at) in [(40, 6), (3, 2), (1, 1)] {
        let unstarted = BTreeSet::from_iter(running..40);
        let mut view = View::default();
        view.record_vote(0, 1, VoteState::Failed(Failure::Recovered), false);
        let context = ViewContext {
            roster: &roster,
            plan: &plan,
            me: members[0],
            open: 40,
            unstarted: &unstarted,
            now: Time(0),
        };
        assert_eq!(view.tally(&context, 40).stop_at, stop_at);
    }
}
