//! Sites under an old and a new version, second by second.

use std::assert_matches;

use super::{Evidence, History, Symptom, Verdict, Watched};
use crate::measure::traffic::{Outcomes, Repeats, RouteId, Traffic};
use crate::time::{Span, Time};

const ALL: Watched = Watched { errors: true, latency: true, refusals: true, needs_success: true };

fn shop() -> RouteId {
    RouteId::new(2, false)
}

fn served(successes: u32, errors: u32) -> Outcomes {
    timed(successes, 10, Outcomes { errors, ..Outcomes::default() })
}

fn timed(successes: u32, milliseconds: i64, mut outcomes: Outcomes) -> Outcomes {
    outcomes.successes += successes;
    outcomes.times.add(milliseconds * 1000, successes);
    outcomes
}

fn refused(count: u32) -> Outcomes {
    Outcomes { refused: count, ..Outcomes::default() }
}

fn of_shop(outcomes: Outcomes) -> Traffic {
    Traffic { routes: vec![(shop(), outcomes)] }
}

/// The old version is asked for every error, and fails `failed` of them.
fn repeated(outcomes: Outcomes, failed: u32) -> Traffic {
    of_shop(Outcomes { repeats: Repeats { asked: outcomes.errors, failed, skipped: 0 }, ..outcomes })
}

/// A sound shop, and further routes by their numbers.
fn beside_shop(others: &[(u32, Outcomes)]) -> Traffic {
    let mut traffic = of_shop(served(5, 0));
    traffic
        .routes
        .extend(others.iter().map(|(number, outcomes)| (RouteId::new(number * 2, false), *outcomes)));
    traffic
}

/// A request that both versions fail.
fn of_bot() -> Outcomes {
    Outcomes { repeats: Repeats { asked: 1, failed: 1, skipped: 0 }, ..served(0, 1) }
}

struct Site {
    past: History,
    evidence: Evidence,
    now: Time,
}

impl Site {
    /// The old version has had this traffic in each of 120 seconds.
    fn after(traffic: impl Fn(u32) -> Traffic) -> Self {
        let mut past = History::default();
        for second in 0..120 {
            past.add(&traffic(second), Span::seconds(1));
        }
        Self { past, evidence: Evidence::new(ALL, Time::default()), now: Time::default() }
    }

    fn busy() -> Self {
        Self::after(|_| of_shop(served(50, 0)))
    }

    /// Ends early if the version is found worse.
    fn run(&mut self, seconds: u32, mut traffic: impl FnMut(u32) -> Traffic) -> Verdict {
        for second in 0..seconds {
            self.now = self.now + Span::seconds(1);
            self.evidence.add(&traffic(second), &self.past, self.now);
            if matches!(self.evidence.verdict(&self.past, self.now), Verdict::Worse(_)) {
                break;
            }
        }
        self.evidence.verdict(&self.past, self.now)
    }

    fn convicts(&mut self, seconds: u32, traffic: impl FnMut(u32) -> Traffic) -> Option<Symptom> {
        match self.run(seconds, traffic) {
            Verdict::Worse(fault) => Some(fault.symptom),
            _ => None,
        }
    }
}

/// One request in six seconds.
fn quiet(second: u32, outcomes: Outcomes) -> Traffic {
    if second.is_multiple_of(6) { of_shop(outcomes) } else { Traffic::default() }
}

/// How many of `count` requests fail, each with a chance of `per_cent`.
fn failures(seed: &mut u64, count: u32, per_cent: u64) -> u32 {
    let mut failed = 0;
    for _ in 0..count {
        *seed = seed.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        failed += u32::from((*seed >> 33) % 100 < per_cent);
    }
    failed
}

#[test]
fn bad_versions_of_a_busy_site_are_found_within_ten_seconds() {
    let mut hanging = Outcomes::default();
    hanging.times.add_unanswered(50);
    for (outcomes, symptom) in [
        (served(0, 50), Symptom::Errors),
        (served(45, 5), Symptom::Errors),
        (hanging, Symptom::Unanswered),
        (refused(50), Symptom::Lost(shop())),
    ] {
        assert_eq!(Site::busy().convicts(10, |_| of_shop(outcomes)), Some(symptom), "{outcomes:?}");
    }
}

#[test]
fn a_slow_version_is_found_and_a_cold_start_is_forgiven() {
    let slow = || of_shop(timed(50, 200, Outcomes::default()));
    assert_eq!(Site::busy().convicts(70, |_| slow()), Some(Symptom::Slow));
    let warming = |second| if second < 20 { slow() } else { of_shop(served(50, 0)) };
    assert_eq!(Site::busy().run(40, warming), Verdict::Sound);
}

#[test]
fn one_rare_route_that_fails_is_found_among_many_successes() {
    let with_orders = |outcomes| {
        let mut traffic = of_shop(served(500, 0));
        traffic.routes.push((RouteId::new(4, false), outcomes));
        traffic
    };
    let mut site = Site::after(|_| with_orders(served(1, 0)));
    assert_eq!(site.convicts(15, |_| with_orders(served(0, 1))), Some(Symptom::Lost(RouteId::new(4, false))));
}

#[test]
fn a_handful_of_requests_convict_a_version_of_a_quiet_site() {
    let mut site = Site::after(|second| quiet(second, served(1, 0)));
    assert!(site.convicts(36, |second| quiet(second, served(0, 1))).is_some());
}

#[test]
fn one_error_on_a_quiet_site_is_suspect_until_it_has_had_time_to_recur() {
    let mut site = Site::after(|second| quiet(second, served(1, 0)));
    let one_error = |second| quiet(second, if second == 6 { served(0, 1) } else { served(1, 0) });
    assert_matches!(site.run(60, one_error), Verdict::Suspect(_));
    assert_eq!(site.run(10, |second| quiet(second, served(1, 0))), Verdict::Sound);
}

#[test]
fn failures_without_a_success_never_pass() {
    let mut site = Site::after(|_| of_shop(served(0, 1)));
    assert_ne!(site.run(600, |second| quiet(second, served(0, 1))), Verdict::Sound);
}

#[test]
fn an_outage_that_the_old_version_shares_neither_passes_nor_blames() {
    let mut site = Site::busy();
    assert_matches!(site.run(600, |_| repeated(served(0, 50), 50)), Verdict::Shared(_));
    assert_eq!(site.run(15, |_| of_shop(served(50, 0))), Verdict::Sound);
}

#[test]
fn random_errors_that_the_old_version_had_too_convict_nobody() {
    for mut seed in 0..100 {
        let mut site = Site::after(|second| {
            let errors = failures(&mut (seed * 1000 + u64::from(second)), 20, 3);
            of_shop(served(20 - errors, errors))
        });
        // The old version wins nearly every repeat.
        let verdict = site.convicts(180, |_| {
            let errors = failures(&mut seed, 20, 3);
            repeated(served(20 - errors, errors), failures(&mut seed, errors, 3))
        });
        assert_eq!(verdict, None);
    }
}

#[test]
fn long_polls_and_a_fix_that_is_not_perfect_pass() {
    let mut polls = served(10, 0);
    polls.times.add_unanswered(10);
    assert_eq!(Site::after(|_| of_shop(polls)).run(120, |_| of_shop(polls)), Verdict::Sound);
    assert_eq!(Site::after(|_| of_shop(served(67, 33))).run(120, |_| of_shop(served(97, 3))), Verdict::Sound);
}

#[test]
fn refusals_that_a_stranger_adds_stop_nothing() {
    let scanned = |second| {
        let mut traffic = of_shop(timed(50, 10, refused(500)));
        traffic.routes.push((RouteId::new(100 + 2 * second, false), refused(100)));
        traffic
    };
    assert_eq!(Site::busy().run(120, scanned), Verdict::Sound);
}

#[test]
fn under_overload_the_old_version_is_not_free_of_the_fault_once_it_has_the_load() {
    let mut site = Site::busy();
    let Verdict::Worse(fault) = site.run(10, |_| repeated(served(60, 40), 0)) else {
        panic!("an idle old version wins every repeat");
    };
    for (outcomes, is_free) in [(served(60, 40), false), (served(100, 0), true)] {
        site.evidence = Evidence::new(ALL, site.now);
        site.run(5, |_| of_shop(outcomes));
        assert_eq!(site.evidence.is_free_of(&fault, &site.past, site.now), Some(is_free));
    }
}

#[test]
fn many_paths_that_are_each_seldom_asked_are_lost_together() {
    let page = |second: u32, outcomes| beside_shop(&[(100 + second, outcomes)]);
    let catalogue = || Site::after(|second| page(second, served(1, 0)));
    let lost = catalogue().convicts(20, |second| page(1000 + second, refused(1)));
    assert_eq!(lost, Some(Symptom::Lost(RouteId::RARE)));
    let scanned = |second| beside_shop(&[(1000 + second, served(1, 0)), (5000 + second, refused(20))]);
    assert_eq!(catalogue().convicts(120, scanned), None);
}

#[test]
fn a_bots_path_that_both_versions_fail_excuses_no_other() {
    let with_orders = |orders| beside_shop(&[(2, orders), (3, of_bot())]);
    let mut site = Site::after(|_| with_orders(served(1, 0)));
    assert!(site.convicts(20, |_| with_orders(served(0, 1))).is_some());
}

#[test]
fn a_bot_that_comes_with_the_switch_holds_nothing_up_also_after_the_trial() {
    let mut site = Site::after(|_| beside_shop(&[]));
    assert_eq!(site.run(30, |_| beside_shop(&[(3, of_bot())])), Verdict::Sound);
    let unasked = Outcomes { repeats: Repeats { skipped: 1, ..Repeats::default() }, ..served(0, 1) };
    assert_eq!(site.run(300, |_| beside_shop(&[(3, unasked)])), Verdict::Sound);
}

#[test]
fn errors_spare_visitors_only_if_their_routes_are_well() {
    for (traffic, are_spared) in [(beside_shop(&[(3, served(0, 2))]), true), (of_shop(served(5, 2)), false)] {
        let mut site = Site::after(|_| beside_shop(&[]));
        let Verdict::Worse(fault) = site.run(20, |_| traffic.clone()) else { panic!("{traffic:?} passes") };
        assert_eq!(site.evidence.spares_visitors(&fault), are_spared);
    }
}

#[test]
fn a_few_seldom_paths_do_not_make_a_bots_path_one_of_visitors() {
    let seldom = |second| Traffic { routes: vec![(RouteId::new(4 + second % 6 * 2, false), served(1, 0))] };
    let mut site = Site::after(seldom);
    let with_bot = |second| {
        let mut traffic = seldom(second);
        traffic.routes.push((RouteId::new(100, false), served(0, 2)));
        traffic
    };
    let Verdict::Worse(fault) = site.run(20, with_bot) else { panic!("the errors are not noticed") };
    assert!(site.evidence.spares_visitors(&fault));
}

#[test]
fn an_outage_that_is_over_allows_the_next_version_nothing() {
    let with_orders = |orders| beside_shop(&[(2, orders)]);
    let mut site = Site::after(|second| with_orders(if second < 100 { served(0, 1) } else { served(1, 0) }));
    assert!(site.convicts(20, |_| with_orders(served(0, 1))).is_some());
}

#[test]
fn a_new_path_may_take_long_once_it_has_answered() {
    let mut waiting = Outcomes::default();
    waiting.times.add_unanswered(1);
    let polls = |second| beside_shop(&[(3, Outcomes { successes: u32::from(second >= 25), ..waiting })]);
    assert_eq!(Site::after(|_| beside_shop(&[])).run(120, polls), Verdict::Sound);
    let hanging = Site::after(|_| beside_shop(&[])).convicts(120, |_| beside_shop(&[(3, waiting)]));
    assert_eq!(hanging, Some(Symptom::Unanswered));
}

#[test]
fn a_first_version_that_lets_its_few_clients_wait_in_vain_does_not_pass() {
    let left_at_once = Outcomes { abandoned: 1, ..Outcomes::default() };
    let mut waited = left_at_once;
    waited.times.add_unanswered(1);
    let first = || Site::after(|_| Traffic { routes: Vec::new() });

    assert_eq!(first().run(1, |_| of_shop(waited)), Verdict::NoSuccess(1));
    assert_eq!(first().run(1, |_| of_shop(left_at_once)), Verdict::Sound);
    let mut long_polls = Site::after(|_| of_shop(timed(1, 30_000, Outcomes::default())));
    assert_ne!(long_polls.run(1, |_| of_shop(waited)), Verdict::NoSuccess(1));
}
