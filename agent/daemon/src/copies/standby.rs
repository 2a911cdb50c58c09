//! The copy that this machine keeps as a standby: fetching it, and putting it in the place of the state.

use std::io;

use groundswell_api::calls::message::refusal;
use groundswell_components::custody::Custody;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::encryption::sealing::unseal;
use groundswell_state::copies::standby::Refresh;
use groundswell_state::copies::{Cipher, StateCopy};
use groundswell_state::snapshots::{Limits, Reason, SetAside, Snapshots};

use super::Copies;
use crate::components::not_configured;
use crate::mailbox::Request;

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
            snapshots.restore(id)
        };
        self.with_state(name, restore).await?;
        Ok(custody)
    }
}
