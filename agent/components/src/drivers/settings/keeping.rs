//! Leaves the old settings to a service whose next version goes with the new ones (S14). The core says which that is.
//!
//! What is kept belongs to one version of the reader, and is recorded with the settings' switch. So the next version
//! starts with the new settings, and the old one always with the old, whenever either starts and whatever was killed.

use std::sync::Arc;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::names::ComponentName;

use super::readers::{self, Reader};
use super::rendering::render;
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
    let Some(from) = installed.current().filter(|from| *from != under) else { return Ok(()) };
    if !keepers.is_empty() && !installed.load(from).await.is_ok_and(|old| old.definition.is_settings()) {
        return Ok(());
    }
    let mut named = keepers.iter().filter_map(|name| readers::named(installed, name));
    if let Some(reader) = named.find(|reader| reader.status.is_opening()) {
        return Err(WorkError::Blocked(format!("it waits for {}, which may read it", reader.name)));
    }
    let before: Vec<_> = site.records().kept.iter().filter(|kept| kept.under == from).collect();
    // A reader that has moved on may yet go back.
    let has_moved_on =
        |kept: &KeptSettings| readers::named(installed, &kept.reader).is_some_and(|reader| !reader.has(kept));
    let mut next: Vec<_> = before.iter().copied().filter(|kept| has_moved_on(kept)).cloned().collect();
    next.extend(kept_by(&readers::all(installed), keepers, &before, from));
    let all = &mut site.records_mut().kept;
    all.retain(|kept| kept.under != under);
    all.extend(
        next.into_iter().filter(|kept| kept.settings != under).map(|kept| KeptSettings { under, ..kept }),
    );
    Ok(())
}

/// What the `keepers` among `readers` have while the settings' version is `current`, as far as they can keep that.
fn kept_by(
    readers: &[Reader],
    keepers: &[ComponentName],
    before: &[&KeptSettings],
    current: Digest,
) -> Vec<KeptSettings> {
    let keeps = |reader: &Reader| keepers.contains(&reader.name);
    let shares = |reader: &Reader| reader.status.reading.has_shared_links;
    // One link cannot lead to two versions.
    let can_keep_shared = readers.iter().all(|reader| !shares(reader) || keeps(reader));
    let able = readers.iter().filter(|reader| keeps(reader) && (can_keep_shared || !shares(reader)));
    able.filter_map(|reader| {
        Some(KeptSettings {
            reader: reader.name.clone(),
            version: reader.status.version.as_ref()?.0,
            trials: reader.status.reading.trials,
            settings: before.iter().find(|kept| reader.has(kept)).map_or(current, |kept| kept.settings),
            under: current,
        })
    })
    .collect()
}

/// Makes the files that are kept under this version. A reader whose files cannot be made gets the version itself.
pub(super) async fn render_kept(installed: &Installation, under: Digest) -> KeptOffers {
    let mut all = KeptOffers::new();
    for kept in &installed.record().drivers.kept {
        if kept.under != under {
            continue;
        }
        match async { render(installed, &installed.load(kept.settings).await?).await }.await {
            Ok(offer) => all.push((kept.clone(), offer)),
            Err(error) => {
                tracing::warn!(
                    component = installed.name(),
                    "{} cannot keep its settings: {error}.",
                    kept.reader
                );
            }
        }
    }
    all
}

/// When the agent starts, they have yet to say which version they have.
pub(super) async fn await_keepers(installed: &Installation, kept: &KeptOffers) {
    for (kept, _) in kept {
        if let Some(mut reader) = installed.statuses().get(&kept.reader) {
            // Its task may have ended.
            let _ = reader.wait_for(|reader| !reader.is_opening()).await.map(drop);
        }
    }
}

/// What the shared links lead to: the current version, unless all who use them keep another.
pub(super) fn shared_offer(installed: &Installation, offer: &Arc<Offer>, kept: &KeptOffers) -> Arc<Offer> {
    let sharing = readers::all(installed).into_iter().filter(|reader| reader.status.reading.has_shared_links);
    let theirs: Option<Vec<_>> = sharing.map(|reader| reader.kept_offer(kept)).collect();
    theirs.and_then(|all| all.into_iter().next()).unwrap_or_else(|| Arc::clone(offer))
}

/// Moves the shared links on when their readers have, and forgets what no version of a reader can use any more.
pub(super) fn follow(site: &mut Site<'_>, offer: &Arc<Offer>) {
    let installed = site.installed();
    let mut all = site.records().kept.clone();
    let status_of = |kept: &KeptSettings| readers::named(installed, &kept.reader).map(|reader| reader.status);
    let is_changing = all.iter().filter_map(status_of).any(|reader| {
        let has_two = reader.overview.as_ref().is_some_and(|all| all.borrow().has_two_versions());
        !reader.is_open || reader.is_switching || has_two
    });
    if all.is_empty() || is_changing {
        return;
    }
    let mut offers = installed.outbox().status().kept.clone();
    if Links::shared(installed.data()).point_at(&shared_offer(installed, offer, &offers)).is_err() {
        return;
    }
    let linked = installed.linked_trees();
    all.retain(|kept| {
        linked.contains(&kept.under)
            && status_of(kept).is_some_and(|reader| reader.reading.linked.contains(&kept.version))
    });
    if all.len() < site.records().kept.len() {
        offers.retain(|(kept, _)| all.contains(kept));
        installed.outbox().update(|status| status.kept = offers);
        site.records_mut().kept = all;
    }
}

pub(super) fn describe(installed: &Installation) -> Option<String> {
    let kept = installed.outbox().status().kept.clone();
    let describe = |reader: &Reader| {
        Some(format!("{} keeps {:?} until its next version runs", reader.name, reader.kept_offer(&kept)?))
    };
    let all: Vec<String> = readers::keepers(installed).iter().filter_map(describe).collect();
    (!all.is_empty()).then(|| all.join("; "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::offer::Reading;
    use crate::status::ComponentStatus;

    const OLD: Digest = Digest([1; 32]);
    const CURRENT: Digest = Digest([2; 32]);

    fn reader(name: &str, has_shared_links: bool) -> Reader {
        let version = Some((Digest([9; 32]), "1".to_owned()));
        let reading = Reading { has_shared_links, ..Reading::default() };
        Reader {
            name: ComponentName::new(name).unwrap(),
            status: ComponentStatus { version, reading, ..Default::default() },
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
