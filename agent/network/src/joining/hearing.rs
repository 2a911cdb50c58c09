//! Answers join requests, and keeps the lists of waiting machines and of guests. Both are only in memory: machines
//! repeat their requests.
//!
//! A *waiting* machine has a valid token and needs `swell fleet admit`. Its request is passed on to the *collectors*,
//! the members that gather the whole fleet's list. A *guest* has a token that allows it a link without being in the
//! census.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use groundswell_api::network::Waiting;
use groundswell_protocol::identity::{KeyPair, NodeId};
use groundswell_protocol::state::retirement::FormerMembers;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::wire::codec;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::joining::{BadToken, Invitation, Machine, Request};
use groundswell_release::signed::Signed;
use groundswell_storage::join_record::JoinRecord;
use groundswell_units::clock::unix_seconds;
use parking_lot::{Mutex, MutexGuard};

use super::Documents;
use super::answer::Answer;
use super::contacts::{Newcomers, ReceivedRequest};
use super::retirement;
use crate::link::JoinHandler;

const WAITING_MAX: usize = 4_096;
/// The pace that all waiting machines together are asked to keep, since each request costs a handshake.
const REQUESTS_PER_SECOND: usize = 100;
/// How many requests beyond a token's number are listed, so that the operator can see them and choose.
const SURPLUS_MAX: usize = 16;
const FORGET_AFTER: Duration = Duration::from_secs(120);
const PASS_ON_EVERY: Duration = Duration::from_secs(30);
/// How long a guest keeps its place without a link, as while its agent restarts.
const LINK_TIMEOUT: Duration = Duration::from_secs(20);

/// The answering side of joining. The link calls it as its [`JoinHandler`].
pub struct Hearing {
    identity: KeyPair,
    documents: Documents,
    /// This machine's own join record, if it came with a token.
    pub record: Option<JoinRecord>,
    guests_max: usize,
    components: Vec<ComponentName>,
    lists: Mutex<Lists>,
    former_members: Mutex<FormerMembers>,
}

#[derive(Default)]
struct Lists {
    waiting: BTreeMap<NodeId, WaitingEntry>,
    guests: BTreeMap<NodeId, Guest>,
    newcomers: Newcomers,
}

struct WaitingEntry {
    request: Request,
    waiting: Waiting,
    heard_at: Instant,
    /// A repeat of the request from this time on goes to the collectors. It is `None` if another member passed it on.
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
        Self {
            identity,
            documents,
            record,
            guests_max,
            components,
            lists: Mutex::default(),
            former_members: Mutex::default(),
        }
    }

    /// Locks the list of those who may learn here that they were retired. The agent keeps it current, and on disk.
    pub fn former_members(&self) -> MutexGuard<'_, FormerMembers> {
        self.former_members.lock()
    }

    /// Returns the requests of all waiting machines, this one included.
    pub fn waiting(&self) -> Vec<Waiting> {
        let record = self.record_until_enrolled().filter(|record| !record.token.invitation.guest);
        let own = record
            .map(|record| Waiting { request: self.request(record, self.identity.public()), from: None });
        self.current_lists().waiting.values().map(|entry| entry.waiting.clone()).chain(own).collect()
    }

    pub fn waiting_count(&self) -> usize {
        self.current_lists().waiting.len()
    }

    /// Returns the requests that the collectors have not had lately, and marks them as passed on.
    pub fn take_due(&self) -> Vec<Waiting> {
        let mut due = Vec::new();
        for entry in self.current_lists().waiting.values_mut() {
            if entry.pass_on_at.is_some_and(|at| at <= entry.heard_at) {
                entry.pass_on_at = Some(Instant::now() + PASS_ON_EVERY);
                due.push(entry.waiting.clone());
            }
        }
        due
    }

    /// Lists requests that another member has heard.
    pub fn collect(&self, heard: Vec<Waiting>) {
        for waiting in heard.into_iter().take(WAITING_MAX) {
            let Some(request) = Request::open(&waiting.request) else { continue };
            let is_valid = self.check_token(&request).is_ok();
            if is_valid && !request.invitation.guest && !self.is_member(&request.machine.node) {
                self.add_waiting(WaitingEntry {
                    request,
                    waiting,
                    heard_at: Instant::now(),
                    pass_on_at: None,
                });
            }
        }
    }

    pub fn is_member(&self, node: &NodeId) -> bool {
        self.bundle()
            .is_some_and(|bundle| bundle.census().is_some_and(|census| census.member(node).is_some()))
    }

    /// Returns whether this machine is in the census.
    pub fn is_enrolled(&self) -> bool {
        self.is_member(&self.identity.public())
    }

    /// Returns whether this machine is in the census, together with another that is always on.
    pub fn expects_links(&self) -> bool {
        let own = self.identity.public();
        let Some(bundle) = self.bundle() else { return false };
        let Some(census) = bundle.census() else { return false };
        if census.member(&own).is_none() {
            return false;
        }
        census.always_on().any(|member| member.node != own)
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

    /// Returns this machine's join record for as long as it is not in the census.
    fn record_until_enrolled(&self) -> Option<&JoinRecord> {
        if self.is_enrolled() {
            return None;
        }
        self.record.as_ref()
    }

    fn bundle(&self) -> Option<Arc<FleetBundle>> {
        self.documents.borrow().clone()
    }

    /// Checks a request's token against the fleet's policy or, while there is none, against this machine's own token.
    fn check_token(&self, request: &Request) -> Result<(), BadToken> {
        match (self.bundle(), &self.record) {
            (Some(bundle), _) => request.check(bundle.fleet(), bundle.newest_policy(), unix_seconds()),
            (None, Some(record)) => request.check_against(&record.token, unix_seconds()),
            (None, None) => Err(BadToken::OtherFleet),
        }
    }

    /// Chooses the answer to a request, and lists its machine as waiting or as a guest.
    fn decide(&self, request: Request, waiting: Waiting, addresses: Option<Vec<String>>) -> Answer {
        let is_enrolled = self.is_enrolled();
        let now = Instant::now();
        match self.check_token(&request) {
            Err(BadToken::OtherFleet) => Answer::OtherFleet,
            // Its token may have expired since it was admitted.
            _ if self.is_member(&request.machine.node) => self.welcome(request.machine.node, addresses),
            Err(why) if is_enrolled => Answer::Refused(why.to_string()),
            Ok(()) if !request.invitation.guest => {
                self.add_waiting(WaitingEntry { request, waiting, heard_at: now, pass_on_at: Some(now) })
            }
            Ok(()) if is_enrolled => self.take_guest(request),
            _ => Answer::Busy,
        }
    }

    /// Lists a waiting machine or refreshes its entry, within the limits of its token and of the list.
    fn add_waiting(&self, mut entry: WaitingEntry) -> Answer {
        let mut lists = self.lists.lock();
        let Request { machine, invitation, .. } = &entry.request;
        if let Some(before) = lists.waiting.get(&machine.node) {
            if before.request.machine == *machine && before.request.invitation == *invitation {
                entry.pass_on_at = before.pass_on_at.or(entry.pass_on_at);
            }
        } else {
            if let Some(refusal) = self.refuse_if_full(&mut lists, invitation) {
                return refusal;
            }
            tracing::info!(
                node = machine.node.short(),
                name = machine.name,
                "A machine waits for `swell fleet admit`."
            );
        }
        lists.waiting.insert(machine.node, entry);
        let pause = Duration::from_secs((lists.waiting.len() / REQUESTS_PER_SECOND) as u64);
        Answer::Waiting { is_member: self.is_enrolled(), pause }
    }

    /// Returns the answer for one more machine, if its token or the list has no room.
    fn refuse_if_full(&self, lists: &mut Lists, invitation: &Invitation) -> Option<Answer> {
        let token_max = SURPLUS_MAX.saturating_add(invitation.machines as usize);
        // Otherwise each machine of a crowd would cost a pass over all others.
        if lists.waiting.len() < token_max.min(WAITING_MAX) {
            return None;
        }
        self.forget_old(lists);
        let with_same_token =
            lists.waiting.values().filter(|other| other.request.invitation.key == invitation.key).count();
        if with_same_token >= token_max {
            return Some(Answer::Refused(BadToken::UsedUp.to_string()));
        }
        if lists.waiting.len() >= WAITING_MAX {
            return Some(Answer::Busy);
        }
        None
    }

    /// Gives a member the documents, and trades its addresses for those of others.
    fn welcome(&self, node: NodeId, addresses: Option<Vec<String>>) -> Answer {
        let bundle = self.encoded_bundle();
        let Some(addresses) = addresses else { return Answer::admitted(bundle) };
        let mut contacts = self.lists.lock().newcomers.introduce(node, addresses, Instant::now());
        contacts.retain(|contact| self.is_member(&contact.node));
        Answer::Admitted { bundle, contacts }
    }

    /// Accepts a guest, unless its token or this member has too many.
    fn take_guest(&self, request: Request) -> Answer {
        let mut lists = self.current_lists();
        let node = request.machine.node;
        let others = || lists.guests.values().filter(|guest| guest.request.machine.node != node);
        let with_same_token =
            others().filter(|guest| guest.request.invitation.key == request.invitation.key).count();
        if with_same_token >= request.invitation.machines as usize {
            return Answer::Refused("the token has as many guests as it allows".to_owned());
        }
        if others().count() >= self.guests_max {
            return Answer::Refused("the member has as many guests as its `links_max` allows".to_owned());
        }

        // Under a temporary key the guest only asks for the documents. Under its own, it asks for a link.
        if request.sender != node {
            drop(lists);
            return Answer::admitted(self.encoded_bundle());
        }
        lists.guests.insert(node, Guest { request, heard_at: Instant::now(), is_linked: false });
        Answer::admitted(Vec::new())
    }

    fn encoded_bundle(&self) -> Vec<u8> {
        self.bundle().map(|bundle| bundle.encode()).unwrap_or_default()
    }

    /// Locks the lists, and removes what has expired from them.
    fn current_lists(&self) -> MutexGuard<'_, Lists> {
        let mut lists = self.lists.lock();
        self.forget_old(&mut lists);
        lists
    }

    fn forget_old(&self, lists: &mut Lists) {
        lists.waiting.retain(|node, entry| entry.heard_at.elapsed() < FORGET_AFTER && !self.is_member(node));
        lists.newcomers.forget_old(Instant::now());
        lists.guests.retain(|_, guest| guest.is_linked || guest.heard_at.elapsed() < LINK_TIMEOUT);
    }
}

impl JoinHandler for Hearing {
    fn answer(&self, sender: NodeId, from: Option<IpAddr>, request: &[u8]) -> Option<Vec<u8>> {
        let ReceivedRequest { signed, addresses } = ReceivedRequest::decode(request)?;
        let Some(request) = Request::open(&signed).filter(|request| request.sender == sender) else {
            let bundle = self.bundle()?;
            return retirement::answer(&signed, sender, &bundle, &self.former_members());
        };
        // A machine may be its own peer.
        if request.machine.node == self.identity.public() {
            return Some(Answer::Busy.encode());
        }
        Some(self.decide(request, Waiting { request: signed, from }, addresses).encode())
    }

    fn is_guest(&self, node: &NodeId) -> bool {
        self.lists.lock().guests.get(node).is_some_and(|guest| self.check_token(&guest.request).is_ok())
    }

    fn set_linked_guests(&self, linked: &BTreeSet<NodeId>) {
        for (node, guest) in &mut self.lists.lock().guests {
            if guest.is_linked {
                guest.heard_at = Instant::now();
            }
            guest.is_linked = linked.contains(node);
        }
    }

    fn guest_request(&self) -> Option<Vec<u8>> {
        let record = self.record_until_enrolled().filter(|record| record.token.invitation.guest)?;
        Some(codec::encode(&self.request(record, self.identity.public())))
    }
}
