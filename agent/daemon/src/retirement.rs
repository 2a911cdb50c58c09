//! Stops this machine's replicas with state once it is retired, since the fleet may run them elsewhere.
//!
//! The only evidence is a signed census without this machine. A later one that has it starts them again.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::components::{Action, ComponentState};
use groundswell_components::status::Statuses;
use groundswell_network::joining::retirement::{Rank, ask, rank};
use groundswell_network::link::Link;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::disk::{read_json, write_json};
use serde::{Deserialize, Serialize};
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};

use crate::mailbox::{Mailbox, Request};
use crate::membership::Membership;

const FILE: &str = "retired.json";
const LOOK_EVERY: Duration = Duration::from_secs(1);
const ASK_ALONE_EVERY: Duration = Duration::from_secs(5);
/// Machines that were retired together still have links with each other.
const ASK_LINKED_EVERY: Duration = Duration::from_secs(300);
/// Links that are seen so many times in a row have brought the fleet's newest orders, which may move a replica.
const LOOKS_UNTIL_INFORMED: u32 = 10;

/// What outlasts the agent.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Record {
    /// The census that lacks this machine.
    census: Rank,
    /// These are to be started again. Each is noted before it is stopped.
    held: BTreeSet<ComponentName>,
    /// Each is stopped once, so that an operator can start it again.
    stopped: BTreeSet<ComponentName>,
}

pub(crate) struct Retirement {
    pub(crate) data: PathBuf,
    pub(crate) link: Link,
    pub(crate) membership: Arc<Membership>,
    pub(crate) statuses: Statuses,
    pub(crate) mailbox: Mailbox,
}

impl Retirement {
    pub(crate) async fn watch(self) {
        match read_json::<Option<Record>>(&self.data.join(FILE)).map(Option::flatten) {
            Ok(Some(record)) => self.hold(record).await,
            Ok(None) => {}
            Err(error) => tracing::warn!("It is not known what a retirement has stopped: {error}."),
        }
        loop {
            let census = self.until_retired().await;
            self.hold(Record { census, ..Record::default() }).await;
        }
    }

    async fn until_retired(&self) -> Rank {
        let mut looked_at = None::<Instant>;
        loop {
            let is_alone = self.link.connected().is_empty() || !self.membership.is_enrolled();
            let pause = if is_alone { ASK_ALONE_EVERY } else { ASK_LINKED_EVERY };
            if looked_at.is_none_or(|at| at.elapsed() >= pause) {
                looked_at = Some(Instant::now());
                if let Some(census) = self.find_evidence().await {
                    return census;
                }
            }
            sleep(LOOK_EVERY).await;
        }
    }

    async fn find_evidence(&self) -> Option<Rank> {
        if self.own_replicas().await?.is_empty() {
            return None;
        }
        let bundle = self.membership.bundle()?;
        let census = bundle.census()?;
        if census.member(&self.link.own_node()).is_none() {
            return Some(rank(census));
        }
        ask(&self.link, &self.membership.identity, &bundle).await
    }

    /// Keeps the replicas stopped until this machine is a member again, and then starts those that it still has.
    async fn hold(&self, mut record: Record) {
        let mut linked_looks = 0;
        while linked_looks < LOOKS_UNTIL_INFORMED {
            if !self.is_member_after(record.census) {
                linked_looks = 0;
                self.stop_replicas(&mut record).await;
            } else if self.link.connected().is_empty() && self.membership.hearing.expects_links() {
                linked_looks = 0;
            } else {
                linked_looks += 1;
            }
            sleep(LOOK_EVERY).await;
        }

        let Some(still_own) = self.own_replicas().await else { return };
        for name in record.held.intersection(&still_own) {
            // A failed start shows in the component's status. Without an answer, the next agent tries again.
            if self.mailbox.ask(|answer| Request::Act(name.clone(), Action::Start, answer)).await.is_err() {
                return;
            }
        }
        self.save(None).await;
    }

    fn is_member_after(&self, retired_by: Rank) -> bool {
        let Some(bundle) = self.membership.bundle() else { return false };
        let Some(census) = bundle.census() else { return false };
        rank(census) > retired_by && census.member(&self.link.own_node()).is_some()
    }

    async fn stop_replicas(&self, record: &mut Record) {
        for name in self.own_replicas().await.unwrap_or_default() {
            let may_run = self
                .statuses
                .get(&name)
                .is_some_and(|status| status.borrow().view(&name).state != ComponentState::Stopped);
            if !may_run || record.stopped.contains(&name) {
                continue;
            }
            if record.held.insert(name.clone()) {
                self.save(Some(record.clone())).await;
            }
            let is_stopped = matches!(
                self.mailbox.ask(|answer| Request::Act(name.clone(), Action::Stop, answer)).await,
                Ok(Ok(_))
            );
            if is_stopped {
                tracing::warn!(
                    component = %name,
                    "Stopped, since this machine was retired and the fleet may run it elsewhere. Its data stays, and \
                     `swell component start` starts it again."
                );
                record.stopped.insert(name);
                self.save(Some(record.clone())).await;
            }
        }
    }

    /// Returns `None` if the agent is ending.
    async fn own_replicas(&self) -> Option<BTreeSet<ComponentName>> {
        let mut groups = self.mailbox.ask(Request::Placement).await.ok()?.groups;
        groups.retain(|group| group.fixed.iter().flatten().any(|node| *node == self.link.own_node()));
        Some(groups.into_iter().map(|group| group.component).collect())
    }

    /// A full disk must not keep a second database running, so a failure is only logged.
    async fn save(&self, record: Option<Record>) {
        let path = self.data.join(FILE);
        if let Ok(Err(error)) = spawn_blocking(move || write_json(&path, &record, 0o600)).await {
            tracing::warn!("What this machine's retirement has stopped was not recorded: {error}.");
        }
    }
}
