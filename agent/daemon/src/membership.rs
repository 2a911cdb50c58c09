//! This machine's place in the fleet: its keys, the newest documents, its role, and the requests of others to join.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::calls::{Caller as _, request};
use groundswell_api::network::{JoinView, Notice, NoticeKind, Waiting};
use groundswell_config::Config;
use groundswell_network::joining::Documents;
use groundswell_network::joining::asking::Asking;
use groundswell_network::joining::hearing::Hearing;
use groundswell_network::link::Link;
use groundswell_protocol::committee::Committee;
use groundswell_protocol::facts::SignedFact;
use groundswell_protocol::identity::{KeyPair, PublicKey};
use groundswell_protocol::state::retirement;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_release::bundle::FleetBundle;
use groundswell_running::beat;
use groundswell_secrets::keyring::Keyring;
use groundswell_state::copies::RESTORING_RING;
use groundswell_storage::join_record::JoinRecord;
use tokio::sync::watch;

use crate::mailbox::Mailbox;
use crate::peers::Peers;

const PASS_ON_EVERY: Duration = Duration::from_secs(2);

/// Who this machine is. The event loop keeps the documents current, and background tasks read them.
pub(crate) struct Membership {
    pub(crate) identity: KeyPair,
    /// Answers machines that ask to join.
    pub(crate) hearing: Arc<Hearing>,
    pub(crate) keyring: Arc<Keyring>,
    /// The key for which copies of state are encrypted.
    pub(crate) recovery_key: Option<PublicKey>,
    /// Whether this agent runs as a device. That is fixed at its start.
    pub(crate) is_device: bool,
    documents: watch::Sender<Option<Arc<FleetBundle>>>,
    /// How this machine's own request to join fares.
    join: watch::Sender<JoinView>,
    isolation: watch::Sender<Option<Notice>>,
}

impl Membership {
    pub(crate) fn new(
        config: &Config,
        identity: KeyPair,
        record: Option<JoinRecord>,
        trust_facts: Vec<SignedFact>,
    ) -> Self {
        let documents = watch::Sender::new(None);
        let guest = record.as_ref().filter(|record| record.token.invitation.guest);
        let guest_labels = guest.map(|record| record.labels.clone());
        let keyring = Keyring::new(identity.clone(), documents.subscribe(), guest_labels, &config.data);
        let key_in_token = record.as_ref().and_then(|record| record.token.invitation.recovery_key);

        // Guests must leave links for members.
        let guests_max = config.links_max as usize / 2;
        // A request to join lists the only components that the machine takes, and none if it takes all.
        let components =
            if config.allow.is_some() { Vec::new() } else { config.component_names().into_iter().collect() };
        let hearing = Hearing::new(identity.clone(), documents.subscribe(), record, guests_max, components);

        let mut membership = Self {
            identity,
            hearing: Arc::new(hearing),
            keyring: Arc::new(keyring),
            recovery_key: config.recovery_key.or(key_in_token),
            is_device: false,
            documents,
            join: watch::Sender::default(),
            isolation: watch::Sender::default(),
        };
        membership.update(trust_facts);
        membership.is_device = membership.should_be_device(config);
        membership
    }

    /// Shares the core's newest documents with all tasks.
    pub(crate) fn update(&self, trust_facts: Vec<SignedFact>) {
        // Conflicting policies make no bundle. The core reports them.
        if let Ok(bundle) = FleetBundle::from_facts(trust_facts) {
            self.documents.send_replace(Some(Arc::new(bundle)));
        }
    }

    pub(crate) fn documents(&self) -> Documents {
        self.documents.subscribe()
    }

    pub(crate) fn bundle(&self) -> Option<Arc<FleetBundle>> {
        self.documents.borrow().clone()
    }

    /// Returns this machine's entry in the newest census.
    pub(crate) fn enrolment(&self) -> Option<Enrolment> {
        let bundle = self.bundle()?;
        let census = bundle.census()?;
        census.enrolment(census.member(&self.identity.public())?)
    }

    pub(crate) fn is_enrolled(&self) -> bool {
        self.hearing.is_enrolled()
    }

    /// Returns whether this machine must not act for the fleet, since the newest census lacks it and it is no guest.
    pub(crate) fn is_retired(&self) -> bool {
        let Some(bundle) = self.bundle() else { return false };
        let Some(census) = bundle.census() else { return false };
        retirement::is_retired(&self.identity.public(), census, self.guest_record().is_some())
    }

    /// Waits until [`Self::is_retired`] returns `wanted`.
    pub(crate) async fn until_retired_is(&self, wanted: bool) {
        let mut documents = self.documents();
        while self.is_retired() != wanted {
            // This cannot fail, since `self` has the sender.
            let _ = documents.changed().await;
        }
    }

    /// Says that this machine was retired, unless it has never been a member.
    pub(crate) fn retirement_notice(&self) -> Option<Notice> {
        let own = self.identity.public();
        if !self.is_retired() || !self.hearing.former_members().contains(&own) {
            return None;
        }
        Some(Notice {
            kind: NoticeKind::Retired,
            node: None,
            what: "this machine was retired, so it runs no schedules, exclusive replicas or services with bound state"
                .to_owned(),
            todo: format!(
                "run `swell leave` here, or bring it back with `swell fleet enrol {own}` on your own computer"
            ),
        })
    }

    /// Returns what `swell join` has recorded, if this machine came with a token.
    pub(crate) fn join_record(&self) -> Option<&JoinRecord> {
        self.hearing.record.as_ref()
    }

    pub(crate) fn guest_record(&self) -> Option<&JoinRecord> {
        self.join_record().filter(|record| record.token.invitation.guest)
    }

    /// Returns when the token of a guest expires. A member does not depend on its token.
    pub(crate) fn token_expiry(&self) -> Option<u64> {
        if self.is_enrolled() {
            return None;
        }
        Some(self.guest_record()?.token.invitation.expires)
    }

    /// Returns whether this machine replaces another, and waits for that one's state.
    pub(crate) fn awaits_state(&self) -> bool {
        self.enrolment().is_some_and(|own| own.ring == RESTORING_RING)
    }

    /// Returns whether an agent that started now would differ from this one in being a device.
    pub(crate) fn has_role_changed(&self, config: &Config) -> bool {
        self.should_be_device(config) != self.is_device
    }

    fn should_be_device(&self, config: &Config) -> bool {
        let was_told = config.device.is_some() || self.join_record().is_some_and(JoinRecord::is_device);
        match self.enrolment() {
            // A device may lack the inventory that calls it one, so what it was told counts unless it is an elector.
            Some(own) => own.is_device() || (was_told && !own.elector),
            None => was_told && self.guest_record().is_none(),
        }
    }

    /// Returns the task that asks members to admit this machine, if it has a token.
    pub(crate) fn join_task(&self, link: Link, mailbox: Mailbox) -> Option<impl Future<Output = ()> + use<>> {
        let asking = Asking::new(
            Arc::clone(&self.hearing),
            link,
            self.is_device,
            self.join.clone(),
            self.isolation.clone(),
        )?;
        Some(async move { asking.run(|fact| mailbox.submit(fact)).await })
    }

    /// Returns how joining fares, until this machine is admitted.
    pub(crate) fn join_view(&self) -> Option<JoinView> {
        if self.join_record().is_none() || self.is_enrolled() {
            return None;
        }
        Some(self.join.borrow().clone())
    }

    /// Says why this machine has no link, if it was admitted and has had none for a while.
    pub(crate) fn isolation_notice(&self) -> Option<Notice> {
        self.isolation.borrow().clone()
    }

    /// Keeps telling the collectors of the requests to join that this machine has heard. They collect all, since in a
    /// large fleet the operator's agent has links to only a few members.
    pub(crate) async fn pass_on_join_requests(self: Arc<Self>, peers: Peers) {
        loop {
            beat::wait(PASS_ON_EVERY).await;
            let requests = self.hearing.take_due();
            if requests.is_empty() {
                continue;
            }
            let mut collectors = peers.committee(Committee::JoinCollectors);
            collectors.retain(|node| *node != peers.own_node());
            // A later round repeats what fails now.
            peers.gather(&collectors, &request::Heard { requests }).await;
        }
    }

    /// Returns the requests to join that this machine, its peers and the collectors have heard, perhaps with
    /// duplicates.
    pub(crate) async fn all_join_requests(&self, peers: &Peers) -> Vec<Waiting> {
        let mut others = BTreeSet::from_iter(peers.linked_members());
        others.extend(peers.committee(Committee::JoinCollectors));
        others.remove(&peers.own_node());
        let heard_by_others = peers.gather(&Vec::from_iter(others), &request::JoinRequests).await;

        let mut requests = self.hearing.waiting();
        requests.extend(heard_by_others.into_iter().flatten());
        requests
    }
}

#[cfg(test)]
mod tests {
    use crate::testing::TestMembers;

    #[test]
    fn a_machine_that_was_told_to_be_a_device_is_one_until_it_becomes_an_elector() {
        let members = TestMembers::new(2);
        members.enrol_first(1);
        let config = members.config(1, "[device]");
        let membership = members.membership(1, &config);
        assert!(membership.is_device && !membership.has_role_changed(&config));

        members.enrol_first(2);
        membership.update(members.bundle().facts());
        assert!(membership.is_enrolled() && membership.has_role_changed(&config));
    }
}
