//! This machine as a grantor of scheduled runs: the core's ledger, kept in a file.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::lease::scheduled::{Answer, Grantors, Ledger, Question, Stored, TaskId};
use groundswell_protocol::trust::census::Census;
use groundswell_release::disk::read_json;
use groundswell_storage::{blocking, reserve};
use groundswell_units::clock::unix_seconds;
use parking_lot::Mutex;

use crate::duties::now;
use crate::peers::Peers;

const FILE: &str = "ledger.json";

pub(crate) struct RunGrantor {
    data: PathBuf,
    path: PathBuf,
    ledger: Mutex<Ledger>,
    peers: Peers,
}

impl RunGrantor {
    pub(super) fn open(data: &Path, folder: &Path, peers: Peers) -> Self {
        let path = folder.join(FILE);
        let ledger = match read_json::<Stored>(&path) {
            Ok(stored) => Ledger::restore(now(), stored.unwrap_or_default()),
            Err(problem) => {
                tracing::warn!("The ledger of scheduled runs is recreated, since {}.", problem.why);
                Ledger::after_loss(now(), unix_seconds())
            }
        };
        Self { data: data.to_owned(), path, ledger: Mutex::new(ledger), peers }
    }

    /// Answers a member, once any change is on the disk.
    pub(crate) async fn answer(
        self: Arc<Self>,
        caller: NodeId,
        task: TaskId,
        question: Question,
    ) -> io::Result<Option<Answer>> {
        blocking(move || Ok(self.ask_ledger(caller, &task, question))).await
    }

    fn ask_ledger(&self, caller: NodeId, task: &TaskId, question: Question) -> Option<Answer> {
        if task.ring.is_none() && caller != self.peers.own_node() {
            return None;
        }
        // Machines that were retired together must not make a majority for each other.
        if task.ring.is_some() && !self.peers.is_member(&self.peers.own_node()) {
            return None;
        }
        let mut ledger = self.ledger.lock();
        let grantors = grantors_of(task, self.peers.own_node(), self.peers.census().as_deref())?;
        ledger.answer(now(), unix_seconds(), &grantors, caller, task, question, |stored| {
            reserve::write_json(&self.data, &self.path, stored).is_ok()
        })
    }
}

pub(super) fn grantors_of(task: &TaskId, own_node: NodeId, census: Option<&Census>) -> Option<Grantors> {
    let Some(ring) = &task.ring else { return Some(Grantors::alone(own_node)) };
    Some(Grantors::of(census?, ring))
}
