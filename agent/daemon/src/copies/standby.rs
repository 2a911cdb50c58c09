//! The copy that this machine keeps as a standby: fetching it, and putting it in the place of the state.

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use groundswell_api::calls::message::refusal;
use groundswell_components::custody::Custody;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::encryption::sealing::unseal;
use groundswell_state::copies::standby::Refresh;
use groundswell_state::copies::{Cipher, StateCopy};
use groundswell_state::snapshots::{Limits, Reason, SetAside, Snapshots, Unpacked};
use parking_lot::Mutex;
use rustix::process::{Resource, getrlimit};

use super::Copies;
use crate::components::not_configured;
use crate::mailbox::Request;

/// A move that has not followed by then was given up. Its other components may have been unpacked meanwhile.
const UNUSED_MAX: Duration = Duration::from_secs(900);

/// The copies that were unpacked for a move, and when the latest was.
#[derive(Default)]
pub(crate) struct UnpackedCopies(Mutex<BTreeMap<ComponentName, (Unpacked, Instant)>>);

impl UnpackedCopies {
    /// Returns how much of the disk they take.
    pub(crate) fn bytes_of(&self, name: &ComponentName) -> u64 {
        self.0.lock().get(name).map_or(0, |(unpacked, _)| unpacked.bytes())
    }

    pub(super) fn drop_unused(&self) {
        let mut all = self.0.lock();
        if all.values().all(|(_, at)| at.elapsed() >= UNUSED_MAX) {
            all.clear();
        }
    }

    fn take(&self, name: &ComponentName) -> Option<Unpacked> {
        self.0.lock().remove(name).map(|(unpacked, _)| unpacked)
    }

    /// Returns how many files one more may keep open. Each gets half of what the others have left of half the limit.
    fn files_allowed(&self) -> usize {
        let limit = getrlimit(Resource::Nofile).current.and_then(|limit| usize::try_from(limit).ok());
        let open: usize = self.0.lock().values().map(|(unpacked, _)| unpacked.file_count()).sum();
        (limit.unwrap_or(usize::MAX) / 2).saturating_sub(open) / 2
    }
}

impl Copies {
    pub(crate) async fn fetch_as_standby(&self, copy: StateCopy, sealed_secret: &[u8]) -> io::Result<()> {
        let name = &copy.head.component;
        let Some(secret) = unseal(sealed_secret, &self.membership.identity) else {
            return Err(refusal("the secret is for another machine"));
        };
        let config = self.mailbox.ask(Request::Config).await?;
        let refresh = Refresh {
            snapshots: self.custody(name).await?.snapshots,
            allowed: config.component(name).ok_or_else(|| not_configured(name))?.allowed_paths().to_vec(),
            cipher: Cipher::new(&secret),
            copy,
        };
        Ok(refresh.run(&self.peers).await?)
    }

    /// Does most of a move's restore while the service still runs on its owner.
    pub(crate) async fn unpack_standby_copy(&self, name: &ComponentName) -> io::Result<()> {
        // The disk may have no room for two.
        drop(self.unpacked.take(name));
        let files_max = self.unpacked.files_allowed();
        let unpacked =
            self.with_state(name, move |snapshots| snapshots.unpack_standby_copy(files_max)).await?;
        self.unpacked.0.lock().insert(name.clone(), (unpacked, Instant::now()));
        Ok(())
    }

    /// Restores the standby's copy for an operator's move, if it is that of this time. Returns whether it is.
    pub(crate) async fn use_standby_copy(&self, name: &ComponentName, unix_ms: u64) -> io::Result<bool> {
        let found = self.with_state(name, Snapshots::standby_copy).await?;
        let Some(snapshot) = found.filter(|snapshot| snapshot.unix_ms == unix_ms) else { return Ok(false) };
        if self.mailbox.ask(Request::Offer).await?.is_none_or(|offer| offer.runs.contains(name)) {
            return Err(refusal("it runs on this machine already"));
        }
        self.restore_standby_copy(name, snapshot.id).await?.note_restore(&snapshot).await?;
        Ok(true)
    }

    /// What is there is saved first, unless that was done when this machine gave the data up.
    pub(crate) async fn restore_standby_copy(&self, name: &ComponentName, id: u64) -> io::Result<Custody> {
        let custody = self.custody(name).await?;
        let record = custody.read().await?;
        let is_saved = record.is_settled && record.holding.consent.is_none();
        let has_unsent_writes = record.holding.claim.is_some() && record.holding.consent.is_none();
        let ahead = self.unpacked.take(name);
        let restore = move |snapshots: &Snapshots| {
            let _in_use = snapshots.hold(id)?;
            let folders = snapshots.folders_of(id)?;
            if !is_saved && folders.iter().any(|folder| folder.exists()) {
                let mut draft = snapshots.draft(&folders, "none", Reason::BeforeRestore)?;
                if has_unsent_writes {
                    draft.set_aside(Some(SetAside::Superseded));
                }
                draft.capture(&Limits::default())?;
                draft.finish(&Limits::default())?;
            }
            match ahead {
                Some(ahead) => snapshots.restore_onto(id, ahead),
                None => snapshots.restore(id),
            }
        };
        self.with_state(name, restore).await?;
        Ok(custody)
    }
}
