//! A hub passes a device's votes on, and gathers the jurors' consents to its announcement. A juror gives one once the
//! announcement is on its disk, so that it counts the place also after a crash.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::super::Node;
use super::super::outbox::Outbox;
use super::super::record::Record;
use super::super::rollout::Rollout;
use super::super::writes::AfterWrite;
use super::send;
use crate::bounds::{ANNOUNCE_TIMEOUT, GATHERED_MAX, PENDING_MAX};
use crate::device::consent::{Announcement, Consent, suffice};
use crate::device::message::Message;
use crate::device::waves::DeviceTally;
use crate::facts::{Fact, Key, RolloutId, SignedFact, Statement};
use crate::identity::NodeId;
use crate::time::Time;

/// Since when each announcement is known here, and the consents to it.
#[derive(Debug, Default)]
pub(super) struct Gathered(BTreeMap<Announcement, (Time, Vec<Consent>)>);

fn announcement(fact: &Fact) -> Option<Announcement> {
    let Statement::Vote(vote) = &fact.statement else { return None };
    vote.is_announcement().then_some(Announcement {
        rollout: vote.rollout,
        device: vote.node,
        vote: fact.rank,
    })
}

impl Node {
    pub(super) fn take_votes(
        &mut self,
        now: Time,
        device: NodeId,
        votes: &[SignedFact],
        out: &mut impl Outbox,
    ) {
        for signed in votes {
            let Ok(fact) = self.reader.fact(self.fleet, signed) else { continue };
            let Key::Vote(rollout, _) = fact.key else { continue };
            if fact.statement.author() != Some(device) {
                continue;
            }
            let is_new = self.accept_all(now, device, std::slice::from_ref(signed), out) > 0;
            if self.registers.get(&fact.key).is_none_or(|held| held.id != fact.id) {
                continue;
            }
            if let Some(announcement) = announcement(&fact) {
                self.ask_for_consents(now, announcement, &fact, out);
            } else if is_new || self.rollouts.get(rollout).is_some_and(Rollout::only_jury_counts) {
                self.spread(now, &fact, out);
            }
        }
    }

    fn ask_for_consents(
        &mut self,
        now: Time,
        announcement: Announcement,
        vote: &Arc<Fact>,
        out: &mut impl Outbox,
    ) {
        let Some(rollout) = self.rollouts.get_mut(announcement.rollout) else { return };
        let all = &mut self.hub.get_or_insert_default().gathered.0;
        if all.len() >= GATHERED_MAX
            || all.get(&announcement).is_some_and(|(at, _)| now >= *at + ANNOUNCE_TIMEOUT)
        {
            all.retain(|_, (at, _)| now < *at + ANNOUNCE_TIMEOUT);
        }
        if all.len() >= GATHERED_MAX {
            return;
        }
        let (_, consents) = all.entry(announcement).or_insert((now, Vec::new()));
        let lacking =
            rollout.roster.jury.iter().filter(|juror| consents.iter().all(|one| one.juror != **juror));
        if consents.is_empty() {
            rollout.devices.unanswered_at = Some(now);
        }
        for juror in lacking.copied().collect::<Vec<_>>() {
            match juror == self.me {
                true => self.consider_consent(now, juror, vote, out),
                false => send(juror, Message::ConsentWanted(vote.signed.clone()), out),
            }
        }
    }

    pub(super) fn handle_consent_wanted(
        &mut self,
        now: Time,
        hub: NodeId,
        vote: &SignedFact,
        out: &mut impl Outbox,
    ) {
        let Ok(fact) = self.reader.fact(self.fleet, vote) else { return };
        self.accept_all(now, hub, std::slice::from_ref(vote), out);
        if self.registers.get(&fact.key).is_some_and(|held| held.id == fact.id) {
            self.consider_consent(now, hub, &fact, out);
        }
    }

    fn consider_consent(&mut self, now: Time, hub: NodeId, vote: &Fact, out: &mut impl Outbox) {
        let Some(announcement) = announcement(vote) else { return };
        self.refresh(now, out);
        let Some(rollout) = self.rollouts.get(announcement.rollout).filter(|one| one.is_juror) else {
            return;
        };
        let rank = rollout.roster.rank(&announcement.device).filter(|rank| rollout.roster.is_device(*rank));
        let Some(rank) = rank.filter(|_| self.may_sign() && self.has_recovered_for(rollout)) else { return };
        if self.has_room_for(announcement.rollout, &announcement.device, now)
            && self.writes.len() < PENDING_MAX / 2
            && self.writes.write(
                Record::Fact(vote.signed.clone()),
                AfterWrite::Consent(Box::new((hub, announcement))),
                out,
            )
            && let Some(rollout) = self.rollouts.get_mut(announcement.rollout)
        {
            rollout.give_place(rank);
        }
    }

    pub(in crate::node) fn consent_when_durable(
        &mut self,
        hub: NodeId,
        announcement: Announcement,
        out: &mut impl Outbox,
    ) {
        let Some(rollout) = self.rollouts.get(announcement.rollout).filter(|one| !one.is_stopped()) else {
            return;
        };
        let tally = rollout.roster.rank(&announcement.device).and_then(|rank| rollout.devices.tally_at(rank));
        let is_last_wave = tally.is_some_and(DeviceTally::is_last_wave);
        let signature =
            self.signing_source.sign_message(&announcement.message(is_last_wave), &*self.reader, out);
        let consent = Consent { juror: self.me, is_last_wave, signature };
        match hub == self.me {
            true => self.gather(&announcement, consent, out),
            false => send(hub, Message::Consent(announcement, consent), out),
        }
    }

    /// The device verifies them. Here that would only cost time.
    pub(super) fn gather(&mut self, announcement: &Announcement, consent: Consent, out: &mut impl Outbox) {
        let Some(rollout) = self.rollouts.get_mut(announcement.rollout) else { return };
        if let Some((_, all)) = self.hub.as_mut().and_then(|hub| hub.gathered.0.get_mut(announcement))
            && rollout.roster.is_juror(&consent.juror)
        {
            let had_enough = suffice(all, rollout.roster.quorum);
            all.retain(|other| other.juror != consent.juror);
            all.push(consent);
            rollout.devices.unanswered_at = None;
            let vote = self.registers.get(&Key::Vote(announcement.rollout, announcement.device));
            let Some(vote) = vote.filter(|vote| vote.rank == announcement.vote).cloned() else { return };
            if had_enough || !suffice(all, rollout.roster.quorum) {
                return;
            }
            let others =
                rollout.roster.jury.iter().filter(|juror| all.iter().all(|one| one.juror != **juror));
            for juror in others.copied().collect::<Vec<_>>() {
                match juror == self.me {
                    true => self.count_place(&vote, out),
                    false => send(juror, Message::Placed(vote.signed.clone()), out),
                }
            }
        }
    }

    pub(super) fn handle_placed(&mut self, now: Time, hub: NodeId, vote: &SignedFact, out: &mut impl Outbox) {
        let Ok(fact) = self.reader.fact(self.fleet, vote) else { return };
        self.accept_all(now, hub, std::slice::from_ref(vote), out);
        if self.registers.get(&fact.key).is_some_and(|held| held.id == fact.id) {
            self.count_place(&fact, out);
        }
    }

    /// A device that never comes back must be missed also by a juror that was outvoted.
    fn count_place(&mut self, vote: &Fact, out: &mut impl Outbox) {
        let Some(Announcement { rollout, device, .. }) = announcement(vote) else { return };
        let Some(rollout) = self.rollouts.get_mut(rollout).filter(|one| one.is_juror) else { return };
        let rank = rollout.roster.rank(&device).filter(|rank| rollout.roster.is_device(*rank));
        if let Some(rank) = rank.filter(|rank| !rollout.devices.view.has_place(*rank)) {
            rollout.give_place(rank);
            if self.writes.len() < PENDING_MAX / 2 {
                self.writes.write(Record::Fact(vote.signed.clone()), AfterWrite::Nothing, out);
            }
        }
    }

    pub(super) fn consents_for(&self, rollout: RolloutId, device: &NodeId) -> impl Iterator<Item = Consent> {
        let announcement =
            self.registers.get(&Key::Vote(rollout, *device)).and_then(|fact| announcement(fact));
        let gathered = announcement.and_then(|one| self.hub.as_ref()?.gathered.0.get(&one));
        gathered.into_iter().flat_map(|(_, all)| all).copied()
    }

    /// A device may be off when a juror starts, and could not repeat its vote. An announcement is written only with its
    /// place.
    pub(in crate::node) fn keep_device_vote(&mut self, now: Time, fact: &Fact, out: &mut impl Outbox) {
        let Statement::Vote(vote) = &fact.statement else { return };
        let Some(rollout) = self.rollouts.get_mut(vote.rollout).filter(|one| one.roster.has_devices()) else {
            return;
        };
        if !rollout.record_device_vote(vote, now) {
            return;
        }
        if rollout.is_juror && !vote.is_announcement() && self.writes.len() < PENDING_MAX / 2 {
            self.writes.write(Record::Fact(fact.signed.clone()), AfterWrite::Nothing, out);
        }
        self.note_news(now, false);
    }
}
