//! Shows on standard error how a rollout advances, and when it should end.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::{Discriminant, discriminant};
use std::time::{Duration, Instant};

use groundswell_explain::describe::describe_waiting_after_name;
use groundswell_explain::devices::machines_reached;
use groundswell_protocol::facts::{RolloutId, VoteState};
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::node::status::{RolloutStatus, Status};
use groundswell_protocol::rollout::gate::Hold;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::plan_file::estimate::Estimate;
use groundswell_terminal::progress::spinner;
use groundswell_terminal::prompt::print_note;
use groundswell_terminal::screen::{Screen, literal};
use groundswell_units::formatting::{bar, span};
use indicatif::ProgressBar;

/// In a larger rollout only waves and failures get a line.
const MACHINES_NAMED_MAX: u32 = 20;
const MIGRATION_NOTE_EVERY: Duration = Duration::from_secs(30);
/// Three beacons of a rollout.
const SILENT_NOTE_AFTER_MS: u64 = 6_000;
const HELD_NOTE_AFTER: Duration = Duration::from_secs(20);

pub(super) struct Progress {
    screen: Screen,
    bar: Option<ProgressBar>,
    began: Instant,
    votes: BTreeMap<(RolloutId, NodeId), Discriminant<VoteState>>,
    /// Open machines that were said to be silent.
    silent: BTreeSet<NodeId>,
    /// When it was last said that the migration runs.
    migration: Option<Instant>,
    open: BTreeMap<RolloutId, u32>,
    hold: Option<(Hold, Instant, bool)>,
    /// How many machines have passed after each step.
    steps: Vec<u32>,
    /// By the plan at first, and then as the last step took.
    step_time: Duration,
    /// The steps that are over, and since when.
    step: Option<(usize, Instant)>,
}

pub(super) fn passed(rollout: &RolloutStatus) -> u32 {
    rollout.votes.iter().map(|vote| u32::from(vote.state == Some(VoteState::Healthy))).sum()
}

impl Progress {
    pub(super) fn new(estimate: Option<Estimate>, screen: Screen) -> Self {
        let mut steps: Vec<u32> = Vec::new();
        for ring in estimate.iter().flat_map(|estimate| &estimate.rings) {
            let before = steps.last().copied().unwrap_or(0);
            steps.extend(ring.steps.iter().map(|step| before + step));
        }
        let seconds = estimate.map_or(0, |estimate| estimate.likeliest_end.saturating_sub(estimate.begins));
        Self {
            screen,
            bar: spinner("rolling out", screen),
            began: Instant::now(),
            votes: BTreeMap::new(),
            silent: BTreeSet::new(),
            migration: None,
            open: BTreeMap::new(),
            hold: None,
            step_time: Duration::from_secs(seconds / steps.len().max(1) as u64),
            steps,
            step: None,
        }
    }

    pub(super) fn seconds(&self) -> u64 {
        self.began.elapsed().as_secs()
    }

    fn say(&self, what: &str) {
        let line = literal(&format!("{:>4}:{:02}  {what}", self.seconds() / 60, self.seconds() % 60));
        match &self.bar {
            Some(bar) => bar.println(line),
            None if self.screen.json => {}
            None => print_note(&line),
        }
    }

    /// `parts` has the one that ends last at its end.
    pub(super) fn show(&mut self, parts: &[&RolloutStatus], status: &Status, names: &Admitted) {
        let Some(last) = parts.last() else { return };
        let left = self.time_left(last);
        for part in parts {
            let of = if parts.len() > 1 { format!("{}: ", part.component) } else { String::new() };
            let open = machines_reached(part);
            let is_small = part.members <= MACHINES_NAMED_MAX;
            if self.open.insert(part.rollout, open).unwrap_or(0) < open && !is_small {
                self.say(&format!("{of}open on {open} of {} machines{left}", part.members));
            }
            for (vote, state) in part.votes.iter().filter_map(|vote| Some((vote, vote.state?))) {
                let is_news = self.votes.insert((part.rollout, vote.node), discriminant(&state))
                    != Some(discriminant(&state));
                let what = match state {
                    VoteState::Trying if is_small => "tries it",
                    VoteState::Healthy if is_small => &format!("has passed{left}"),
                    VoteState::Failed(_) => "has failed",
                    _ => continue,
                };
                if is_news {
                    self.say(&format!("{of}{} {what}", names.name_or_id(&vote.node)));
                }
            }
            if is_small && self.began.elapsed() >= Duration::from_millis(SILENT_NOTE_AFTER_MS) {
                self.note_silent(part, status, names);
            }
        }
        self.note_migration(parts);
        self.note_hold(parts);
        if let Some(progress) = &self.bar {
            progress.set_message(format!(
                "{} {} of {}{left}",
                bar(passed(last), last.members, 20),
                passed(last),
                last.members
            ));
        }
    }

    fn note_silent(&mut self, part: &RolloutStatus, status: &Status, names: &Admitted) {
        let is_awaited = |node| {
            part.votes.iter().any(|vote| vote.node == node && vote.rank < part.open && vote.state.is_none())
        };
        for member in status.members.iter().filter(|member| {
            !member.enrolment.is_device() && member.silent_ms.is_none_or(|ms| ms >= SILENT_NOTE_AFTER_MS)
        }) {
            let node = member.enrolment.node;
            if is_awaited(node) && self.silent.insert(node) {
                let most = span(u64::from(part.plan.stage_s) * 1000);
                self.say(&format!(
                    "{} does not answer: it is waited for at most {most}",
                    names.name_or_id(&node)
                ));
            }
        }
    }

    fn note_migration(&mut self, parts: &[&RolloutStatus]) {
        let is_due = self.migration.is_none_or(|said| said.elapsed() >= MIGRATION_NOTE_EVERY);
        if is_due && parts.iter().any(|part| part.awaits_migration()) {
            self.say(if self.migration.is_some() {
                "it still waits for its migration"
            } else {
                "its migration runs"
            });
            self.migration = Some(Instant::now());
        }
    }

    fn note_hold(&mut self, parts: &[&RolloutStatus]) {
        let is_usual = |hold| {
            matches!(
                hold,
                Hold::None | Hold::WaitingForHealth | Hold::WaitingForLeader | Hold::Bundle | Hold::Ended
            )
        };
        let Some(held) = parts.iter().find(|part| !is_usual(part.hold)) else { return self.hold = None };
        let (_, since, is_said) =
            self.hold.filter(|(hold, ..)| *hold == held.hold).unwrap_or((held.hold, Instant::now(), false));
        let is_due = since.elapsed() >= HELD_NOTE_AFTER;
        if is_due && !is_said {
            let state = describe_waiting_after_name(held);
            let id = held.rollout.0.short();
            self.say(&format!(
                "it {state}; `swell rollout explain {id}` says more, and Ctrl-C only ends this wait"
            ));
        }
        self.hold = Some((held.hold, since, is_due));
    }

    /// Goes on a line, or is empty.
    fn time_left(&mut self, rollout: &RolloutStatus) -> String {
        let over = self.steps.iter().filter(|step| **step <= passed(rollout)).count();
        let (before, since) = *self.step.get_or_insert((over, Instant::now()));
        if over > before {
            self.step_time = since.elapsed() / u32::try_from(over - before).unwrap_or(1);
            self.step = Some((over, Instant::now()));
        }
        let whole = self.step_time * u32::try_from(self.steps.len() - over).unwrap_or(0);
        match whole.saturating_sub(self.step.map_or(Duration::ZERO, |(_, since)| since.elapsed())).as_secs() {
            0 => String::new(),
            seconds => format!("; about {} left", span(seconds.next_multiple_of(5) * 1000)),
        }
    }
}
