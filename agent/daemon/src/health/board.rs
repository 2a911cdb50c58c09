//! What other members have said of their health, and who has not answered.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use groundswell_api::reports::{FleetHealth, MachineReport, Trouble, Troubles, Unanswered};
use groundswell_protocol::bounds::COMPONENTS_MAX;
use groundswell_protocol::identity::NodeId;
use tokio::time::Instant;

/// Machines in trouble that are remembered.
const MACHINES_MAX: usize = 2_000;
/// Of all machines together.
const TROUBLES_MAX: usize = 20_000;
const WORDS_BYTES_MAX: usize = 600;
/// Readers share a report for so long.
const FRESH_FOR: Duration = Duration::from_millis(800);
/// Reports take memory, and are dropped once nobody looks.
const KEPT_FOR: Duration = Duration::from_secs(60);
/// A smaller difference between two clocks may be the time that the message took.
const CLOCK_SLACK_MS: i64 = 2_000;

pub(super) enum Answer {
    Report(Box<(MachineReport, Troubles)>),
    /// Its agent is too old for reports.
    TooOld,
    None(String),
}

#[derive(Default)]
struct Member {
    /// The urgent ones, and when it last told them.
    troubles: Vec<Trouble>,
    told_at: Option<Instant>,
    /// With all its troubles.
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
pub(crate) struct Board {
    members: BTreeMap<NodeId, Member>,
    /// In a large fleet: what the collectors have been told, by machine.
    collected: BTreeMap<NodeId, Vec<Trouble>>,
}

/// Bounded, and with times on this machine's clock, which is `ahead_ms` behind the sender's.
fn received(mut all: Vec<Trouble>, ahead_ms: i64, most: usize) -> Vec<Trouble> {
    let shorten = |text: &mut String| *text = text[..text.floor_char_boundary(WORDS_BYTES_MAX)].to_owned();
    let correct = |time: &mut u64| *time = time.saturating_add_signed(ahead_ms.saturating_neg());
    all.truncate(most);
    all.shrink_to_fit();
    for trouble in &mut all {
        shorten(&mut trouble.why);
        correct(&mut trouble.since_unix_ms);
        for change in trouble.change.iter_mut().chain(&mut trouble.later_change) {
            shorten(&mut change.what);
            correct(&mut change.unix_ms);
        }
    }
    all
}

/// How far a clock that read `theirs` is surely ahead of this one, which read `before` and `after` around that moment.
fn ahead_ms(theirs: u64, (before, after): (u64, u64)) -> i64 {
    let difference = i128::from(theirs) - i128::from(theirs.clamp(before.min(after), after));
    i64::try_from(difference).ok().filter(|ms| ms.unsigned_abs() > CLOCK_SLACK_MS.unsigned_abs()).unwrap_or(0)
}

/// Whatever their words.
pub(super) fn are_same(some: &[Trouble], others: &[Trouble]) -> bool {
    some.iter().map(|one| (one.kind, &one.component)).eq(others.iter().map(|one| (one.kind, &one.component)))
}

/// A machine speaks only for itself.
fn own_troubles(node: NodeId, Troubles { unix_ms, mut all }: Troubles, around: (u64, u64)) -> Vec<Trouble> {
    all.retain(|trouble| trouble.node == node);
    received(all, ahead_ms(unix_ms, around), 2 * COMPONENTS_MAX)
}

impl Board {
    pub(crate) fn take_troubles(&mut self, node: NodeId, troubles: Troubles, unix_ms: u64) {
        let others = self.members.iter().filter(|(other, _)| **other != node);
        let room = TROUBLES_MAX.saturating_sub(others.map(|(_, member)| member.troubles.len()).sum());
        if self.members.len() < MACHINES_MAX || self.members.contains_key(&node) {
            let member = self.members.entry(node).or_default();
            member.troubles = own_troubles(node, troubles, (unix_ms, unix_ms));
            member.troubles.truncate(room);
            // The next reader asks anew. One that is waiting for others still needs this machine's answer.
            member.told_at = Some(Instant::now());
        }
    }

    /// One answer of each collector. All count, since one that has restarted knows less than the others.
    pub(super) fn take_collected(&mut self, answers: Vec<Troubles>, unix_ms: u64) {
        self.collected.clear();
        let mut room = TROUBLES_MAX;
        for Troubles { unix_ms: theirs, mut all } in answers {
            all.retain(|one| !self.collected.contains_key(&one.node));
            for one in received(all, ahead_ms(theirs, (unix_ms, unix_ms)), room) {
                self.collected.entry(one.node).or_default().push(one);
                room -= 1;
            }
        }
    }

    /// Machines of which the collectors say something else than they did themselves; those asked longest ago first.
    pub(super) fn disputed(&self) -> Vec<NodeId> {
        let mut all = Vec::from_iter(self.members.iter().filter(|(node, member)| {
            let collected = self.collected.get(node).map_or(&[][..], Vec::as_slice);
            member.told_at.is_some() && !are_same(&member.troubles, collected)
        }));
        all.sort_by_key(|(_, member)| member.asked_at);
        all.into_iter().map(|(node, _)| *node).collect()
    }

    pub(super) fn expect_change(&mut self, node: NodeId) {
        self.members.entry(node).and_modify(|member| member.may_have_changed = true);
    }

    /// Returns whether the caller is to ask it, and then to call [`Self::take_answer`].
    pub(super) fn begin_asking(&mut self, node: NodeId) -> bool {
        let member = self.members.entry(node).or_default();
        let is_fresh =
            member.answered_at.is_some_and(|at| at.elapsed() < FRESH_FOR && member.told_at < Some(at));
        let asks = (!is_fresh || member.may_have_changed) && !member.is_being_asked();
        if asks {
            member.asked_at = Some(Instant::now());
            member.may_have_changed = false;
        }
        asks
    }

    /// `around` is this machine's clock before and after the call.
    pub(super) fn take_answer(&mut self, node: NodeId, answer: Answer, around: (u64, u64)) {
        let member = self.members.entry(node).or_default();
        let earlier = member.unanswered.take();
        let now = Instant::now();
        member.report = None;
        member.answered_at = Some(now);
        match answer {
            Answer::Report(answer) => {
                let (report, troubles) = *answer;
                let report =
                    MachineReport { node, clock_ahead_ms: ahead_ms(troubles.unix_ms, around), ..report };
                let troubles = own_troubles(node, troubles, around);
                // What it has told meanwhile is newer.
                if member.told_at < member.asked_at {
                    member.troubles = troubles.iter().filter(|one| one.kind.is_urgent()).cloned().collect();
                    member.told_at = member.asked_at;
                }
                member.report = Some(Arc::new((report, troubles)));
            }
            Answer::TooOld => member.troubles.clear(),
            Answer::None(why) => {
                let since_unix_ms = earlier.map_or(around.0, |earlier| earlier.since_unix_ms);
                member.unanswered = Some(Unanswered { node, since_unix_ms, why });
            }
        }
    }

    /// The patience of a reader who `asked_at` that time has ended. Later ones do not wait for the same machines again.
    pub(super) fn give_up_on(&mut self, nodes: &[NodeId], asked_at: Instant, unix_ms: u64) {
        // Another reader may just have asked one that has answered this reader.
        let is_late = |one: &Member| one.is_being_asked() && one.asked_at <= Some(asked_at);
        for (node, member) in
            self.members.iter_mut().filter(|(node, one)| nodes.contains(node) && is_late(one))
        {
            let why = "its agent has not answered in time".to_owned();
            member.unanswered.get_or_insert(Unanswered { node: *node, since_unix_ms: unix_ms, why });
            member.report = None;
        }
    }

    /// Whether an answer is worth waiting for: that of one that answered last time, or that has a link again.
    pub(super) fn awaits(&self, node: &NodeId, is_back: bool) -> bool {
        self.members
            .get(node)
            .is_some_and(|one| one.is_being_asked() && (one.unanswered.is_none() || is_back))
    }

    /// The urgent troubles that machines have told this one themselves.
    pub(super) fn told(&self) -> impl Iterator<Item = &Trouble> {
        self.members.values().flat_map(|member| &member.troubles)
    }

    /// With those that only the collectors know of.
    pub(crate) fn troubles(&self) -> Vec<Trouble> {
        let has_told = |node| self.members.get(node).is_some_and(|member| member.told_at.is_some());
        let collected = self.collected.iter().filter(|(node, _)| !has_told(node)).flat_map(|(_, all)| all);
        self.told().chain(collected).cloned().collect()
    }

    /// With the reports of those that were just `asked`, which must be sorted.
    pub(super) fn health(&self, asked: &[NodeId]) -> FleetHealth {
        let mut health = FleetHealth { troubles: self.troubles(), ..FleetHealth::default() };
        for member in asked.iter().filter_map(|node| self.members.get(node)) {
            health.unanswered.extend(member.unanswered.clone());
            if let Some((report, troubles)) = member.report.as_deref() {
                health.reports.push(report.clone());
                health.troubles.extend(troubles.iter().filter(|one| !one.kind.is_urgent()).cloned());
            }
        }
        health
    }

    /// Forgets what nobody needs. Returns the machines in trouble that have said nothing for `silence`.
    pub(super) fn tidy(&mut self, is_member: impl Fn(&NodeId) -> bool, silence: Duration) -> Vec<NodeId> {
        for member in self.members.values_mut() {
            member.report.take_if(|_| member.answered_at.is_none_or(|at| at.elapsed() > KEPT_FOR));
        }
        self.members.retain(|node, one| {
            let is_recent = one.asked_at.is_some_and(|at| at.elapsed() < silence);
            is_member(node) && (!one.troubles.is_empty() || is_recent)
        });
        let is_overdue = |one: &Member| {
            !one.troubles.is_empty() && one.told_at.max(one.asked_at).is_none_or(|at| at.elapsed() > silence)
        };
        self.members.iter().filter(|(_, one)| is_overdue(one)).map(|(node, _)| *node).collect()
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
        assert!(board.begin_asking(ONE) && !board.begin_asking(ONE) && board.awaits(&ONE, false));
        board.give_up_on(&[ONE], Instant::now(), 7_000);
        assert!(!board.awaits(&ONE, false));
        board.take_answer(ONE, Answer::None("no link".to_owned()), (9_000, 9_500));
        let health = board.health(&[ONE]);
        assert_eq!((health.unanswered[0].since_unix_ms, health.troubles.len()), (7_000, 1));
    }
}
