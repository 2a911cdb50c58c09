//! Every build must reproduce the stored fingerprints, on any machine and with or without optimisation:
//!
//! ```text
//! cargo test -p groundswell-simulator --test simulator fingerprints
//! cargo test -p groundswell-simulator --test simulator fingerprints --release
//! ```
//!
//! After an intended change in behaviour, `GROUNDSWELL_REWRITE=1` stores the new ones.

use std::fmt::Write as _;
use std::path::Path;

use groundswell_simulator::determinism::run_twice;
use groundswell_simulator::scenario::random;

const SEEDS: std::ops::RangeInclusive<u64> = 1..=6;

#[test]
fn every_build_reproduces_the_stored_fingerprints() {
    let mut now = String::new();
    for seed in SEEDS {
        let outcome = run_twice(&random::generate(seed, &(4..=7)), seed)
            .unwrap_or_else(|divergence| panic!("{divergence}"));
        let _ = writeln!(now, "seed {seed}: {} events, {}", outcome.counters.happenings, outcome.fingerprint);
    }
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/simulator/fingerprints.txt");
    if std::env::var_os("GROUNDSWELL_REWRITE").is_some() {
        std::fs::write(&path, &now).expect("the stored fingerprints can be written");
    }
    let stored = std::fs::read_to_string(&path).unwrap_or_default();
    assert_eq!(now, stored, "GROUNDSWELL_REWRITE=1 stores the new ones");
}
