//! Machines on different base versions update to one release, each with its cheapest recipe.

use std::collections::BTreeSet;

use groundswell_delta::chunks;
use groundswell_lab::demo::publisher::Draft;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::node::Recipe;
use groundswell_release::directory::ReleaseDirectory;
use groundswell_tests::field::{Field, PAYLOAD_BYTES};
use groundswell_tests::recordings::recipes;
use groundswell_tests::trees;

/// The versions in use when `LAST` is published.
const BASES: [&str; 4] = ["1.0", "2.0", "3.0", "4.0"];
const WITH_DELTAS: [&str; 2] = ["3.0", "4.0"];
const NEWEST: &str = BASES[3];
const LAST: &str = "5.0";
/// Large enough that partly changed chunks are a small share of the total.
const BYTES: usize = 4 * PAYLOAD_BYTES;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn machines_on_four_versions_and_one_on_none_each_fetch_what_their_own_cheapest_way_takes() {
    // Nine nodes keep a quorum with three of them down.
    let mut field = Field::start(9).await;
    let mut running = field.everybody();
    let mut releases: Vec<ReleaseDirectory> = Vec::new();
    let mut stayed: Vec<(usize, Option<&str>)> = Vec::new();
    for (sequence, version) in (1..).zip(BASES) {
        let from = releases.last().map(|release| release.path().to_owned()).into_iter().collect();
        let release = field.build(Draft { from, ..field.draft_of(version, sequence, BYTES) }).await;
        field.publish(&release, 0).await;
        field.confirmed(version, &running).await;
        releases.push(release);
        if version != NEWEST {
            let stays = running.pop().expect("somebody");
            field.fleet.machine(stays).kill();
            stayed.push((stays, Some(version)));
        }
    }
    let from = releases[2..].iter().map(|release| release.path().to_owned()).collect();
    let last = field.build(Draft { from, ..field.draft_of(LAST, 5, BYTES) }).await;
    let before = downloaded(&field, running[1]).await;
    field.publish(&last, 0).await;
    // Wait first: a node that restarted earlier would install the previous release before this one.
    field.confirmed(LAST, &running).await;
    for (place, _) in &stayed {
        field.fleet.start(*place).expect("started again");
    }
    stayed.push((field.join("n10").await, None));
    field.confirmed(LAST, &field.everybody()).await;

    stayed.push((running[1], Some(NEWEST)));
    for (place, version) in stayed {
        let ways = recipes(&field.fleet.machines()[place], last.rollout());
        let delta = WITH_DELTAS.iter().position(|base| Some(*base) == version);
        let blob = delta.map(|delta| last.manifest().deltas[delta].blob);
        assert!(!ways.is_empty() && ways.iter().all(|way| delta_of(way) == blob), "{version:?}: {ways:?}");

        let earlier = if version == Some(NEWEST) { before } else { 0 };
        let fetched = downloaded(&field, place).await - earlier;
        let cheapest = cheapest(&last, version);
        // On a busy host, a slow piece may also be requested from a second peer.
        let range = cheapest..=2 * cheapest;
        assert!(range.contains(&fetched), "{version:?}: {fetched} of {cheapest}");
        let all = last.manifest().bytes;
        assert!(version.is_none() || 2 * cheapest < all, "{version:?}: {cheapest} of {all}");
    }
}

/// The recipe's single delta blob, or `None` if it fetches chunks.
fn delta_of(way: &Recipe) -> Option<Digest> {
    match way {
        Recipe::Deltas { steps, .. } if steps.len() == 1 => Some(steps[0].blob),
        Recipe::Chunks => None,
        _ => panic!("neither one delta nor chunks: {way:?}"),
    }
}

async fn downloaded(field: &Field, place: usize) -> u64 {
    field.status(place).await.expect("an agent").counters.downloaded_bytes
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
