//! Tests swarms under random stalls and message delays. Completion time must stay within what bandwidth and jitter
//! explain, and stay bounded when peers are faulty.

use super::mix;
use super::model::{Behaviour, Swarm, healthy};
use crate::time::{Span, Time};
use crate::transfer::piece_hashes::PIECE_BYTES;

/// After changing a timeout, try a few thousand seeds: `0..5000` takes a minute in a release build.
const SEEDS: std::ops::Range<u64> = 0..4;

/// Seeds that once stalled a download for 5 to 30 seconds.
const REGRESSION_SEEDS: [u64; 10] = [374, 490, 671, 1209, 1500, 1888, 2100, 2135, 2496, 2827];

/// Seeds run with a quarter of the machines faulty.
const FAULTY_SEEDS: std::ops::Range<u64> = 7..24;

/// Extra time allowed with faulty peers. In `0..2500` the longest wait was 45 s, and 15 % of runs had one over 10 s.
/// With half the machines faulty the longest was 132 s.
const FAULTY_ALLOWANCE: Span = Span::seconds(50);

/// Extra time allowed for jitter: a few stalls and late messages in a row, and their retries.
const ALLOWANCE: Span = Span::seconds(5);

/// Stalls and delays on otherwise healthy machines. The default has none.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Jitter {
    pub(super) seed: u64,
    /// A machine stalls once per period, at a random moment. Zero for never.
    pub(super) pause_every: Span,
    /// Longest stall. Must be less than `pause_every`.
    pub(super) pause: Span,
    /// A late message also delays the rest of its stream. Zero for never.
    pub(super) late_one_in: u64,
    /// Longest delay.
    pub(super) late: Span,
}

impl Jitter {
    /// When machine `number` handles a message that arrives at `at`, allowing for stalls.
    pub(super) fn awake_at(&self, number: u8, at: Time) -> Time {
        let Some(turn) = at.0.checked_div(self.pause_every.0) else { return at };
        let draw = mix(self.seed ^ mix(u64::from(number) << 32 | turn));
        let pause = draw % (self.pause.0 + 1);
        let begins = turn * self.pause_every.0 + (draw >> 32) % (self.pause_every.0 - pause);
        if (begins..begins + pause).contains(&at.0) { Time(begins + pause) } else { at }
    }

    pub(super) fn delay(&self, message: u64) -> Span {
        let draw = mix(self.seed ^ message);
        let is_late = draw.checked_rem(self.late_one_in) == Some(0);
        if is_late { Span((draw >> 32) % (self.late.0 + 1)) } else { Span(0) }
    }
}

/// Generates a swarm and its expected duration: 3 to 17 machines, optionally in sites of up to 5 and with upload caps.
/// One in `faulty_one_in` receivers is faulty; zero for none.
fn scenario(seed: u64, faulty_one_in: usize) -> (Swarm, Span) {
    let mut drawn = mix(seed);
    let mut draw = |among: usize| {
        drawn = mix(drawn ^ seed);
        usize::try_from(drawn % among as u64).unwrap()
    };
    let receivers = 2 + draw(15);
    let site = draw(6);
    let pieces = 1 + draw(16);
    let rate = [None, Some(1_000_000), Some(250_000), Some(64_000)][draw(4)];
    let jitter = Jitter {
        seed,
        pause_every: Span::seconds(1 + draw(4) as u64),
        pause: Span(100 * draw(9) as u64),
        late_one_in: 20 * draw(6) as u64,
        late: Span(100 * draw(10) as u64),
    };
    // Under a cap, allow for sending the blob twice, plus four hops for one piece.
    let bytes = (2 * pieces + 4) as u64 * u64::from(PIECE_BYTES);
    let explained = rate.map_or(0, |rate| bytes * 1000 / rate);
    let mut behaviours = healthy(receivers);
    for behaviour in behaviours.iter_mut().skip(1).filter(|_| faulty_one_in > 0) {
        let at = Time(1000 + draw(2000) as u64 + explained * draw(100) as u64 / 100);
        *behaviour = match draw(6 * faulty_one_in) {
            0 => Behaviour::Dies(at),
            1 => Behaviour::Vanishes(at),
            2 => Behaviour::Sleeps(at, at + Span(100 * draw(100) as u64)),
            3 => Behaviour::Mute,
            4 => Behaviour::Corrupts,
            5 => Behaviour::Withholds(u32::try_from(draw(pieces)).unwrap()),
            _ => Behaviour::Healthy,
        };
    }
    let mut swarm = Swarm::new(pieces * PIECE_BYTES as usize - 17, &behaviours, seed, rate);
    swarm.jitter = jitter;
    if site > 0 {
        swarm.set_sites(site, true);
    }
    swarm.announce_publisher();
    (swarm, Span(explained))
}

fn run_scenarios(seeds: impl Iterator<Item = u64>, faulty_one_in: usize, allowance: Span) {
    for seed in seeds {
        let (mut swarm, explained) = scenario(seed, faulty_one_in);
        let jitter = swarm.jitter;
        if let Err(why) = swarm.run(Span(explained.0 + allowance.0)) {
            panic!("seed {seed}: {why}, {jitter:?}");
        }
    }
}

#[test]
fn jitter_adds_only_a_bounded_delay() {
    run_scenarios(SEEDS.chain(REGRESSION_SEEDS), 0, ALLOWANCE);
}

#[test]
fn faulty_peers_add_only_a_bounded_delay() {
    run_scenarios(FAULTY_SEEDS, 4, FAULTY_ALLOWANCE);
}
