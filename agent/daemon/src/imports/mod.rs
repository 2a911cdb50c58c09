//! Releases that come from a file instead of the network: takes their facts, and remembers them across restarts.
//!
//! `swell release import` uploads a file's blobs and then calls [`Imports::import`]. `watcher` runs that command for the
//! files that appear in the folders of `import_from`.

mod watcher;

use std::path::{Path, PathBuf};

use groundswell_api::messages::ImportView;
use groundswell_protocol::facts::{RolloutId, SignedFact};
use groundswell_protocol::node::InputVerdict;
use groundswell_release::disk::{read_json, write_json};
use tokio::sync::watch;

use self::watcher::FolderWatcher;
use crate::control::ReleaseImportError;
use crate::mailbox::{Mailbox, Request};

const FILE: &str = "imported.json";
/// How many earlier outcomes the status shows.
const SHOWN_MAX: usize = 32;

/// The imports of this machine. Clones share them.
#[derive(Clone)]
pub(crate) struct Imports {
    path: PathBuf,
    /// What came of the files in watched folders, the latest last.
    views: watch::Sender<Vec<ImportView>>,
    mailbox: Mailbox,
}

impl Imports {
    pub(crate) fn new(data: &Path, mailbox: Mailbox) -> Self {
        Self { path: data.join(FILE), views: watch::Sender::default(), mailbox }
    }

    /// Submits the facts of a file, and imports its rollouts if those facts prove that they are done.
    pub(crate) async fn import(
        &self,
        facts: Vec<SignedFact>,
        rollouts: Vec<RolloutId>,
    ) -> Result<(), ReleaseImportError> {
        // A refusal does not end the import: an older census or policy may be refused, and do no harm.
        let mut first_refusal = None;
        for fact in facts {
            if let InputVerdict::Refused(why) = self.mailbox.submit(fact).await {
                first_refusal.get_or_insert(why);
            }
        }

        let Ok(are_done) = self.mailbox.ask(|answer| Request::Import(rollouts, answer)).await else {
            return Err(ReleaseImportError::ShuttingDown);
        };
        if are_done {
            return Ok(());
        }
        Err(first_refusal.map_or(ReleaseImportError::Unproven, ReleaseImportError::Refused))
    }

    /// Reads the rollouts that were imported before.
    pub(crate) fn saved(&self) -> Vec<RolloutId> {
        read_json(&self.path).unwrap_or(None).unwrap_or_default()
    }

    /// Saves the list of imported rollouts, if it has a new one.
    pub(crate) fn save(&self, imported: &[RolloutId]) {
        let saved = self.saved();
        if imported.iter().all(|rollout| saved.contains(rollout)) {
            return;
        }
        if let Err(problem) = write_json(&self.path, &imported, 0o600) {
            tracing::warn!("After a restart the release must be imported again: {}.", problem.why);
        }
    }

    /// Keeps importing the files that appear in `folders`, through the control `socket`.
    pub(crate) async fn watch_folders(self, folders: Vec<PathBuf>, socket: PathBuf) {
        FolderWatcher::new(self, folders, socket).run().await;
    }

    pub(crate) fn views(&self) -> Vec<ImportView> {
        self.views.borrow().clone()
    }

    fn show(&self, view: ImportView) {
        self.views.send_modify(|views| {
            views.retain(|other| other.file != view.file);
            views.drain(..views.len().saturating_sub(SHOWN_MAX));
            views.push(view);
        });
    }
}

#[cfg(test)]
mod tests {

    use groundswell_protocol::digest::Digest;
    use groundswell_protocol::node::Refusal;

    use super::*;
    use crate::mailbox::respond;
    use crate::testing::{TestMembers, fake_loop};

    const DONE: RolloutId = RolloutId(Digest([1; 32]));
    const OTHER: RolloutId = RolloutId(Digest([2; 32]));

    #[tokio::test]
    async fn a_refused_fact_matters_only_if_the_rollout_is_not_done() {
        let members = TestMembers::new(1);
        let mailbox = fake_loop(|request| match request {
            Request::Submit(_, answer) => respond(answer, InputVerdict::Refused(Refusal::Full)),
            Request::Import(rollouts, answer) => respond(answer, rollouts == [DONE]),
            _ => panic!("another request"),
        });
        let imports = Imports::new(&members.config(0, "").data, mailbox);
        let facts = members.bundle().facts();
        assert_eq!(imports.import(facts.clone(), vec![DONE]).await, Ok(()));
        let refused = ReleaseImportError::Refused(Refusal::Full);
        assert_eq!(imports.import(facts, vec![OTHER]).await, Err(refused));
        assert_eq!(imports.import(Vec::new(), vec![OTHER]).await, Err(ReleaseImportError::Unproven));
    }

    #[test]
    fn restoring_imports_one_by_one_loses_none() {
        let data = tempfile::tempdir().unwrap();
        let start = || Imports::new(data.path(), Mailbox::new().0);
        start().save(&[DONE, OTHER]);
        start().save(&[DONE]);
        assert_eq!(start().saved(), [DONE, OTHER]);
    }
}
