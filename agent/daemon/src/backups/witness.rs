//! Keeps backups from ending unnoticed with their machine. That one says regularly that it sends them, and the collectors
//! of troubles expect to hear so again, from it or from any other.

use std::path::Path;
use std::time::Duration;

use groundswell_api::calls::{Caller as _, request};
use groundswell_config::backup::BackupConfig;
use groundswell_protocol::committee::Committee;
use groundswell_protocol::identity::NodeId;
use groundswell_release::disk::read_json;
use groundswell_units::formatting::roughly;
use serde::{Deserialize, Serialize};
use tokio::time::{Instant, sleep};

use super::{Backups, patience, remember};

const FILE: &str = "backup-expected.json";
const ANNOUNCE_EVERY: Duration = Duration::from_secs(300);
const WITHDRAW_EVERY: Duration = Duration::from_secs(30);

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Expectation {
    sender: NodeId,
    /// The census forgets the name of a machine that is retired.
    name: String,
    within_s: u64,
    /// A witness that was off has heard nothing, so it counts from its start.
    #[serde(skip, default = "Instant::now")]
    heard_at: Instant,
}

impl Expectation {
    pub(super) fn read(data: &Path) -> Option<Self> {
        read_json(&data.join(FILE)).ok().flatten()
    }
}

impl Backups {
    pub(super) async fn keep_announcing(&self, config: &BackupConfig) {
        let within_s = Some(patience(config).as_secs());
        loop {
            // By its own record it knows later that it has something to withdraw.
            self.hear(self.peers.own_node(), within_s).await;
            self.peers.gather(&self.witnesses(), &request::SendsBackups { within_s }).await;
            sleep(ANNOUNCE_EVERY.min(config.every)).await;
        }
    }

    /// Tells the witnesses that the setting was removed, until each has heard it.
    pub(super) async fn withdraw(&self) {
        let own = self.peers.own_node();
        while self.expects(own) {
            let replies =
                self.peers.ask_each(&self.witnesses(), &request::SendsBackups { within_s: None }).await;
            if replies.iter().all(|(_, reply)| reply.is_ok()) {
                self.hear(own, None).await;
            }
            sleep(WITHDRAW_EVERY).await;
        }
    }

    /// Answers [`request::SendsBackups`].
    pub(crate) async fn hear(&self, sender: NodeId, within_s: Option<u64>) {
        let path = self.data.join(FILE);
        if let Some(within_s) = within_s {
            let name = self.name_of(&sender).unwrap_or_else(|| sender.short());
            let new = Expectation { sender, name, within_s, heard_at: Instant::now() };
            let old = self.expectation.lock().replace(new.clone());
            let is_same = old.is_some_and(|old| old.sender == sender && old.within_s == within_s);
            if !is_same || !path.exists() {
                remember(&path, new).await;
            }
        } else if self.expects(sender) {
            *self.expectation.lock() = None;
            // If the file stays, the trouble after the next start names it.
            let _ = tokio::fs::remove_file(path).await;
        }
    }

    pub(super) fn missing_sender(&self) -> Option<String> {
        let own = self.peers.own_node();
        let mut expectation = self.expectation.lock();
        let expected = expectation.as_mut()?;
        if expected.sender == own || expected.heard_at.elapsed().as_secs() <= expected.within_s {
            return None;
        }
        if !self.peers.committee(Committee::TroubleCollectors).contains(&own) {
            // Nobody tells a machine that is no collector any more.
            expected.heard_at = Instant::now();
            return None;
        }
        let path = self.data.join(FILE);
        if !path.exists() {
            return None;
        }
        Some(format!(
            "{}, which sent it, has been silent for over {}; if no backups are wanted, remove {}",
            expected.name,
            roughly(expected.within_s),
            path.display()
        ))
    }

    fn expects(&self, sender: NodeId) -> bool {
        self.expectation.lock().as_ref().is_some_and(|expected| expected.sender == sender)
    }

    fn witnesses(&self) -> Vec<NodeId> {
        let mut collectors = self.peers.committee(Committee::TroubleCollectors);
        collectors.retain(|node| *node != self.peers.own_node());
        collectors
    }

    fn name_of(&self, node: &NodeId) -> Option<String> {
        let census = self.peers.census()?;
        census.enrolment(census.member(node)?)?.description.name
    }
}
