//! Answers join requests, and keeps the lists of waiting machines and of guests. Both are only in memory: machines
//! repeat their requests.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use groundswell_api::network::Waiting;
use groundswell_protocol::identity::{KeyPair, NodeId};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::wire::codec;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::joining::{BadToken, Machine, Request};
use groundswell_release::signed::Signed;
use groundswell_storage::join_record::JoinRecord;
use groundswell_units::clock::unix_seconds;

use super::Documents;
use super::answer::Answer;
use crate::link::JoinHandler;

const WAITING_MAX: usize = 4_096;
/// Requests beyond a token's number are listed too, so that the operator can see them and choose.
const SURPLUS_MAX: usize = 16;
const FORGET_AFTER: Duration = Duration::from_secs(120);
const PASS_ON_EVERY: Duration = Duration::from_secs(30);
/// How long a guest keeps its place without a link, as while its agent restarts.
const LINK_TIMEOUT: Duration = Duration::from_secs(20);

pub struct Hearing {
    identity: KeyPair,
    documents: Documents,
    /// This machine's own, if it came with a token.
    pub record: Option<JoinRecord>,
    guests_max: usize,
    components: Vec<ComponentName>,
    lists: Mutex<Lists>,
}

#[derive(Default)]
struct Lists {
    waiting: BTreeMap<NodeId, Entry>,
    guests: BTreeMap<NodeId, Guest>,
}

struct Entry {
    request: Request,
    waiting: Waiting,
    heard_at: Instant,
    /// `None` if another member passed it on.
    pass_on_at: Option<Instant>,
}

struct Guest {
    request: Request,
    heard_at: Instant,
    is_linked: bool,
}

impl Hearing {
    pub fn new(
        identity: KeyPair,
        documents: Documents,
        record: Option<JoinRecord>,
        guests_max: usize,
        components: Vec<ComponentName>,
    ) -> Self {
        Self { identity, documents, record, guests_max, components, lists: Mutex::default() }
    }

    /// With this machine's own request, if it waits too.
    pub fn waiting(&self) -> Vec<Waiting> {
        let own = self
            .own_record(false)
            .map(|record| Waiting { request: self.request(record, self.identity.public()), from: None });
        self.current_lists().waiting.values().map(|entry| entry.waiting.clone()).chain(own).collect()
    }

    pub fn waiting_count(&self) -> usize {
        self.current_lists().waiting.len()
    }

    /// The requests that the collectors have not had lately.
    pub fn take_due(&self) -> Vec<Waiting> {
        let mut due = Vec::new();
        for entry in self
            .lists()
            .waiting
            .values_mut()
            .filter(|entry| entry.pass_on_at.is_some_and(|at| at <= entry.heard_at))
        {
            entry.pass_on_at = Some(Instant::now() + PASS_ON_EVERY);
            due.push(entry.waiting.clone());
        }
        due
    }

    /// Lists requests that another member has heard.
    pub fn collect(&self, heard: Vec<Waiting>) {
        for waiting in heard.into_iter().take(WAITING_MAX) {
            if let Some(request) = Request::open(&waiting.request).filter(|request| {
                self.check(request).is_ok()
                    && !request.invitation.guest
                    && !self.is_member(&request.machine.node)
            }) {
                self.list(Entry { request, waiting, heard_at: Instant::now(), pass_on_at: None });
            }
        }
    }

    pub fn is_member(&self, node: &NodeId) -> bool {
        self.bundle()
            .is_some_and(|bundle| bundle.census().is_some_and(|census| census.member(node).is_some()))
    }

    pub fn is_enrolled(&self) -> bool {
        self.is_member(&self.identity.public())
    }

    /// This machine's request, for a connection with the key `sender`.
    pub(super) fn request(&self, record: &JoinRecord, sender: NodeId) -> Signed {
        let machine = Machine {
            node: self.identity.public(),
            name: record.name(),
            labels: record.labels.clone(),
            elector: record.elector && !record.is_device(),
            device: record.is_device(),
            components: self.components.clone(),
        };
        record.token.request(machine, &self.identity, sender)
    }

    fn own_record(&self, guest: bool) -> Option<&JoinRecord> {
        self.record.as_ref().filter(|record| record.token.invitation.guest == guest && !self.is_enrolled())
    }

    fn bundle(&self) -> Option<Arc<FleetBundle>> {
        self.documents.borrow().clone()
    }

    fn check(&self, request: &Request) -> Result<(), BadToken> {
        match (self.bundle(), &self.record) {
            (Some(bundle), _) => request.check(bundle.fleet(), bundle.newest_policy(), unix_seconds()),
            (None, Some(record)) => request.check_against(&record.token, unix_seconds()),
            (None, None) => Err(BadToken::OtherFleet),
        }
    }

    fn decide(&self, request: Request, waiting: Waiting) -> Answer {
        let is_member = self.is_enrolled();
        let now = Instant::now();
        let admitted = || Answer::Admitted(self.bundle().map(|bundle| bundle.encode()).unwrap_or_default());
        match self.check(&request) {
            Err(BadToken::OtherFleet) => Answer::OtherFleet,
            // Its token may have expired since it was admitted.
            _ if self.is_member(&request.machine.node) => admitted(),
            Err(why) if is_member => Answer::Refused(why.to_string()),
            Ok(()) if !request.invitation.guest => {
                self.list(Entry { request, waiting, heard_at: now, pass_on_at: Some(now) })
            }
            Ok(()) if is_member => self.take_guest(request).unwrap_or_else(admitted),
            _ => Answer::Busy,
        }
    }

    fn list(&self, mut entry: Entry) -> Answer {
        let mut lists = self.lists();
        let Request { machine, invitation, .. } = &entry.request;
        if let Some(before) = lists.waiting.get(&machine.node) {
            if before.request.machine == *machine && before.request.invitation == *invitation {
                entry.pass_on_at = before.pass_on_at.or(entry.pass_on_at);
            }
        } else {
            self.forget_old(&mut lists);
            let of_token =
                lists.waiting.values().filter(|other| other.request.invitation.key == invitation.key).count();
            if of_token >= SURPLUS_MAX.saturating_add(invitation.machines as usize) {
                return Answer::Refused(BadToken::UsedUp.to_string());
            }
            if lists.waiting.len() >= WAITING_MAX {
                return Answer::Busy;
            }
            tracing::info!(
                node = machine.node.short(),
                name = machine.name,
                "A machine waits for `swell fleet admit`."
            );
        }
        lists.waiting.insert(machine.node, entry);
        Answer::Waiting { is_member: self.is_enrolled() }
    }

    /// `None` if there is room and the guest only asks for the documents.
    fn take_guest(&self, request: Request) -> Option<Answer> {
        let mut lists = self.current_lists();
        let node = request.machine.node;
        let others = || lists.guests.values().filter(|guest| guest.request.machine.node != node);
        if others().filter(|guest| guest.request.invitation.key == request.invitation.key).count()
            >= request.invitation.machines as usize
        {
            return Some(Answer::Refused("the token has as many guests as it allows".to_owned()));
        }
        if others().count() >= self.guests_max {
            return Some(Answer::Refused(
                "the member has as many guests as its `links_max` allows".to_owned(),
            ));
        }
        (request.sender == node).then(|| {
            lists.guests.insert(node, Guest { request, heard_at: Instant::now(), is_linked: false });
            Answer::Admitted(Vec::new())
        })
    }

    fn lists(&self) -> MutexGuard<'_, Lists> {
        self.lists.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn current_lists(&self) -> MutexGuard<'_, Lists> {
        let mut lists = self.lists();
        self.forget_old(&mut lists);
        lists
    }

    fn forget_old(&self, lists: &mut Lists) {
        lists.waiting.retain(|node, entry| entry.heard_at.elapsed() < FORGET_AFTER && !self.is_member(node));
        lists.guests.retain(|_, guest| guest.is_linked || guest.heard_at.elapsed() < LINK_TIMEOUT);
    }
}

impl JoinHandler for Hearing {
    fn answer(&self, sender: NodeId, from: Option<IpAddr>, request: &[u8]) -> Option<Vec<u8>> {
        let signed = codec::decode(request).ok()?;
        let request = Request::open(&signed).filter(|request| request.sender == sender)?;
        // A machine may be its own peer.
        let is_own = request.machine.node == self.identity.public();
        Some(
            if is_own { Answer::Busy } else { self.decide(request, Waiting { request: signed, from }) }
                .encode(),
        )
    }

    fn is_guest(&self, node: &NodeId) -> bool {
        self.lists().guests.get(node).is_some_and(|guest| self.check(&guest.request).is_ok())
    }

    fn set_linked_guests(&self, linked: &BTreeSet<NodeId>) {
        for (node, guest) in &mut self.lists().guests {
            if std::mem::replace(&mut guest.is_linked, linked.contains(node)) {
                guest.heard_at = Instant::now();
            }
        }
    }

    fn guest_request(&self) -> Option<Vec<u8>> {
        Some(codec::encode(&self.request(self.own_record(true)?, self.identity.public())))
    }
}
