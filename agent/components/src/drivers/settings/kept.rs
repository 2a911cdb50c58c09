//! Old settings that a service keeps for now, because only its next version goes with the new ones (invariant S14 in
//! protocol/PROPERTIES.md). The core says which readers are such *keepers*.
//!
//! What is kept belongs to one version of the reader, and is recorded with the settings' switch. So the next version
//! starts with the new settings, and the old one always with the old, whenever either starts and whatever was killed.

use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::names::ComponentName;

use super::readers::{self, Reader};
use super::rendered::render;
use crate::drivers::Site;
use crate::error::WorkError;
use crate::installation::Installation;
use crate::links::Links;
use crate::offer::{KeptOffers, Offer};
use crate::record::KeptSettings;

/// Decides who keeps what once `under` is the current version. Until then nothing changes.
pub(super) async fn plan(
    site: &mut Site<'_>,
    under: Digest,
    keepers: &[ComponentName],
) -> Result<(), WorkError> {
    let installed = site.installed();
    let Some(from) = installed.current() else { return Ok(()) };
    if from == under {
        return Ok(());
    }
    if !keepers.is_empty() && !installed.load(from).await.is_ok_and(|old| old.definition.is_settings()) {
        return Ok(());
    }
    for name in keepers {
        if readers::named(installed, name).is_some_and(|reader| reader.status.is_opening()) {
            return Err(WorkError::Blocked(format!("it waits for {name}, which may read it")));
        }
    }

    let before: Vec<_> = site.records().kept.iter().filter(|kept| kept.under == from).collect();
    let mut planned = Vec::new();
    for &kept in &before {
        // A reader that has moved on may yet go back.
        let has_moved_on = readers::named(installed, &kept.reader).is_some_and(|reader| !reader.has(kept));
        if has_moved_on {
            planned.push(kept.clone());
        }
    }
    planned.extend(kept_by(&readers::all(installed), keepers, &before, from));

    let records = &mut site.records_mut().kept;
    records.retain(|kept| kept.under != under);
    for kept in planned {
        if kept.settings != under {
            records.push(KeptSettings { under, ..kept });
        }
    }
    Ok(())
}

/// Returns what the `keepers` among `readers` have while the settings' version is `current`, as far as they can keep
/// that.
fn kept_by(
    readers: &[Reader],
    keepers: &[ComponentName],
    before: &[&KeptSettings],
    current: Digest,
) -> Vec<KeptSettings> {
    // One link cannot lead to two versions, so the readers that share it keep their settings all together or not at all.
    let mut sharing = readers.iter().filter(|reader| reader.has_shared_links());
    let can_keep_shared = sharing.all(|reader| keepers.contains(&reader.name));

    let mut records = Vec::new();
    for reader in readers {
        let can_keep = can_keep_shared || !reader.has_shared_links();
        if !keepers.contains(&reader.name) || !can_keep {
            continue;
        }
        let Some(version) = reader.tree() else { continue };
        let kept_already = before.iter().find(|kept| reader.has(kept));
        records.push(KeptSettings {
            reader: reader.name.clone(),
            version,
            trials: reader.status.reader_state.trials,
            settings: kept_already.map_or(current, |kept| kept.settings),
            under: current,
        });
    }
    records
}

/// Makes the files that are kept under this version. A reader whose files cannot be made gets the version itself.
pub(super) async fn render_kept(installed: &Installation, under: Digest) -> KeptOffers {
    let mut offers = KeptOffers::new();
    for kept in &installed.record().drivers.kept {
        if kept.under != under {
            continue;
        }
        match render_tree(installed, kept.settings).await {
            Ok(offer) => offers.push((kept.clone(), offer)),
            Err(error) => {
                tracing::warn!(
                    component = installed.name(),
                    "{} cannot keep its settings: {error}.",
                    kept.reader
                );
            }
        }
    }
    offers
}

async fn render_tree(installed: &Installation, tree: Digest) -> Result<Arc<Offer>, WorkError> {
    let version = installed.load(tree).await?;
    render(installed, &version).await
}

/// Waits until the keepers have said which version they have, which is unknown when the agent starts.
pub(super) async fn await_keepers(installed: &Installation, kept: &KeptOffers) {
    for (kept, _) in kept {
        if let Some(mut reader) = installed.statuses().get(&kept.reader) {
            // Its task may have ended.
            let _ = reader.wait_for(|reader| !reader.is_opening()).await;
        }
    }
}

/// Returns what the shared links are to lead to: the current `offer`, unless all who use them keep another.
pub(super) fn shared_offer(installed: &Installation, offer: &Arc<Offer>, kept: &KeptOffers) -> Arc<Offer> {
    let mut first_kept = None;
    for reader in readers::all(installed).into_iter().filter(Reader::has_shared_links) {
        let Some(kept_offer) = reader.kept_offer(kept) else { return Arc::clone(offer) };
        first_kept.get_or_insert(kept_offer);
    }
    first_kept.unwrap_or_else(|| Arc::clone(offer))
}

/// Moves the shared links on when their readers have, and forgets what no version of a reader can use any more.
pub(super) fn follow(site: &mut Site<'_>, offer: &Arc<Offer>) {
    let installed = site.installed();
    let mut records = site.records().kept.clone();
    if records.is_empty() || records.iter().any(|kept| is_changing(installed, &kept.reader)) {
        return;
    }

    let mut offers = installed.outbox().status().kept.clone();
    let shared = shared_offer(installed, offer, &offers);
    if Links::shared(installed.data()).point_at(&shared).is_err() {
        return;
    }

    let linked = installed.linked_trees();
    records.retain(|kept| linked.contains(&kept.under) && may_still_run(installed, kept));
    if records.len() < site.records().kept.len() {
        offers.retain(|(kept, _)| records.contains(kept));
        installed.outbox().update(|status| status.kept = offers);
        site.records_mut().kept = records;
    }
}

/// Whether a reader is between two versions, or has not said yet which it has.
fn is_changing(installed: &Installation, reader: &ComponentName) -> bool {
    let Some(Reader { status, .. }) = readers::named(installed, reader) else { return false };
    let has_two_versions =
        status.overview.as_ref().is_some_and(|overview| overview.borrow().has_two_versions());
    !status.is_open || status.is_switching || has_two_versions
}

/// Whether the reader runs the version that `kept` is about, or can go back to it.
fn may_still_run(installed: &Installation, kept: &KeptSettings) -> bool {
    let Some(reader) = readers::named(installed, &kept.reader) else { return false };
    reader.status.reader_state.linked.contains(&kept.version)
}

/// Says for the status who keeps which settings, if anybody does.
pub(super) fn describe(installed: &Installation) -> Option<String> {
    let kept = installed.outbox().status().kept.clone();
    if kept.is_empty() {
        return None;
    }
    let mut parts = Vec::new();
    for reader in readers::keepers(installed) {
        if let Some(offer) = reader.kept_offer(&kept) {
            parts.push(format!("{} keeps {offer:?} until its next version runs", reader.name));
        }
    }
    if parts.is_empty() { None } else { Some(parts.join("; ")) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::offer::ReaderState;
    use crate::status::ComponentStatus;

    const OLD: Digest = Digest([1; 32]);
    const CURRENT: Digest = Digest([2; 32]);

    fn reader(name: &str, has_shared_links: bool) -> Reader {
        let version = Some((Digest([9; 32]), "1".to_owned()));
        let reader_state = ReaderState { has_shared_links, ..ReaderState::default() };
        Reader {
            name: ComponentName::new(name).unwrap(),
            status: ComponentStatus { version, reader_state, ..Default::default() },
        }
    }

    #[test]
    fn shared_links_keep_old_settings_only_if_all_their_readers_do() {
        let readers = [reader("own", false), reader("one", true), reader("other", true)];
        let kept = |count: usize| {
            let keepers: Vec<_> = readers[..count].iter().map(|reader| reader.name.clone()).collect();
            kept_by(&readers, &keepers, &[], CURRENT).len()
        };
        assert_eq!([0, 1, 2, 3].map(kept), [0, 1, 1, 3]);
    }

    #[test]
    fn a_reader_that_keeps_old_settings_goes_on_with_those() {
        let readers = [reader("web", false)];
        let keepers = [readers[0].name.clone()];
        let first = kept_by(&readers, &keepers, &[], OLD);
        assert_eq!(kept_by(&readers, &keepers, &[&first[0]], CURRENT)[0].settings, OLD);
        let released_again = KeptSettings { trials: 7, ..first[0].clone() };
        assert_eq!(kept_by(&readers, &keepers, &[&released_again], CURRENT)[0].settings, CURRENT);
    }
}
