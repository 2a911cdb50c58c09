//! What other members have said of their health, and who has not answered.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::causes::USES_MAX;
use groundswell_api::reports::{FleetHealth, MachineReport, Trouble, Troubles, Unanswered};
use groundswell_protocol::bounds::COMPONENTS_MAX;
use groundswell_protocol::identity::NodeId;
use tokio::time::Instant;

/// How many troubles are remembered, of all machines together.
const TROUBLES_MAX: usize = 20_000;
const WORDS_BYTES_MAX: usize = 600;
/// Readers share a report for so long.
pub(super) const FRESH_FOR: Duration = Duration::from_millis(800);
/// Reports take memory, and are dropped once nobody looks.
const KEPT_FOR: Duration = Duration::from_secs(60);
/// A smaller difference between two clocks may be the time that the message took.
const CLOCK_SLACK_MS: u64 = 2_000;

/// The reason that is shown for a member that has kept its reader waiting.
pub(super) const TOO_LATE: &str = "its agent has not answered in time";

/// What has come of asking a member for its report.
pub(super) enum Answer {
    Report(Box<(MachineReport, Troubles)>),
    /// There was no answer, for this reason.
    None(String),
}

/// This machine's clock before and after a call, in Unix milliseconds.
#[derive(Clone, Copy)]
pub(super) struct CallTime {
    pub(super) before: u64,
    pub(super) after: u64,
}

impl CallTime {
    fn at(unix_ms: u64) -> Self {
        Self { before: unix_ms, after: unix_ms }
    }

    /// Returns how far a clock that read `theirs` during the call is surely ahead of this machine's.
    fn ahead_ms(self, theirs: u64) -> i64 {
        let nearest_own = theirs.clamp(self.before.min(self.after), self.after);
        let difference = i64::try_from(i128::from(theirs) - i128::from(nearest_own)).unwrap_or(0);
        if difference.unsigned_abs() > CLOCK_SLACK_MS { difference } else { 0 }
    }
}

#[derive(Default)]
struct Member {
    /// Its urgent troubles, as it told them at `told_at`.
    troubles: Vec<Trouble>,
    told_at: Option<Instant>,
    /// Its last report, and all the troubles that came with it.
    report: Option<Arc<(MachineReport, Vec<Trouble>)>>,
    asked_at: Option<Instant>,
    answered_at: Option<Instant>,
    unanswered: Option<Unanswered>,
    /// A command has gone to it since it was last asked.
    may_have_changed: bool,
}

impl Member {
    fn is_being_asked(&self) -> bool {
        self.asked_at > self.answered_at
    }
}

#[derive(Default)]
pub(super) struct Board {
    members: BTreeMap<NodeId, Member>,
    /// In a large fleet: what the collectors have been told, by machine.
    collected: BTreeMap<NodeId, Vec<Trouble>>,
}

/// Bounds what another machine has sent, and moves its times to this machine's clock, which is `ahead_ms` behind.
fn sanitise(mut troubles: Vec<Trouble>, ahead_ms: i64, most: usize) -> Vec<Trouble> {
    let shorten = |text: &mut String| *text = text[..text.floor_char_boundary(WORDS_BYTES_MAX)].to_owned();
    let correct = |time: &mut u64| *time = time.saturating_add_signed(ahead_ms.saturating_neg());
    troubles.truncate(most);
    troubles.shrink_to_fit();
    for trouble in &mut troubles {
        shorten(&mut trouble.why);
        trouble.uses.truncate(USES_MAX);
        trouble.uses.shrink_to_fit();
        correct(&mut trouble.since_unix_ms);
        for change in trouble.change.iter_mut().chain(&mut trouble.later_change) {
            shorten(&mut change.what);
            correct(&mut change.unix_ms);
        }
    }
    troubles
}

/// Returns whether both lists have the same troubles, whatever their words.
pub(super) fn are_same(left: &[Trouble], right: &[Trouble]) -> bool {
    left.len() == right.len()
        && left
            .iter()
            .zip(right)
            .all(|(left, right)| left.kind == right.kind && left.component == right.component)
}

/// Returns those troubles that are about their sender, since a machine speaks only for itself.
fn own_troubles(sender: NodeId, mut troubles: Troubles, time: CallTime) -> Vec<Trouble> {
    troubles.all.retain(|trouble| trouble.node == sender);
    sanitise(troubles.all, time.ahead_ms(troubles.unix_ms), 2 * COMPONENTS_MAX)
}

impl Board {
    /// Records the troubles that a member has told unasked.
    pub(super) fn take_troubles(&mut self, node: NodeId, troubles: Troubles, unix_ms: u64) {
        let others = self.members.iter().filter(|(other, _)| **other != node);
        let room = TROUBLES_MAX.saturating_sub(others.map(|(_, member)| member.troubles.len()).sum());
        let member = self.members.entry(node).or_default();
        member.troubles = own_troubles(node, troubles, CallTime::at(unix_ms));
        member.troubles.truncate(room);
        // The next reader asks anew. One that is waiting for others still needs this machine's answer.
        member.told_at = Some(Instant::now());
    }

    /// Records one answer of each collector. All count, since one that has restarted knows less than the others.
    pub(super) fn take_collected(&mut self, answers: Vec<Troubles>, unix_ms: u64) {
        self.collected.clear();
        let mut room = TROUBLES_MAX;
        for mut answer in answers {
            let ahead_ms = CallTime::at(unix_ms).ahead_ms(answer.unix_ms);
            answer.all.retain(|trouble| !self.collected.contains_key(&trouble.node));
            for trouble in sanitise(answer.all, ahead_ms, room) {
                self.collected.entry(trouble.node).or_default().push(trouble);
                room -= 1;
            }
        }
    }

    /// Returns the machines of which the collectors say something else than they did themselves; those asked longest
    /// ago first.
    pub(super) fn disputed(&self) -> Vec<NodeId> {
        let mut disputed = Vec::from_iter(self.members.iter().filter(|(node, member)| {
            let collected = self.collected.get(node).map_or(&[][..], Vec::as_slice);
            member.told_at.is_some() && !are_same(&member.troubles, collected)
        }));
        disputed.sort_by_key(|(_, member)| member.asked_at);
        disputed.into_iter().map(|(node, _)| *node).collect()
    }

    pub(super) fn expect_change(&mut self, node: NodeId) {
        self.members.entry(node).and_modify(|member| member.may_have_changed = true);
    }

    pub(super) fn expect_changes(&mut self) {
        for member in self.members.values_mut() {
            member.may_have_changed = true;
        }
    }

    /// Returns whether the member has sent a report within that time.
    pub(super) fn has_reported_within(&self, node: &NodeId, time: Duration) -> bool {
        let Some(member) = self.members.get(node) else { return false };
        member.report.is_some() && member.answered_at.is_some_and(|at| at.elapsed() < time)
    }

    /// Returns the members that were last asked in vain.
    pub(super) fn unanswered(&self) -> impl Iterator<Item = NodeId> {
        self.members.iter().filter(|(_, member)| member.unanswered.is_some()).map(|(node, _)| *node)
    }

    /// Returns whether the caller is to ask it, and then to call [`Self::take_answer`].
    pub(super) fn begin_asking(&mut self, node: NodeId, fresh_for: Duration) -> bool {
        let member = self.members.entry(node).or_default();
        let is_fresh =
            member.answered_at.is_some_and(|at| at.elapsed() < fresh_for && member.told_at < Some(at));
        let asks = (!is_fresh || member.may_have_changed) && !member.is_being_asked();
        if asks {
            member.asked_at = Some(Instant::now());
            member.may_have_changed = false;
        }
        asks
    }

    /// Records what has come of asking a member.
    pub(super) fn take_answer(&mut self, node: NodeId, answer: Answer, time: CallTime) {
        let member = self.members.entry(node).or_default();
        let earlier = member.unanswered.take();
        let now = Instant::now();
        member.report = None;
        member.answered_at = Some(now);
        match answer {
            Answer::Report(answer) => {
                let (report, troubles) = *answer;
                let report =
                    MachineReport { node, clock_ahead_ms: time.ahead_ms(troubles.unix_ms), ..report };
                let troubles = own_troubles(node, troubles, time);
                // What it has told meanwhile is newer.
                if member.told_at < member.asked_at {
                    member.troubles =
                        troubles.iter().filter(|trouble| trouble.kind.is_urgent()).cloned().collect();
                    member.told_at = member.asked_at;
                }
                member.report = Some(Arc::new((report, troubles)));
            }
            Answer::None(why) => {
                let since_unix_ms = earlier.map_or(time.before, |earlier| earlier.since_unix_ms);
                member.unanswered = Some(Unanswered { node, since_unix_ms, why });
            }
        }
    }

    /// The patience of a reader who `asked_at` that time has ended. Later ones do not wait for the same machines again.
    pub(super) fn give_up_on(&mut self, nodes: &[NodeId], asked_at: Instant, unix_ms: u64) {
        // Another reader may just have asked one that has answered this reader.
        let is_late = |member: &Member| member.is_being_asked() && member.asked_at <= Some(asked_at);
        for (node, member) in
            self.members.iter_mut().filter(|(node, member)| nodes.contains(node) && is_late(member))
        {
            let why = TOO_LATE.to_owned();
            member.unanswered.get_or_insert(Unanswered { node: *node, since_unix_ms: unix_ms, why });
            member.report = None;
        }
    }

    /// Whether an answer is worth waiting for: that of one that answered last time, or that has a link again.
    pub(super) fn awaits(&self, node: &NodeId, is_back: bool) -> bool {
        self.members
            .get(node)
            .is_some_and(|member| member.is_being_asked() && (member.unanswered.is_none() || is_back))
    }

    /// Returns the urgent troubles that machines have told this one themselves.
    pub(super) fn told(&self) -> impl Iterator<Item = &Trouble> {
        self.members.values().flat_map(|member| &member.troubles)
    }

    /// Returns all urgent troubles, including those that only the collectors know of.
    pub(super) fn troubles(&self) -> Vec<Trouble> {
        let has_told = |node| self.members.get(node).is_some_and(|member| member.told_at.is_some());
        let collected =
            self.collected.iter().filter(|(node, _)| !has_told(node)).flat_map(|(_, troubles)| troubles);
        self.told().chain(collected).cloned().collect()
    }

    /// Returns all troubles, with the reports of those that were just `asked`, which must be sorted.
    pub(super) fn health(&self, asked: &[NodeId]) -> FleetHealth {
        let mut health = FleetHealth { troubles: self.troubles(), ..FleetHealth::default() };
        for member in asked.iter().filter_map(|node| self.members.get(node)) {
            health.unanswered.extend(member.unanswered.clone());
            if let Some((report, troubles)) = member.report.as_deref() {
                health.reports.push(report.clone());
                health.troubles.extend(troubles.iter().filter(|trouble| !trouble.kind.is_urgent()).cloned());
            }
        }
        health
    }

    /// Forgets what nobody needs. Returns the machines in trouble that have said nothing for `silence`.
    pub(super) fn tidy(&mut self, is_member: impl Fn(&NodeId) -> bool, silence: Duration) -> Vec<NodeId> {
        for member in self.members.values_mut() {
            if member.answered_at.is_none_or(|at| at.elapsed() > KEPT_FOR) {
                member.report = None;
            }
        }
        self.members.retain(|node, member| {
            let is_recent = member.asked_at.is_some_and(|at| at.elapsed() < silence);
            is_member(node) && (!member.troubles.is_empty() || is_recent)
        });
        let is_overdue = |member: &Member| {
            !member.troubles.is_empty()
                && member.told_at.max(member.asked_at).is_none_or(|at| at.elapsed() > silence)
        };
        self.members.iter().filter(|(_, member)| is_overdue(member)).map(|(node, _)| *node).collect()
    }
}

#[cfg(test)]
mod tests {

    use groundswell_api::reports::TroubleKind;
    use groundswell_protocol::identity::PublicKey;

    use super::*;

    const ONE: NodeId = PublicKey([1; 32]);

    fn troubles(nodes: &[NodeId], unix_ms: u64) -> Troubles {
        let trouble = |node: &NodeId| Trouble {
            node: *node,
            kind: TroubleKind::Disk,
            component: None,
            since_unix_ms: unix_ms - 1_000,
            why: "é".repeat(9_000),
            change: None,
            later_change: None,
            obstacle: None,
            uses: Vec::new(),
        };
        Troubles { unix_ms, all: nodes.iter().map(trouble).collect() }
    }

    #[tokio::test(start_paused = true)]
    async fn a_machine_speaks_briefly_for_itself_alone_and_its_clock_does_not_matter() {
        let mut board = Board::default();
        board.take_troubles(ONE, troubles(&[ONE, PublicKey([2; 32])], 9_000_000), 50_000);
        let [trouble] = &board.troubles()[..] else { panic!("one is its own") };
        assert_eq!((trouble.since_unix_ms, trouble.why.len()), (49_000, WORDS_BYTES_MAX));
        assert_eq!(board.tidy(|_| true, KEPT_FOR), []);
        tokio::time::advance(2 * KEPT_FOR).await;
        assert_eq!(board.tidy(|_| true, KEPT_FOR), [ONE], "the end of its trouble may have been lost");
        board.tidy(|_| false, KEPT_FOR);
        assert_eq!(board.troubles(), []);
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_first_reader_waits_for_a_dead_machine_and_its_trouble_stays() {
        let mut board = Board::default();
        board.take_troubles(ONE, troubles(&[ONE], 5_000), 5_000);
        assert!(
            board.begin_asking(ONE, FRESH_FOR)
                && !board.begin_asking(ONE, FRESH_FOR)
                && board.awaits(&ONE, false)
        );
        board.give_up_on(&[ONE], Instant::now(), 7_000);
        assert!(!board.awaits(&ONE, false));
        board.take_answer(ONE, Answer::None("no link".to_owned()), CallTime { before: 9_000, after: 9_500 });
        let health = board.health(&[ONE]);
        assert_eq!((health.unanswered[0].since_unix_ms, health.troubles.len()), (7_000, 1));
    }
}
