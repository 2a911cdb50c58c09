//! Finds out whether this machine was retired, and remembers the machines that were, so that they can find out here.
//!
//! The rules are in `groundswell_protocol::state::retirement`. The evidence goes to the core like any other document,
//! and the parts that act for the fleet go by [`Membership::is_retired`].

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use groundswell_network::joining::Documents;
use groundswell_network::joining::retirement::{Finding, ask};
use groundswell_network::link::Link;
use groundswell_protocol::state::retirement::{Doubt, FormerMembers};
use groundswell_protocol::trust::census::Census;
use groundswell_release::disk::{read_json, write_json};
use groundswell_running::beat::Ticks;
use tokio::task::spawn_blocking;
use tokio::time::Instant;

use crate::duties::now;
use crate::mailbox::Mailbox;
use crate::membership::Membership;

const FILE: &str = "former-members.json";
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// A round that waits for a dead member does not hold up the next one.
const ROUNDS_AT_ONCE: usize = 2;

pub(crate) struct Retirement {
    path: PathBuf,
    membership: Arc<Membership>,
    documents: Documents,
    /// The census that `doubt` and the former members go by.
    census: Option<Arc<Census>>,
    doubt: Doubt,
}

impl Retirement {
    /// Call this before the event loop runs, so that no change of the census is missed.
    pub(crate) fn open(data: &Path, membership: Arc<Membership>) -> Self {
        let path = data.join(FILE);
        match read_json::<FormerMembers>(&path) {
            Ok(former) => *membership.hearing.former_members() = former.unwrap_or_default(),
            Err(problem) => {
                tracing::warn!("The list of retired machines begins anew, since {}.", problem.why);
            }
        }
        let documents = membership.documents();
        let census = newest_census(&membership);
        let mut doubt = Doubt::new(membership.identity.public());
        if let Some(census) = &census {
            doubt.follow(census);
        }
        Self { path, membership, documents, census, doubt }
    }

    pub(crate) async fn run(mut self, link: Link, mailbox: Mailbox) {
        let identity = self.membership.identity.clone();
        // Links that come up at once save the first questions.
        let mut looks = Ticks::starting_at(Instant::now() + LOOK_EVERY, LOOK_EVERY);
        let mut rounds = FuturesUnordered::new();
        loop {
            tokio::select! {
                Ok(()) = self.documents.changed() => self.follow_census().await,
                () = looks.tick(), if rounds.len() < ROUNDS_AT_ONCE => {
                    let members = self.doubt.look(now(), &link.connected());
                    if !members.is_empty() && let Some(bundle) = self.membership.bundle() {
                        rounds.push(ask(&link, &identity, bundle, members));
                    }
                }
                Some(finding) = rounds.next() => self.take(finding, &mailbox).await,
            }
        }
    }

    async fn take(&mut self, finding: Finding, mailbox: &Mailbox) {
        match finding {
            Finding::Reached(members) => self.doubt.note_reached(&members),
            // If the core cannot take them now, links stay missing, and a later round brings them again.
            Finding::Retired(documents) => {
                for fact in documents {
                    mailbox.submit(fact).await;
                }
            }
        }
    }

    async fn follow_census(&mut self) {
        let Some(newest) = newest_census(&self.membership) else { return };
        self.doubt.follow(&newest);
        let Some(before) = self.census.replace(Arc::clone(&newest)) else { return };
        let has_changed = self.membership.hearing.former_members().follow(&before, &newest);
        if !has_changed {
            return;
        }
        let was_member = before.member(&self.membership.identity.public()).is_some();
        if was_member && let Some(notice) = self.membership.retirement_notice() {
            tracing::warn!("{}; {}", notice.what, notice.todo);
        }
        self.save().await;
    }

    /// Other members can answer too, so a failure is only logged.
    async fn save(&self) {
        let path = self.path.clone();
        let former = self.membership.hearing.former_members().clone();
        if let Ok(Err(problem)) = spawn_blocking(move || write_json(&path, &former, 0o600)).await {
            tracing::warn!("The list of retired machines was not recorded, since {}.", problem.why);
        }
    }
}

fn newest_census(membership: &Membership) -> Option<Arc<Census>> {
    membership.bundle()?.census().cloned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::TestMembers;

    #[tokio::test]
    async fn a_retirement_is_remembered_after_a_restart_until_the_machine_is_enrolled_again() {
        let members = TestMembers::new(3);
        let config = members.config(2, "");
        let membership = members.membership(2, &config);
        let mut retirement = Retirement::open(&config.data, Arc::clone(&membership));
        members.enrol_first(1);
        membership.update(members.bundle().facts());
        retirement.follow_census().await;

        let restarted = members.membership(2, &config);
        assert!(
            restarted.retirement_notice().is_none(),
            "by the census alone it may never have been a member"
        );
        let mut retirement = Retirement::open(&config.data, Arc::clone(&restarted));
        assert!(restarted.retirement_notice().is_some());
        assert!(restarted.hearing.former_members().contains(&members.node(1)));

        members.enrol_first(3);
        restarted.update(members.bundle().facts());
        retirement.follow_census().await;
        assert!(!restarted.is_retired());
        assert_eq!(read_json(&config.data.join(FILE)).unwrap(), Some(FormerMembers::default()));
    }
}
