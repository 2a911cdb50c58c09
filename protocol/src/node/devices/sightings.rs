//! When each device was last seen, and what it said. Hubs tell each other, so that any of them can tell the operator.

use std::collections::BTreeMap;

use super::super::Node;
use super::super::outbox::Outbox;
use super::super::status::devices::DeviceStatus;
use super::send;
use crate::bounds::{
    DEVICE_LINKS_KEPT_MAX, JURY_MAX, SHARE_SIGHTINGS_EVERY, SIGHTINGS_PER_FRAME_MAX, SILENCE, UNHEARD_MAX,
};
use crate::device::message::{Message, Report, Sighting};
use crate::identity::NodeId;
use crate::time::{Span, Time};

#[derive(Debug, Default)]
pub(super) struct Sightings {
    all: BTreeMap<NodeId, Seen>,
    /// Seen here since they were last shared.
    unshared: Vec<NodeId>,
    pub(super) share_at: Option<Time>,
    /// Since the start, a member was asked for all that it has.
    has_asked: bool,
}

#[derive(Debug)]
struct Seen {
    /// When this node learnt of it, and how old it was then: it may be from before the clock began.
    at: Time,
    age: Span,
    report: Report,
}

impl Seen {
    fn ago(&self, now: Time) -> Span {
        Span(now.since(self.at).0.saturating_add(self.age.0))
    }

    fn is_on(&self, now: Time) -> bool {
        !self.report.is_leaving && self.ago(now).0 < self.report.line.every().0 + SILENCE.0
    }

    fn sighting(&self, device: NodeId, now: Time) -> Sighting {
        let ago_s = u32::try_from(self.ago(now).0 / 1000).unwrap_or(u32::MAX);
        Sighting { device, ago_s, report: self.report.clone() }
    }
}

impl Node {
    fn seen(&self, device: &NodeId) -> Option<&Seen> {
        self.hub.as_ref()?.sightings.all.get(device)
    }

    /// A device that keeps a link is told of news at once. If it has not checked in since `news_at`, it is off.
    pub(super) fn interval_if_on(&self, device: &NodeId, news_at: Time, now: Time) -> Option<Span> {
        let seen = self.seen(device).filter(|seen| seen.is_on(now))?;
        let keeps_link = !seen.report.line.metered && self.members.devices.len() <= DEVICE_LINKS_KEPT_MAX;
        let news_age = now.since(news_at);
        let has_missed_news = keeps_link && news_age >= UNHEARD_MAX && seen.ago(now) > news_age;
        (!has_missed_news).then(|| seen.report.line.every())
    }

    /// Returns the time since its last check-in. On a metered line it is told no news.
    pub(super) fn silence_if_unmetered(&self, device: &NodeId, now: Time) -> Option<Span> {
        let seen = self.seen(device).filter(|seen| !seen.report.line.metered)?;
        Some(seen.ago(now))
    }

    pub(super) fn record_check_in(&mut self, now: Time, device: NodeId, report: &Report) {
        self.record_seen(device, Seen { at: now, age: Span(0), report: report.clone() });
        let sightings = &mut self.hub.get_or_insert_default().sightings;
        sightings.unshared.push(device);
        sightings.share_at.get_or_insert(now + SHARE_SIGHTINGS_EVERY);
    }

    pub(in crate::node) fn record_sightings(&mut self, now: Time, all: &[Sighting]) {
        for one in all {
            let age = Span::seconds(one.ago_s.into());
            if self.is_member(&one.device) && self.seen(&one.device).is_none_or(|seen| seen.ago(now) > age) {
                self.record_seen(one.device, Seen { at: now, age, report: one.report.clone() });
            }
        }
    }

    fn record_seen(&mut self, device: NodeId, seen: Seen) {
        for rollout in self.rollouts.iter_mut().filter(|one| !one.devices.view.is_empty()) {
            if let Some(rank) = rollout.roster.rank(&device) {
                rollout.devices.view.record_sighting(rank, seen.report.is_leaving, seen.at);
            }
        }
        if seen.report.is_leaving {
            self.note_news(seen.at, false);
        }
        self.hub.get_or_insert_default().sightings.all.insert(device, seen);
    }

    pub(in crate::node) fn forget_retired_devices(&mut self) {
        if let Some((hub, (_, census))) = self.hub.as_mut().zip(self.trust.newest_census()) {
            hub.sightings.all.retain(|device, _| census.member(device).is_some());
        }
    }

    /// All always-on members; of many, those that devices know, and the jurors that count devices.
    fn watchers(&self) -> Vec<NodeId> {
        let mut all = self.members.always_on().to_vec();
        if all.len() > JURY_MAX {
            let counting = self.rollouts.unfinished().filter(|one| one.roster.has_devices());
            all = counting.flat_map(|one| &one.roster.jury).chain(self.hubs()).copied().collect();
            all.sort_unstable();
            all.dedup();
        }
        all.retain(|node| *node != self.me);
        all
    }

    pub(super) fn share_sightings_if_due(&mut self, now: Time, out: &mut impl Outbox) {
        let Some(sightings) = self.hub.as_mut().map(|hub| &mut hub.sightings) else { return };
        if sightings.share_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        let mut devices = std::mem::take(&mut sightings.unshared);
        devices.sort_unstable();
        devices.dedup();
        let all: Vec<Sighting> =
            devices.iter().filter_map(|one| Some(self.seen(one)?.sighting(*one, now))).collect();
        for to in self.watchers() {
            send_pages(to, &all, out);
        }
    }

    /// Call when a peer has identified itself.
    pub(in crate::node) fn ask_for_sightings(&mut self, peer: NodeId, out: &mut impl Outbox) {
        let may_know = self.members.electors.binary_search(&peer).is_ok();
        if may_know
            && !self.members.devices.is_empty()
            && !self.is_device()
            && (self.members.always_on().len() <= JURY_MAX || self.hubs().contains(&self.me))
            && !std::mem::replace(&mut self.hub.get_or_insert_default().sightings.has_asked, true)
        {
            send(peer, Message::SightingsWanted, out);
        }
    }

    pub(super) fn send_all_sightings(&self, now: Time, to: NodeId, out: &mut impl Outbox) {
        send_pages(to, &self.sightings(now), out);
    }

    /// For [`Input::Sightings`](crate::node::Input::Sightings) at the next start.
    pub fn sightings(&self, now: Time) -> Vec<Sighting> {
        let all = self.hub.iter().flat_map(|hub| &hub.sightings.all);
        all.map(|(device, seen)| seen.sighting(*device, now)).collect()
    }

    /// What a device last said, and how long ago.
    pub(in crate::node) fn last_report(
        &self,
        device: &NodeId,
        now: Time,
    ) -> Option<(&Report, Span, DeviceStatus)> {
        let seen = self.seen(device)?;
        let Report { line, is_leaving, behind, .. } = &seen.report;
        let status = DeviceStatus {
            is_on: seen.is_on(now),
            has_left: *is_leaving,
            line: *line,
            behind: behind.clone(),
        };
        Some((&seen.report, seen.ago(now), status))
    }
}

fn send_pages(to: NodeId, all: &[Sighting], out: &mut impl Outbox) {
    for page in all.chunks(SIGHTINGS_PER_FRAME_MAX) {
        send(to, Message::Sightings(page.to_vec()), out);
    }
}
