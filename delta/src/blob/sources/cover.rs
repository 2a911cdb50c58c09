//! Greedy set cover: picks the few old files that hold most of a new file's content.

use std::collections::BTreeMap;

use crate::limits::SOURCES_MAX;

use super::fingerprints::Hit;

/// Each source must add at least 1/N of the new file.
const GAIN_DIVISOR: u64 = 64;
/// Each source must also add this many bytes, or half of a tiny file.
const GAIN_BYTES_MIN: u64 = 256;
/// The file at the same path gets a bonus of 1/N, because sampling is inexact.
const SAME_PATH_DIVISOR: u64 = 16;

/// Sources, best first, and the estimated bytes that they cover.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Cover {
    pub(super) sources: Vec<u32>,
    pub(super) bytes: u64,
}

/// Repeatedly picks the file that covers the most remaining bytes.
pub(super) fn cover(
    mut hits: Vec<Hit>,
    bytes: u64,
    same_path: Option<u32>,
    admits: &dyn Fn(u32) -> bool,
) -> Cover {
    let least = (bytes / GAIN_DIVISOR).max(GAIN_BYTES_MIN.min(bytes / 2));
    let mut cover = Cover::default();
    while cover.sources.len() < SOURCES_MAX {
        let Some((best, gain)) = best(&hits, same_path, admits) else { break };
        if gain < least {
            break;
        }
        cover.sources.push(best);
        cover.bytes += gain;
        hits.retain(|hit| hit.occurrences.iter().all(|occurrence| occurrence.entry != best));
    }
    cover
}

/// The file that covers the most bytes, and that count. Ties go to the same path, then the lowest index.
fn best(hits: &[Hit], same_path: Option<u32>, admits: &dyn Fn(u32) -> bool) -> Option<(u32, u64)> {
    let mut sums = BTreeMap::new();
    for occurrence in hits.iter().flat_map(|hit| &hit.occurrences) {
        *sums.entry(occurrence.entry).or_insert(0) += occurrence.bytes;
    }
    let worth = |entry: u32, bytes: u64| {
        let same = same_path == Some(entry);
        (if same { bytes + bytes / SAME_PATH_DIVISOR } else { bytes }, same)
    };
    let admitted = sums.into_iter().filter(|(entry, _)| admits(*entry));
    admitted.min_by_key(|(entry, bytes)| (std::cmp::Reverse(worth(*entry, *bytes)), *entry))
}

#[cfg(test)]
mod tests {
    use super::super::fingerprints::Occurrence;
    use super::*;

    fn hits(groups: &[(usize, &[u32])]) -> Vec<Hit> {
        let hit = |entries: &&[u32]| Hit {
            occurrences: entries.iter().map(|entry| Occurrence { entry: *entry, bytes: 10 }).collect(),
        };
        groups.iter().flat_map(|(count, entries)| (0..*count).map(move |_| hit(entries))).collect()
    }

    #[test]
    fn each_source_covers_the_most_remaining_bytes() {
        let all = hits(&[(50, &[1, 2]), (30, &[1]), (40, &[3]), (1, &[4])]);
        let found = cover(all, 1500, None, &|_| true);
        assert_eq!(found, Cover { sources: vec![1, 3], bytes: 1200 });
    }

    #[test]
    fn excluded_files_are_never_sources() {
        let found = cover(hits(&[(50, &[1, 2])]), 500, None, &|entry| entry != 1);
        assert_eq!(found.sources, [2]);
    }

    #[test]
    fn the_same_path_wins_a_tie_and_loses_to_content() {
        assert_eq!(cover(hits(&[(50, &[1, 2])]), 500, Some(2), &|_| true).sources, [2]);
        let better = hits(&[(60, &[1]), (40, &[1, 2])]);
        assert_eq!(cover(better, 1000, Some(2), &|_| true).sources, [1]);
    }
}
