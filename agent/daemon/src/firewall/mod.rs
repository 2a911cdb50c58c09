//! Enforces `from` in `[ports]`, and keeps private ports private.
//!
//! A packet shows only its machine. So each machine in the client's signed audience keeps its other programs from the
//! port, and once it has confirmed that, the machine with the port admits it.
//!
//! | module | job |
//! |---|---|
//! | `known` | all that the rules follow from, besides the components' own word |
//! | `members` | finds the clients' machines, and exchanges addresses and ports with them |
//! | `servers` | finds the machines that may admit this one, after a start |
//! | `processes`, `containers` | follow the ports of proxies, and the addresses of containers |
//! | `plan` | makes the rules, without IO |
//! | `writer` | keeps them in the kernel and on disk |
//! | `findings` | what `swell status` says |
//!
//! In a fleet without a policy, nothing is sent and no timer runs.

mod containers;
mod findings;
mod known;
mod members;
mod plan;
mod processes;
mod servers;
#[cfg(test)]
mod tests;
mod writer;

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use groundswell_components::status::Statuses;
use groundswell_components::tenants::{Tenants, Wanted};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::Event;
use tokio::sync::{Notify, watch};

use self::known::Known;
pub(crate) use self::members::clients_of;
pub(crate) use self::servers::servers_of;
use crate::finding::Finding;
use crate::mailbox::Mailbox;
use crate::peers::Peers;

/// What the firewall's tasks share.
#[derive(Clone)]
pub(crate) struct Firewall {
    data: PathBuf,
    pub(crate) tenants: Tenants,
    known: watch::Sender<Known>,
    findings: watch::Sender<Vec<Finding>>,
    audiences_changed: Arc<Notify>,
    releases_changed: Arc<Notify>,
    /// The members with a new link, which may have lost what they were told.
    relinked: watch::Sender<BTreeSet<NodeId>>,
}

impl Firewall {
    /// Goes on with what the last agent knew, so that a restart changes no rule. Components wait for their rules for as
    /// long as the returned receiver exists.
    pub(crate) fn open(data: &Path) -> (Self, watch::Receiver<Wanted>) {
        let saved = writer::read_saved(data);
        let (wanted, receiver) = watch::channel(Wanted { revision: 0, tenants: saved.tenants });
        let firewall = Self {
            data: data.to_owned(),
            tenants: Tenants { wanted, written: watch::Sender::default() },
            known: watch::Sender::new(saved.known),
            findings: watch::Sender::default(),
            audiences_changed: Arc::default(),
            releases_changed: Arc::default(),
            relinked: watch::Sender::default(),
        };
        (firewall, receiver)
    }

    pub(crate) fn observe(&self, event: &Event) {
        match event {
            Event::Rollout { .. }
            | Event::Policy { .. }
            | Event::Census { .. }
            | Event::Inventory { .. }
            // After a recall, the release before is in force again.
            | Event::Stopped { .. } => {
                self.audiences_changed.notify_one();
                self.releases_changed.notify_one();
            }
            Event::Done { .. } => self.audiences_changed.notify_one(),
            _ => {}
        }
    }

    /// A client may have moved with a failover.
    pub(crate) fn note_placement(&self) {
        self.audiences_changed.notify_one();
    }

    pub(crate) fn note_link(&self, node: NodeId) {
        if self.known.borrow().members.contains_key(&node) {
            self.relinked.send_if_modified(|nodes| nodes.insert(node));
        }
    }

    pub(crate) fn findings(&self) -> Vec<Finding> {
        self.findings.borrow().clone()
    }

    pub(crate) async fn run(
        self,
        wanted: watch::Receiver<Wanted>,
        statuses: Statuses,
        environment: watch::Receiver<Option<String>>,
        peers: Peers,
        mailbox: Mailbox,
    ) {
        self.tenants
            .wanted
            .send_modify(|wanted| wanted.tenants.retain(|name, _| statuses.get(name).is_some()));
        tokio::join!(
            writer::run(&self, wanted),
            members::follow(&self, environment, &peers, &mailbox),
            servers::follow(&self, &peers, &mailbox),
            processes::follow(&self, &statuses),
            containers::follow(&self),
        );
    }

    /// Changes what is known, and wakes the other tasks if that makes a difference.
    fn learn(&self, change: impl FnOnce(&mut Known)) {
        self.known.send_if_modified(|known| {
            let before = known.clone();
            change(known);
            *known != before
        });
    }
}

/// Sleeps for `pause`, or for ever.
async fn sleep_if_any(pause: Option<std::time::Duration>) {
    match pause {
        Some(pause) => tokio::time::sleep(pause).await,
        None => std::future::pending().await,
    }
}
