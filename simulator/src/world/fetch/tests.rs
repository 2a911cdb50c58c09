//! Transfer volumes over complete runs, and the cost of cuts and crashes.

use crate::report::Outcome;
use crate::scenario::file;
use crate::world::World;

/// The release plus its index; no delta is offered.
const BYTES: u64 = 20_000_000 + 4096 + 20_000;

/// Rolls out a 20 MB release over links of 1 MB/s.
fn run(nodes: u32, extra_toml: &str) -> Outcome {
    let text = format!(
        "name = \"bulk\"\nabout = \"test\"\nnodes = {nodes}\nlimit = \"2h\"\ngoal = {{ completes = \"2\" }}\n\
         [links]\nup = \"1MB\"\ndown = \"1MB\"\n\
         [[release]]\nversion = \"1\"\nsequence = 1\n[[release]]\nversion = \"2\"\nsequence = 2\n\
         [[step]]\nat = \"5s\"\npublish = {{ release = \"2\", on = 0 }}\n{extra_toml}"
    );
    let scenario = file::parse(&text, "test", None).unwrap_or_else(|error| panic!("{error}"));
    let outcome = World::play(scenario, 1, Box::new(|_| {}));
    assert!(outcome.violations.is_empty(), "{}", outcome.summary());
    outcome
}

#[test]
fn peers_share_the_upload_and_byte_counts_balance() {
    let outcome = run(24, "");
    let traffic = &outcome.traffic;
    let whole: u64 = 23 * BYTES;
    assert_eq!(traffic.received.iter().sum::<u64>(), whole, "nobody fetches a byte twice");
    assert_eq!(traffic.sent.iter().sum::<u64>(), whole);
    assert_eq!(traffic.zones.iter().flatten().sum::<u64>(), whole);
    assert_eq!((traffic.received[0], outcome.counters.payload_bytes), (0, whole));
    assert_eq!(outcome.counters.publisher_bytes, traffic.sent[0]);
    assert!(
        traffic.sent[0] < 6 * BYTES,
        "the publisher sends a few copies, not one to each: {}",
        traffic.sent[0]
    );
    assert!(traffic.sent.iter().filter(|sent| **sent > 0).count() > 12, "most pass something on");
}

#[test]
fn about_one_copy_enters_each_site_whose_members_know_each_other() {
    let groups: String =
        (0..4).map(|site| format!("[[group]]\nnodes = 6\nzone = \"site-{site}\"\n")).collect();
    let zones = run(24, &groups).traffic.zones;
    for site in 1..4 {
        let entered: u64 = (0..zones.len()).filter(|from| *from != site).map(|from| zones[from][site]).sum();
        assert!(
            entered >= BYTES && entered * 4 <= BYTES * 5,
            "{entered} bytes entered site {site}: {zones:?}"
        );
    }
}

#[test]
fn a_cut_wastes_no_data_and_a_crash_only_incomplete_parts() {
    let cut = "[[step]]\nat = \"12s\"\ncut = { from = 3, lasts = \"20s\" }\n\
               [[step]]\nat = \"40s\"\nclog = { who = \"everybody\", lasts = \"5s\" }";
    let outcome = run(5, cut);
    // A byte that is partly transferred at the cut is fetched again.
    let received = outcome.traffic.received[3];
    assert!((BYTES..BYTES + 64).contains(&received), "{received}");
    let crash = "[[step]]\nat = \"20s\"\ncrash = { who = 3, back-after = \"5s\" }";
    let received = run(5, crash).traffic.received[3];
    assert!(received > BYTES && received < BYTES + 4 * BYTES.div_ceil(16), "{received}");
}

#[test]
fn a_class_overrides_bandwidth_and_reach() {
    let classes = "[[group]]\nnodes = 4\n[[group]]\nnodes = 4\nclass = \"edge\"\n\
                   [[class]]\nname = \"edge\"\nup = \"10KB\"\nreach = \"nobody\"";
    let outcome = run(8, classes);
    let edge: u64 = outcome.traffic.sent[4..].iter().sum();
    assert!(edge * 10 < outcome.counters.payload_bytes, "a slow uplink sends little: {edge}");
    assert_eq!(outcome.exposed, 8);
}
