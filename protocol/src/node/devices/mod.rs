//! The node's part in [`crate::device`].
//!
//! | file | on | purpose |
//! |---|---|---|
//! | `checking_in` | a device | when to check in, what to say, and taking the answer |
//! | `answering` | a hub | the facts that a device lacks |
//! | `consenting` | a hub, a juror | asks for consents; gives them |
//! | `counting` | a juror | what a rollout's devices mean for its gate |
//! | `sightings` | an always-on member | when each device was last seen, and what it said |
//! | `importing` | any | releases that came from a file |

mod answering;
mod checking_in;
mod consenting;
mod counting;
mod importing;
mod sightings;

use std::sync::Arc;

pub(super) use self::checking_in::CheckIns;
use self::consenting::Gathered;
pub(super) use self::counting::DeviceProgress;
use self::sightings::Sightings;
use super::Node;
use super::outbox::Outbox;
use crate::device::message::Message;
use crate::device::patch::Table;
use crate::digest::{Digest, prefix_u64};
use crate::identity::NodeId;
use crate::small_map::SmallSet;
use crate::time::Time;
use crate::trust::inventory::ROLE_LABEL;
use crate::wire::codec;
use crate::wire::frame::Frame;

/// What a member keeps for devices. None of it is needed for a right answer.
#[derive(Debug, Default)]
pub(super) struct Hub {
    sightings: Sightings,
    gathered: Gathered,
    /// By document, the newest last.
    tables: Vec<(Digest, Arc<Table>)>,
    /// Linked devices that were told that there is no room.
    waiting: SmallSet<NodeId>,
    /// When linked devices are told to check in, and whether all of them.
    news: Option<(Time, bool)>,
    /// When all linked devices were last told.
    told_all_at: Option<Time>,
}

fn send(to: NodeId, message: Message, out: &mut impl Outbox) {
    out.send(to, Frame::Device(message).encode());
}

fn digest_of(bytes: &[u8]) -> u64 {
    prefix_u64(&Digest::of(bytes).0)
}

impl Node {
    pub fn is_device(&self) -> bool {
        self.check_ins.is_some()
    }

    /// Those of the newest census, sorted. A device itself may know of none.
    pub fn devices(&self) -> &[NodeId] {
        &self.members.devices
    }

    pub(super) fn handle_device_message(
        &mut self,
        now: Time,
        from: NodeId,
        message: &Message,
        out: &mut impl Outbox,
    ) {
        match message {
            // After a long absence no member may be one that the device knows. What it is sent is signed.
            Message::Answer(answer) => self.handle_answer(now, from, answer, out),
            _ if !self.is_member(&from) => return,
            Message::CheckIn(check_in) => self.answer_check_in(now, from, check_in, out),
            Message::News => self.check_in_anyway(now),
            _ if self.is_device() || self.members.is_device(&from) => return,
            Message::ConsentWanted(vote) => self.handle_consent_wanted(now, from, vote, out),
            Message::Consent(announcement, consent) => self.gather(announcement, *consent, out),
            Message::Placed(vote) => self.handle_placed(now, from, vote, out),
            Message::Sightings(all) => self.record_sightings(now, all),
            Message::SightingsWanted => self.send_all_sightings(now, from, out),
            Message::Imported(all) => self.handle_imported_nearby(all, out),
        }
        self.schedule.mark_timers_changed();
    }

    pub(super) fn serve_devices_if_due(&mut self, now: Time, out: &mut impl Outbox) {
        self.share_sightings_if_due(now, out);
        self.tell_news_if_due(now, out);
    }

    pub(super) fn devices_deadline(&self) -> Option<Time> {
        let of_hub = self.hub.iter().flat_map(|hub| [hub.sightings.share_at, hub.news.map(|(at, _)| at)]);
        of_hub.flatten().chain(self.check_ins.as_ref().map(|all| all.deadline())).min()
    }

    /// See [`CheckIn::own`](crate::device::message::CheckIn::own).
    fn own_digests(&self, device: &NodeId) -> (u64, u64) {
        let newest = self.trust.newest_census();
        let Some(one) = newest.and_then(|(_, census)| census.enrolment(census.member(device)?)) else {
            return (0, 0);
        };
        // Its role is in its configuration, and not worth an inventory.
        let own = Vec::from_iter(one.description.labels.into_iter().filter(|(key, _)| key != ROLE_LABEL));
        let enrolment = codec::encode(&(vec![one.zone, one.ring, one.class], self.members.electors_digest));
        (digest_of(&enrolment), digest_of(&codec::encode(&own)))
    }
}
