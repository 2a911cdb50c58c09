//! Leaves the old settings to a service whose next version goes with the new ones (S14). The core says which that is.
//!
//! What is kept belongs to one version of the reader, and is recorded with the settings' switch. So the next version
//! starts with the new settings, and the old one always with the old, whenever either starts and whatever was killed.

use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Definition;

use super::{Links, Offer};
use crate::error::WorkError;
use crate::record::KeptSettings;
use crate::status::WorkerStatus;
use crate::version::Version;
use crate::worker::{Release, Worker};

pub(crate) type KeptOffers = Vec<(KeptSettings, Arc<Offer>)>;

/// What settings must know of a reader.
#[derive(Clone, Debug, Default)]
pub(crate) struct Reading {
    /// Of its current version.
    trials: u32,
    has_shared_links: bool,
    /// The versions that it can go back to.
    linked: Vec<Digest>,
}

impl KeptSettings {
    /// Whether it is about the reader's current version.
    fn is_for(&self, name: &ComponentName, reader: &WorkerStatus) -> bool {
        let tree = reader.version.as_ref().map(|(tree, _)| *tree);
        (&self.reader, Some(self.version), self.trials) == (name, tree, reader.reading.trials)
    }
}

pub(super) fn kept_by(all: &KeptOffers, name: &ComponentName, reader: &WorkerStatus) -> Option<Arc<Offer>> {
    all.iter().find(|(kept, _)| kept.is_for(name, reader)).map(|(_, offer)| Arc::clone(offer))
}

/// The reader's side.
impl Worker {
    pub(crate) fn count_trial(&mut self, release: &Release) {
        let is_switch = release.is_trial && self.current() != Some(release.tree);
        if let Some(version) = self.record.version_mut(release.tree).filter(|_| is_switch) {
            version.trials = version.trials.saturating_add(1);
        }
    }

    fn trials_of(&self, tree: Digest) -> u32 {
        self.record.version(tree).map_or(0, |version| version.trials)
    }

    pub(crate) fn reading(&self, definition: &Definition) -> Reading {
        let Some(tree) = self.current() else { return Reading::default() };
        Reading {
            trials: self.trials_of(tree),
            has_shared_links: self.links_of(tree, definition).are_shared(),
            linked: self.linked_trees(),
        }
    }

    /// What this version is to have of these settings.
    pub(super) fn offer_for(&self, tree: Digest, settings: &ComponentName) -> Option<Arc<Offer>> {
        let status = self.context.statuses.get(settings)?.borrow();
        let own = (&self.context.config.name, tree, self.trials_of(tree));
        let kept = status.kept.iter().find(|(kept, _)| (&kept.reader, kept.version, kept.trials) == own);
        kept.map(|(_, offer)| Arc::clone(offer)).or_else(|| status.offer.clone())
    }
}

/// The settings' side.
impl Worker {
    /// Whether the reader's current version is kept from this version of the settings.
    pub(super) fn is_kept_from(
        &self,
        under: Option<Digest>,
        name: &ComponentName,
        reader: &WorkerStatus,
    ) -> bool {
        self.record.kept.iter().any(|kept| Some(kept.under) == under && kept.is_for(name, reader))
    }

    /// The services that have other settings than the current ones.
    pub(super) fn keepers(&self) -> Vec<(ComponentName, WorkerStatus)> {
        let mut all = self.all_readers();
        all.retain(|(name, reader)| self.is_kept_from(self.current(), name, reader));
        all
    }

    /// Decides who keeps what once `version` is the current one. Until then nothing changes.
    pub(crate) async fn plan_keeping(
        &mut self,
        version: &Version,
        release: &Release,
    ) -> Result<(), WorkError> {
        let under = version.tree;
        let Some(from) = self.current().filter(|from| *from != under && version.definition.is_settings())
        else {
            return Ok(());
        };
        if !release.keepers.is_empty() && !self.load(from).await.is_ok_and(|old| old.definition.is_settings())
        {
            return Ok(());
        }
        let statuses = Arc::clone(&self.context.statuses);
        let is_opening = |name: &&ComponentName| {
            statuses
                .get(*name)
                .is_some_and(|status| !status.borrow().is_open && status.borrow().blocked_by.is_none())
        };
        if let Some(name) = release.keepers.iter().find(is_opening) {
            return Err(WorkError::Blocked(format!("it waits for {name}, which may read it")));
        }
        let readers = self.all_readers();
        // One link cannot lead to two versions.
        let can_keep_shared = readers
            .iter()
            .all(|(name, reader)| !reader.reading.has_shared_links || release.keepers.contains(name));
        let before = || self.record.kept.iter().filter(|kept| kept.under == from);
        // A reader that has moved on may yet go back.
        let has_moved_on = |kept: &&KeptSettings| {
            statuses.get(&kept.reader).is_some_and(|reader| !kept.is_for(&kept.reader, &reader.borrow()))
        };
        let mut next: Vec<_> =
            before().filter(has_moved_on).map(|kept| KeptSettings { under, ..kept.clone() }).collect();
        for (name, reader) in readers.iter().filter(|(name, _)| release.keepers.contains(name)) {
            let Some((tree, _)) =
                reader.version.as_ref().filter(|_| can_keep_shared || !reader.reading.has_shared_links)
            else {
                continue;
            };
            let settings = before().find(|kept| kept.is_for(name, reader)).map_or(from, |kept| kept.settings);
            let trials = reader.reading.trials;
            next.push(KeptSettings { reader: name.clone(), version: *tree, trials, settings, under });
        }
        self.record.kept.retain(|kept| kept.under != under);
        self.record.kept.extend(next.into_iter().filter(|kept| kept.settings != under));
        Ok(())
    }

    /// Makes the files that are kept under this version. A reader whose files cannot be made gets the version itself.
    pub(super) async fn render_kept(&self, under: Digest) -> KeptOffers {
        let mut all = KeptOffers::new();
        for kept in self.record.kept.iter().filter(|kept| kept.under == under) {
            match async { self.render(&self.load(kept.settings).await?).await }.await {
                Ok(offer) => all.push((kept.clone(), offer)),
                Err(error) => {
                    tracing::warn!(
                        component = self.name(),
                        "{} cannot keep its settings: {error}.",
                        kept.reader
                    );
                }
            }
        }
        all
    }

    /// What the shared links lead to: the current version, unless all who use them keep another.
    pub(super) fn shared_offer(&self, offer: &Arc<Offer>, kept: &KeptOffers) -> Arc<Offer> {
        let sharing = self.all_readers().into_iter().filter(|(_, reader)| reader.reading.has_shared_links);
        let theirs: Option<Vec<_>> = sharing.map(|(name, reader)| kept_by(kept, &name, &reader)).collect();
        theirs.and_then(|all| all.into_iter().next()).unwrap_or_else(|| Arc::clone(offer))
    }

    /// Moves the shared links on when their readers have, and forgets what no version of a reader can use any more.
    pub(crate) fn follow_keepers(&mut self) {
        let Some(offer) = self.settings.delivered.clone().filter(|_| !self.record.kept.is_empty()) else {
            return;
        };
        let (statuses, linked) = (Arc::clone(&self.context.statuses), self.linked_trees());
        let is_changing = |kept: &KeptSettings| {
            statuses.get(&kept.reader).map(|reader| reader.borrow()).is_some_and(|reader| {
                let has_two = reader.overview.as_ref().is_some_and(|all| all.borrow().has_two_versions());
                !reader.is_open || reader.is_switching || has_two
            })
        };
        if self.record.kept.iter().any(is_changing) {
            return;
        }
        let mut offers = self.context.status.borrow().kept.clone();
        if Links::shared(&self.context.data).point_at(&self.shared_offer(&offer, &offers)).is_err() {
            return;
        }
        let count = self.record.kept.len();
        self.record.kept.retain(|kept| {
            let reader = statuses.get(&kept.reader);
            linked.contains(&kept.under)
                && reader.is_some_and(|reader| reader.borrow().reading.linked.contains(&kept.version))
        });
        if self.record.kept.len() < count {
            offers.retain(|(kept, _)| self.record.kept.contains(kept));
            self.context.status.send_modify(|status| status.kept = offers);
        }
        self.publish();
    }

    pub(super) fn describe_keepers(&self) -> Option<String> {
        let kept = self.context.status.borrow().kept.clone();
        let describe = |(name, reader): &(ComponentName, WorkerStatus)| {
            Some(format!("{name} keeps {:?} until its next version runs", kept_by(&kept, name, reader)?))
        };
        let all: Vec<String> = self.keepers().iter().filter_map(describe).collect();
        (!all.is_empty()).then(|| all.join("; "))
    }
}
