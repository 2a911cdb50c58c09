//! Files that have no delta travel compressed.

use std::ops::Range;

use groundswell_lab::demo::publisher::Draft;

use super::drafts::begin;
use crate::support::Fleet;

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
