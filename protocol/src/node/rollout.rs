//! This node's state for one rollout, and how facts update it. `juror` and `install` act on that state.

use std::cell::OnceCell;
use std::collections::BTreeSet;
use std::sync::Arc;

use super::circle::VoteComparison;
use super::devices::DeviceProgress;
use super::event::{Event, Hold};
use super::inquiry::Inquiry;
use super::install::Install;
use super::openings::Openings;
use super::outbox::Outbox;
use super::publishers::Publishers;
use super::reader::Reader;
use super::recall::Recall;
use super::record::Ending;
use super::rings::RingProgress;
use super::schedule::Schedule;
use super::signers::SignedBy;
use crate::bounds::{COUNT_AT_ONCE_MAX, FRESH_PERIODS, LEADER_TIMEOUT, LEADER_TIMEOUT_MAX, LIVE_LINGER};
use crate::facts::health::HealthNumbers;
use crate::facts::{
    Fact, Failure, Key, Registers, RolloutId, SkipReason, Statement, StopReason, Vote, VoteState,
};
use crate::identity::NodeId;
use crate::marks::mark;
use crate::measure::panel::Panel;
use crate::mutations::swappable;
use crate::rollout::derived::{BallotBox, Derived, Stop};
use crate::rollout::freshness::Freshness;
use crate::rollout::gate::Allowed;
use crate::rollout::roster::Roster;
use crate::rollout::view::{Tally, View, ViewContext};
use crate::time::{Span, Time};
use crate::trust::limits::{OutsideLimits, ReleaseLimits};
use crate::trust::manifest::Manifest;
use crate::trust::policy::{Policy, Role, RoleName};
use crate::trust::scope::Subject;
use crate::trust::store::Trust;
use crate::version::AgentVersion;

pub(super) struct Rollout {
    pub(super) id: RolloutId,
    pub(super) fact: Arc<Fact>,
    /// With this machine's build first. What was signed is in `fact`.
    pub(super) manifest: Arc<Manifest>,
    /// Minimum agent version for the manifest and the documents that it refers to.
    pub(super) needs: AgentVersion,
    pub(super) policy_check: Option<PolicyCheck>,
    pub(super) signed_by: OnceCell<Vec<SignedBy>>,
    pub(super) roster: Arc<Roster>,
    /// The distinct indexes of zone, ring and class among the members.
    pub(super) member_labels: OnceCell<Box<[[u16; 3]]>>,
    /// Later releases, each for a part of its audience, are done for all its members.
    pub(super) has_lost_members: bool,
    /// It is replaced, and kept only in case its successor is recalled. Until then it counts as retired.
    pub(super) is_reserve: bool,
    pub(super) recall: Recall,
    pub(super) my_rank: Option<u32>,
    pub(super) is_juror: bool,
    pub(super) is_on_device: bool,
    /// It came from a file.
    pub(super) is_imported: bool,
    pub(super) devices: DeviceProgress,
    pub(super) ballots: BallotBox,
    pub(super) derived: Derived,
    /// `derived` must be recomputed.
    pub(super) stale: bool,
    pub(super) view: View,
    /// Under `judge = 2`.
    pub(super) panel: Option<Box<Panel>>,
    pub(super) tally: Tally,
    /// The ranks that have taken it without running it.
    pub(super) unstarted: BTreeSet<u32>,
    pub(super) rings: RingProgress,
    pub(super) allowed: Allowed,
    /// When to recount the votes.
    pub(super) review_at: Time,
    pub(super) timers: JurorTimers,
    pub(super) inquiry: Inquiry,
    pub(super) comparison: VoteComparison,
    pub(super) openings: Openings,
    /// When this member says that it is there.
    pub(super) present_at: Option<Time>,
    pub(super) publishers: Publishers,
    pub(super) install: Install,
    /// Since when the rollout has ended and the install has had nothing to do.
    pub(super) settled_at: Option<Time>,
}

/// The result of checking a manifest against `policy`, cached because verifying is expensive.
pub(super) struct PolicyCheck {
    pub(super) policy: Arc<Policy>,
    pub(super) accepts_signers: bool,
    pub(super) outside_limits: Option<OutsideLimits>,
}

/// Points in time of type `Span` are on the juror's clock, which pauses while too few jurors are fresh.
pub(super) struct JurorTimers {
    /// When the rollout arrived.
    pub(super) since: Time,
    pub(super) term_since: Time,
    /// The juror's clock at the last review.
    pub(super) clock: Span,
    /// How long nothing could be opened, or too few jurors joined this one's opening.
    pub(super) stalled_for: Span,
    /// It waits for something that is no stall, so `stalled_for` stands still.
    pub(super) waits: bool,
    /// It has been held for a later release.
    pub(super) was_superseded: bool,
    /// When the fetch last made progress.
    pub(super) received_at: Option<Time>,
    /// Since when this juror would allow more ranks than are open.
    pub(super) awaiting_leader_since: Option<Span>,
    pub(super) leader_timeout: Span,
    /// While failures hold the rollout: when the latest became known, and how many ranks were open then.
    pub(super) failures: Option<(Span, u32)>,
    pub(super) proposed_at: Option<Time>,
    /// When it last waited for something that its plan or an operator asks for.
    pub(super) waited_at: Time,
    /// The hold that was last reported.
    pub(super) hold: Hold,
}

impl Rollout {
    /// Whether the policy's limits keep the release from this rank: an operator can promote it past them.
    pub(super) fn is_limited_at(&self, rank: u32) -> bool {
        let is_outside = self.policy_check.as_ref().is_some_and(|review| review.outside_limits.is_some());
        is_outside && rank >= self.ballots.promoted() && !self.is_done()
    }

    pub(super) fn new(
        id: RolloutId,
        fact: Arc<Fact>,
        manifest: Arc<Manifest>,
        roster: Arc<Roster>,
        now: Time,
    ) -> Self {
        let plan = &manifest.plan;
        Self {
            panel: plan
                .is_measured()
                .then(|| Box::new(Panel::new(plan.all_rules(), roster.bearable(plan.report_period()), now))),
            my_rank: None,
            is_juror: false,
            is_on_device: false,
            is_imported: false,
            devices: DeviceProgress::default(),
            id,
            fact,
            manifest,
            needs: AgentVersion::FIRST,
            policy_check: None,
            signed_by: OnceCell::new(),
            roster,
            member_labels: OnceCell::new(),
            has_lost_members: false,
            is_reserve: false,
            recall: Recall::default(),
            ballots: BallotBox::default(),
            derived: Derived::default(),
            stale: true,
            view: View::default(),
            tally: Tally::default(),
            unstarted: BTreeSet::new(),
            rings: RingProgress::default(),
            allowed: Allowed { open: 0, hold: Hold::WaitingForHealth },
            review_at: now,
            timers: JurorTimers {
                since: now,
                term_since: now,
                clock: Span(0),
                stalled_for: Span(0),
                waits: false,
                was_superseded: false,
                received_at: None,
                awaiting_leader_since: None,
                leader_timeout: LEADER_TIMEOUT,
                failures: None,
                proposed_at: None,
                waited_at: Time(0),
                hold: Hold::WaitingForHealth,
            },
            inquiry: Inquiry::default(),
            comparison: VoteComparison::default(),
            openings: Openings::default(),
            present_at: None,
            publishers: Publishers::default(),
            install: Install::default(),
            settled_at: None,
        }
    }

    /// A machine whose role has changed since the release was built has no rank in it, and takes it when it is done.
    pub(super) fn set_role(&mut self, me: &NodeId, is_device: bool) {
        self.my_rank = self.roster.rank(me).filter(|rank| self.roster.is_device(*rank) == is_device);
        self.is_juror = self.roster.is_juror(me) && !is_device;
        self.is_on_device = is_device;
    }

    /// Whether this node is a juror or open; always true where all count the votes.
    pub(super) fn takes_part(&self) -> bool {
        self.is_juror || !self.only_jury_counts() || self.my_rank.is_some_and(|rank| rank < self.derived.open)
    }

    pub(super) fn may_propose(&self, me: NodeId) -> bool {
        swappable!(may_propose());
        self.roster.is_leader(self.derived.term, me)
    }

    pub(super) fn view_context(&self, me: NodeId, now: Time) -> ViewContext<'_> {
        ViewContext {
            roster: &self.roster,
            plan: &self.manifest.plan,
            me,
            open: self.derived.open,
            unstarted: &self.unstarted,
            now,
        }
    }

    pub(super) fn ended(&self) -> bool {
        self.ending().is_some()
    }

    /// Whether it applies to members with this agent version: they understand it, or none was left out.
    pub(super) fn is_for(&self, agent: AgentVersion) -> bool {
        self.needs <= agent || self.manifest.left_out.is_empty()
    }

    pub(super) fn is_done(&self) -> bool {
        self.derived.done(&self.roster)
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.derived.stop.is_some()
    }

    /// In progress, or ended so recently that others may not know. Beacons and syncs are faster meanwhile.
    pub(super) fn is_live(&self, now: Time) -> bool {
        self.settled_at.is_none_or(|at| now < at + LIVE_LINGER)
    }

    /// For a rollout that stood still, also what held it, if that was its numbers.
    pub(super) fn why_stopped(&self) -> Option<String> {
        let stop = self.derived.stop?;
        let held_by = match self.timers.hold {
            _ if stop != Stop::Jury(StopReason::Expired) => None,
            Hold::Unrefuted => {
                Some("it failed where it had clients, and no other machine had as many".to_owned())
            }
            Hold::CheckFailed if self.rings.is_canary_through => {
                Some("the check of its canary failed".to_owned())
            }
            Hold::Check if self.rings.is_canary_through => {
                Some("the check of its canary gave no result".to_owned())
            }
            Hold::CheckFailed => Some("the check of a ring failed".to_owned()),
            Hold::Check => Some("the check of a ring gave no result".to_owned()),
            Hold::NoGoodMachine => Some("no machine of a ring ran it".to_owned()),
            Hold::DevicesFailed => Some("it failed on devices".to_owned()),
            Hold::Bundle => Some("a part of its bundle was missing".to_owned()),
            Hold::Rule => Some("machines were beyond the limit of a rule".to_owned()),
            Hold::NotKnown if self.tally.not_known > 0 => Some("a rule had no value".to_owned()),
            Hold::NotKnown | Hold::Comparison => {
                self.panel.as_ref().and_then(|panel| panel.describe_holding())
            }
            _ => None,
        };
        Some(
            held_by.map_or_else(
                || stop.message().to_owned(),
                |why| format!("{}, because {why}", stop.message()),
            ),
        )
    }

    pub(super) fn ending(&self) -> Option<Ending> {
        self.ending_by_facts().or((self.has_lost_members || self.is_reserve).then_some(Ending::Superseded))
    }

    /// Stopped or done.
    pub(super) fn ending_by_facts(&self) -> Option<Ending> {
        if self.is_stopped() { Some(Ending::Stopped) } else { self.is_done().then_some(Ending::Done) }
    }

    pub(super) fn vote_of<'a>(&self, registers: &'a Registers, node: NodeId) -> Option<&'a Vote> {
        match &registers.get(&Key::Vote(self.id, node))?.statement {
            Statement::Vote(vote) => Some(vote),
            _ => None,
        }
    }

    /// Checks the manifest against the newest policy, once per policy. Only verified signatures count.
    pub(super) fn check_policy(&mut self, trust: &Trust, reader: &dyn Reader) {
        let Some(policy) = trust.newest_policy() else { return };
        if self.policy_check.as_ref().is_none_or(|review| !Arc::ptr_eq(&review.policy, policy)) {
            let is_signed =
                |role: &Role| self.fact.role_signed_if(role, |one| reader.is_signed(&self.fact, one));
            let check = |limits: &ReleaseLimits| {
                let pace = limits.check(self.manifest.kind, &self.manifest.plan, self.roster.count());
                pace.and_then(|()| limits.check_approvals(is_signed)).err()
            };
            let lane =
                (!policy.allows_lane(self.manifest.plan.lane, is_signed)).then_some(OutsideLimits::Emergency);
            self.policy_check = Some(PolicyCheck {
                policy: Arc::clone(policy),
                accepts_signers: is_signed(
                    &policy.role_for(RoleName::Release, Subject::release(&self.manifest)),
                ),
                outside_limits: lane.or_else(|| policy.limits.as_ref().and_then(check)),
            });
        }
    }

    /// Adds a vote, ballot or command, new or restored, to the counts.
    pub(super) fn record(&mut self, statement: &Statement) {
        match statement {
            Statement::Vote(vote) if self.counts_votes() => {
                if let Some(rank) = self.roster.rank(&vote.node).filter(|rank| !self.roster.is_device(*rank))
                {
                    self.count_vote(rank, vote);
                    self.recall.record(rank, vote);
                    if let Some(check) = &vote.check {
                        self.rings.results.insert(rank, check.passed);
                    }
                    // A rollback is made when the numbers are bad, so they must not hold it.
                    if let Some(panel) = self.panel.as_ref().filter(|_| !self.manifest.rolls_back) {
                        let readings = vote.readings.clone().unwrap_or_default();
                        self.view.record_standing(rank, readings.standing(panel.rules()));
                    }
                }
            }
            Statement::Ballot(ballot) => self.ballots.record_ballot(&self.roster, &ballot.juror, ballot.say),
            Statement::Command(command) => self.ballots.record_command(command.instruction),
            _ => {}
        }
    }

    /// A member that runs nothing is no evidence for the release, so another takes its place in the wave.
    fn count_vote(&mut self, rank: u32, vote: &Vote) {
        let mut state = vote.effective_state();
        let has_taken_it = matches!(state, VoteState::Healthy | VoteState::Skip(SkipReason::NoComponent));
        if has_taken_it && vote.numbers == HealthNumbers::UNSTARTED {
            state = VoteState::Skip(SkipReason::NoComponent);
            self.unstarted.insert(rank);
        } else {
            self.unstarted.remove(&rank);
        }
        if let Some(report) = vote.trial {
            self.view.record_trial(rank, report);
        }
        self.view.record_vote(rank, vote.attempt, state, vote.is_baked());
    }

    /// Adds the numbers of a vote that has just arrived.
    pub(super) fn record_readings(&mut self, vote: &Vote, now: Time) {
        if self.counts_votes()
            && let Some(panel) = &mut self.panel
            && let Some(rank) =
                self.roster.rank(&vote.node).filter(|rank| self.roster.is_ever_in_sample(*rank))
        {
            panel.record(rank, vote.effective_state(), vote.readings.as_deref(), now);
        }
    }

    /// Schedules the work that a new statement about this rollout calls for.
    pub(super) fn schedule_review(&mut self, statement: &Statement, now: Time, schedule: &mut Schedule) {
        match statement {
            Statement::Vote(vote) => {
                let large = self.roster.count() > COUNT_AT_ONCE_MAX;
                self.review_at = self.review_at.min(if large { now + self.count_every() } else { now });
                if self.is_done()
                    && vote.trial.is_some()
                    && vote.state == VoteState::Failed(Failure::Recovered)
                {
                    schedule.mark_changed();
                }
                self.install.holders_grew |= vote.state != VoteState::Skip(SkipReason::NoComponent);
            }
            Statement::Ballot(ballot) if self.derived.may_rise(ballot.say) => {
                self.stale = true;
                schedule.request_refresh();
            }
            Statement::Propose(_) => self.review_at = now,
            Statement::Command(_command) => {
                mark!(PromoteDuringHold if self.timers.hold == Hold::Failures
                    && _command.kind() == crate::trust::command::CommandKind::Promote);
                self.stale = true;
                self.devices.note_change(now);
                if self.counts_votes() {
                    self.review_at = now;
                }
            }
            _ => {}
        }
    }

    /// Notes a beacon from a node whose previous one arrived at `last`. Schedules a review if it had been silent.
    /// It counts as heard at `heard`.
    pub(super) fn record_beacon(&mut self, node: &NodeId, last: Option<Time>, heard: Time, now: Time) {
        let was_silent = self.roster.rank(node).is_some_and(|rank| self.view.record_beacon(rank, heard));
        let seat = self.roster.seat(node);
        if let Some(seat) = seat {
            self.view.jurors().record(seat, heard);
        }
        let silent_after = self.roster.juror_period(&self.manifest.plan).times(FRESH_PERIODS);
        let has_returned = self.settled_at.is_none() && last.is_none_or(|at| now >= at + silent_after);
        mark!(MemberComesBack if has_returned);
        let due = match self.only_jury_counts() && seat.is_none() {
            true => was_silent.then(|| now + self.count_every()),
            false => has_returned.then_some(now),
        };
        self.review_at = due.map_or(self.review_at, |at| at.min(self.review_at));
    }

    pub(super) fn record_earlier_beacons(&mut self, freshness: &Freshness) {
        if self.counts_votes() {
            for (node, at) in freshness.heard() {
                if let Some(rank) = self.roster.rank(node) {
                    self.view.record_earlier_beacon(rank, at);
                }
                if let Some(seat) = self.roster.seat(node) {
                    self.view.jurors().record(seat, at);
                }
            }
        }
    }

    /// Adopts a newly derived state and reports what changed.
    pub(super) fn advance(&mut self, after: Derived, now: Time, out: &mut impl Outbox) {
        let id = self.id;
        let before = std::mem::replace(&mut self.derived, after);
        self.stale = false;
        if after != before && self.counts_votes() {
            self.review_at = now;
        }
        mark!(TermInMidWave if after.term != before.term && (1..self.roster.count()).contains(&after.open));
        mark!(StopRacesGrant if after.stop.is_some() && before.stop.is_none()
            && (1..after.open).contains(&before.open));
        mark!(StopAfterDone if after.stop.is_some() && before.done(&self.roster));
        if after.term != before.term
            && let Some(leader) = self.roster.leader(after.term)
        {
            out.report(Event::Term { rollout: id, term: after.term, leader });
            self.timers.term_since = now;
            self.timers.awaiting_leader_since = None;
            self.timers.proposed_at = None;
            self.timers.leader_timeout = self.timers.leader_timeout.times(2).min(LEADER_TIMEOUT_MAX);
        }
        if after.open != before.open {
            self.timers.leader_timeout = LEADER_TIMEOUT;
            self.timers.awaiting_leader_since = None;
            self.timers.stalled_for = Span(0);
            self.devices.note_change(now);
            let count = self.roster.count();
            if after.open.min(count) != before.open.min(count) {
                out.report(Event::Opened {
                    rollout: id,
                    from: before.open.min(count),
                    to: after.open.min(count),
                });
            }
        }
        if after.stop.is_some() && before.stop.is_none() {
            let why = self.why_stopped().unwrap_or_default();
            if after.stop == Some(Stop::Conflict) {
                out.report(Event::Conflict { what: why.clone() });
            }
            out.report(Event::Stopped { rollout: id, why });
        }
        if after.stop.is_none() && before.stop.is_some() {
            out.report(Event::StopTakenBack { rollout: id });
        }
        if after.done(&self.roster) && !before.done(&self.roster) {
            self.recall.done_at.get_or_insert(now);
            out.report(Event::Done { rollout: id });
        }
    }
}
