//! This machine as a grantor of scheduled runs: the core's ledger, kept in a file.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use groundswell_protocol::identity::NodeId;
use groundswell_protocol::lease::scheduled::{Answer, Grantors, Ledger, Question, Stored, TaskId};
use groundswell_protocol::trust::census::Census;
use groundswell_release::disk::{read_json, write_json};
use groundswell_storage::access::create_private;
use groundswell_storage::blocking;
use groundswell_units::clock::unix_seconds;

use crate::duties::now;
use crate::peers::Peers;

const FILE: &str = "ledger.json";

pub(crate) struct RunGrantor {
    folder: PathBuf,
    ledger: Mutex<Ledger>,
    peers: Peers,
}

impl RunGrantor {
    pub(super) fn open(folder: PathBuf, peers: Peers) -> Self {
        let ledger = match read_json::<Stored>(&folder.join(FILE)) {
            Ok(stored) => Ledger::restore(now(), stored.unwrap_or_default()),
            Err(problem) => {
                tracing::warn!("The ledger of scheduled runs is recreated, since {}.", problem.why);
                Ledger::after_loss(now(), unix_seconds())
            }
        };
        Self { folder, ledger: Mutex::new(ledger), peers }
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
        let mut ledger = self.ledger.lock().unwrap_or_else(PoisonError::into_inner);
        let grantors = grantors_of(task, self.peers.own_node(), self.peers.census().as_deref())?;
        ledger.answer(now(), unix_seconds(), &grantors, caller, task, question, |stored| {
            create_private(&self.folder).is_ok() && write_json(&self.folder.join(FILE), stored, 0o600).is_ok()
        })
    }
}

pub(super) fn grantors_of(task: &TaskId, own_node: NodeId, census: Option<&Census>) -> Option<Grantors> {
    let Some(ring) = &task.ring else { return Some(Grantors::alone(own_node)) };
    Some(Grantors::of(census?, ring))
}
