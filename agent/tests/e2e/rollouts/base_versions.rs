//! Machines on different base versions update to one release, each with its cheapest recipe.

use std::collections::BTreeSet;

use groundswell_delta::chunks;
use groundswell_lab::demo::publisher::Draft;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::Recipe;
use groundswell_release::directory::ReleaseDirectory;

use super::drafts::{PAYLOAD_BYTES, begin};
use super::trees;
use crate::support::Fleet;
use crate::support::recordings::recipes;

/// The versions in use when `LAST` is published.
const BASES: [&str; 4] = ["1.0", "2.0", "3.0", "4.0"];
const WITH_DELTAS: [&str; 2] = ["3.0", "4.0"];
const NEWEST: &str = BASES[3];
const LAST: &str = "5.0";
/// Large enough that partly changed chunks are a small share of the total.
const BYTES: usize = 4 * PAYLOAD_BYTES;

#[test]
#[ignore = "long"]
fn each_machine_fetches_by_the_cheapest_recipe_for_its_base_version() {
    // Nine nodes keep a quorum with three of them down.
    let mut fleet = begin(9);
    let mut running = fleet.all();
    let mut releases: Vec<ReleaseDirectory> = Vec::new();
    let mut stayed: Vec<(usize, Option<&str>)> = Vec::new();
    for (sequence, version) in (1..).zip(BASES) {
        // Without deltas between them, no chain competes with the last release's own deltas.
        let release = fleet.signed(&fleet.draft_with_size(version, sequence, BYTES));
        fleet.publish_to(&release, 0);
        fleet.until_installed(version, &running);
        releases.push(release);
        if version != NEWEST {
            let stays = running.pop().expect("somebody");
            fleet.kill(stays);
            stayed.push((stays, Some(version)));
        }
    }
    let from = releases[2..].iter().map(|release| release.path().to_owned()).collect();
    let last = fleet.signed(&Draft { from, ..fleet.draft_with_size(LAST, 5, BYTES) });
    let before = downloaded(&fleet, running[1]);
    fleet.publish_to(&last, 0);
    // Wait first: a node that restarted earlier would install the previous release before this one.
    fleet.until_installed(LAST, &running);
    for (index, _) in &stayed {
        fleet.start(*index);
    }
    stayed.push((fleet.add_member("n10"), None));
    fleet.until_installed(LAST, &fleet.all());

    stayed.push((running[1], Some(NEWEST)));
    for (index, version) in stayed {
        let used = recipes(fleet.machine(index), last.rollout());
        let delta = WITH_DELTAS.iter().position(|base| Some(*base) == version);
        let blob = delta.map(|delta| last.manifest().deltas[delta].blob);
        assert!(
            !used.is_empty() && used.iter().all(|recipe| delta_of(recipe) == blob),
            "{version:?}: {used:?}"
        );

        let earlier = if version == Some(NEWEST) { before } else { 0 };
        let fetched = downloaded(&fleet, index) - earlier;
        let cheapest = cheapest(&last, version);
        // On a busy host, a slow piece may also be requested from a second peer.
        let range = cheapest..=2 * cheapest;
        assert!(range.contains(&fetched), "{version:?}: {fetched} of {cheapest}");
        let all = last.manifest().bytes;
        assert!(version.is_none() || 2 * cheapest < all, "{version:?}: {cheapest} of {all}");
    }
}

/// The recipe's single delta blob, or `None` if it fetches chunks.
fn delta_of(recipe: &Recipe) -> Option<Digest> {
    match recipe {
        Recipe::Deltas { steps, .. } if steps.len() == 1 => Some(steps[0].blob),
        Recipe::Chunks => None,
        _ => panic!("neither one delta nor chunks: {recipe:?}"),
    }
}

fn downloaded(fleet: &Fleet, index: usize) -> u64 {
    fleet.status(index).counters.downloaded_bytes
}

/// Minimum download in bytes: the delta from `version` if there is one, else the index and the missing chunks.
fn cheapest(last: &ReleaseDirectory, version: Option<&str>) -> u64 {
    let manifest = last.manifest();
    match WITH_DELTAS.iter().position(|base| Some(*base) == version) {
        Some(delta) => manifest.deltas[delta].bytes,
        None => manifest.index_bytes + missing_chunk_bytes(version),
    }
}

fn missing_chunk_bytes(version: Option<&str>) -> u64 {
    let files = |version: &str| [version.as_bytes().to_vec(), trees::payload(version, BYTES)];
    let of = |version: &str| {
        files(version).into_iter().flat_map(|file| {
            let cut: Vec<_> = chunks(&file[..]).map(|chunk| chunk.expect("memory can be read")).collect();
            cut
        })
    };
    let held: BTreeSet<[u8; 32]> =
        version.into_iter().flat_map(of).map(|chunk| *chunk.digest.as_bytes()).collect();
    of(LAST)
        .filter(|chunk| !held.contains(chunk.digest.as_bytes()))
        .map(|chunk| chunk.bytes.len() as u64)
        .sum()
}
