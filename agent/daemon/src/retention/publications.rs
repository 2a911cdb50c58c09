//! Tracks which blobs belong to each release that is being published.
//!
//! A publisher asks which blobs are missing, uploads them, then submits the manifest. If the store fills up it gives
//! up, and its uploads must not block the next release.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use groundswell_api::messages::DIGESTS_MAX;
use groundswell_protocol::digest::Digest;
use parking_lot::Mutex;

/// Limit over all publications; beyond it the oldest are forgotten.
const BLOBS_MAX: usize = 262_144;

/// Publications in progress, oldest first. Clones share the list.
#[derive(Clone, Debug, Default)]
pub(super) struct Publications(Arc<Mutex<VecDeque<Publication>>>);

#[derive(Debug, Default)]
struct Publication {
    blobs: BTreeSet<Digest>,
    /// The last query had the maximum length, so the next one continues it.
    continues: bool,
}

impl Publications {
    /// Records a publisher's query for missing blobs.
    pub(super) fn record_query(&self, blobs: &BTreeSet<Digest>) {
        let mut publications = self.0.lock();
        if !publications.back().is_some_and(|last| last.continues) {
            publications.push_back(Publication::default());
        }
        if let Some(last) = publications.back_mut() {
            last.blobs.extend(blobs);
            last.continues = blobs.len() >= DIGESTS_MAX;
        }
        while publications.len() > 1
            && publications.iter().map(|publication| publication.blobs.len()).sum::<usize>() > BLOBS_MAX
        {
            publications.pop_front();
        }
    }

    /// Forgets the publication of a tree whose manifest has arrived.
    pub(super) fn finish(&self, tree: &Digest) {
        let mut publications = self.0.lock();
        publications.retain(|publication| !publication.blobs.contains(tree));
    }

    /// Drops all publications, and returns their blobs.
    pub(super) fn abandon_all(&self) -> BTreeSet<Digest> {
        let mut publications = self.0.lock();
        publications.drain(..).flat_map(|publication| publication.blobs).collect()
    }

    /// Drops the publications that contain `blob`. Returns their blobs, except those shared with another publication.
    pub(super) fn abandon(&self, blob: &Digest) -> BTreeSet<Digest> {
        let mut publications = self.0.lock();
        let (given_up, others): (VecDeque<Publication>, _) = std::mem::take(&mut *publications)
            .into_iter()
            .partition(|publication| publication.blobs.contains(blob));
        *publications = others;
        let is_of_another =
            |blob: &Digest| publications.iter().any(|publication| publication.blobs.contains(blob));
        given_up
            .into_iter()
            .flat_map(|publication| publication.blobs)
            .filter(|blob| !is_of_another(blob))
            .collect()
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    fn blobs(names: &[&str]) -> BTreeSet<Digest> {
        names.iter().map(|name| Digest::of(name.as_bytes())).collect()
    }

    #[test]
    fn abandoning_a_publication_spares_shared_blobs() {
        let publications = Publications::default();
        publications.record_query(&blobs(&["done", "tree of done"]));
        publications.record_query(&blobs(&["mine", "shared", "too much"]));
        publications.record_query(&blobs(&["theirs", "shared"]));
        publications.finish(&Digest::of(b"tree of done"));
        assert!(publications.abandon(&Digest::of(b"done")).is_empty());
        assert_eq!(publications.abandon(&Digest::of(b"too much")), blobs(&["mine", "too much"]));
        assert_eq!(publications.abandon(&Digest::of(b"theirs")), blobs(&["theirs", "shared"]));
    }

    #[test]
    fn query_after_a_full_one_continues_the_same_publication() {
        let publications = Publications::default();
        let many: BTreeSet<Digest> =
            (0..DIGESTS_MAX).map(|number| Digest::of(&number.to_le_bytes())).collect();
        publications.record_query(&many);
        publications.record_query(&blobs(&["the rest"]));
        publications.record_query(&blobs(&["another"]));
        assert_eq!(publications.abandon(&Digest::of(b"the rest")).len(), DIGESTS_MAX + 1);
    }
}
