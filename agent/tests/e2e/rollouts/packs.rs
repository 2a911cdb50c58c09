//! Files that have no delta travel compressed.

use std::ops::Range;

use groundswell_lab::demo::publisher::Draft;

use super::drafts::{begin, offline};
use super::trees::payload;
use crate::support::{Fleet, until};

/// Returns a release without deltas, with some noise and a page of about 100 kB for each number.
fn with_pages(fleet: &Fleet, version: &str, sequence: u64, pages: Range<u32>) -> Draft {
    let draft = fleet.draft_with_size(version, sequence, 10_000);
    for page in pages {
        let text = format!("<p>This is page {page}.</p>\n").repeat(4_000);
        std::fs::write(draft.tree.join(format!("{page}.html")), text).unwrap();
    }
    draft
}

#[track_caller]
fn assert_fetched_little(fleet: &Fleet, index: usize) {
    let fetched = fleet.status(index).counters.downloaded_bytes;
    assert!(fetched < 400_000, "machine {index} has fetched {fetched} bytes");
}

#[test]
fn a_first_release_new_files_and_a_machine_that_joins_later_get_packs() {
    let mut fleet = begin(3);
    // This takes two packs.
    fleet.publish_to(&fleet.signed(&with_pages(&fleet, "1.0", 1, 0..200)), 0);
    fleet.until_installed("1.0", &fleet.all());
    assert_fetched_little(&fleet, 1);

    fleet.publish_to(&fleet.signed(&with_pages(&fleet, "2.0", 2, 190..220)), 0);
    fleet.until_installed("2.0", &fleet.all());
    assert_fetched_little(&fleet, 1);
    assert_fetched_little(&fleet, 2);

    // Nobody has a pack of the whole second version yet.
    let late = fleet.add_member("n4");
    fleet.until_installed("2.0", &[late]);
    assert_fetched_little(&fleet, late);
}

#[test]
fn a_release_arrives_although_its_only_holder_restarts_in_the_middle_of_a_pack() {
    let mut fleet = offline(2);
    fleet.machine(0).prepend("transfer.upload = '300 kB/s'");
    fleet.start_all();
    let draft = fleet.draft_with_size("1.0", 1, 10_000);
    let half_noise: Vec<u8> = payload("1.0", 2_000_000).iter().map(|byte| byte % 16).collect();
    std::fs::write(draft.tree.join("large"), half_noise).unwrap();
    fleet.publish_to(&fleet.signed(&draft), 0);

    let fetched = |fleet: &Fleet| fleet.status(1).counters.downloaded_bytes;
    until("a part of the pack", || fetched(&fleet) > 100_000);
    fleet.kill(0);
    fleet.start(0);
    fleet.until_installed("1.0", &fleet.all());
    assert!(fetched(&fleet) < 1_500_000, "it has fetched {} bytes", fetched(&fleet));
}
