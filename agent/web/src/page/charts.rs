//! A rollout over time, in the colours of the simulator's report: the adoption curve and the heat map.
//!
//! Only lines and areas are SVG, stretched to the screen. Labels are HTML, and so stay readable on a phone.

use std::collections::BTreeMap;
use std::fmt::Write;
use std::ops::Range;

use groundswell_api::timeline::{Change, Step};
use groundswell_protocol::facts::VoteState;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_units::formatting::{count, span};
use maud::{Markup, html};

use super::parts::{Tone, notice};
use super::{Mode, View};

const COLUMNS: usize = 200;
/// More machines share rows, since a screen has no more lines for them.
const ROWS_MAX: usize = 400;

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Waiting,
    Skipped,
    Staged,
    Trial,
    Healthy,
    Confirmed,
    Failed,
    GoingBack,
}

/// In the order of [`State`], with their classes.
const LEGEND: [(&str, &str); 8] = [
    ("no vote", "s1"),
    ("skips", "s2"),
    ("staged", "s4"),
    ("on trial", "s6"),
    ("healthy", "s7"),
    ("done", "s8"),
    ("failed", "s9"),
    ("told to go back", "s10"),
];

impl State {
    fn of(vote: Option<VoteState>, ending: Option<Ending>) -> Self {
        match (vote, ending) {
            (None, _) => Self::Waiting,
            (Some(VoteState::Skip(_)), _) => Self::Skipped,
            (Some(VoteState::Staged), _) => Self::Staged,
            (Some(VoteState::Failed(_)), _) => Self::Failed,
            (Some(VoteState::Trying | VoteState::Healthy), Some(Ending::Stopped)) => Self::GoingBack,
            (Some(VoteState::Trying), _) => Self::Trial,
            (Some(VoteState::Healthy), Some(Ending::Done)) => Self::Confirmed,
            (Some(VoteState::Healthy), _) => Self::Healthy,
        }
    }
}

type Counts = [i32; LEGEND.len()];

fn describe(counts: &Counts) -> String {
    let parts = counts
        .iter()
        .zip(LEGEND)
        .filter(|(count, _)| **count > 0)
        .map(|(count, (name, _))| format!("{count} {name}"));
    parts.collect::<Vec<_>>().join(", ")
}

fn counts_now(rollout: &RolloutStatus) -> Counts {
    let mut counts = Counts::default();
    rollout.votes.iter().for_each(|vote| counts[State::of(vote.state, rollout.ending) as usize] += 1);
    counts
}

/// One bar of all machines by their votes, with a mark at the end of each wave.
pub(super) fn progress(rollout: &RolloutStatus) -> Markup {
    use State::{Confirmed, Failed, GoingBack, Healthy, Skipped, Staged, Trial, Waiting};
    let counts = counts_now(rollout);
    let mut at = 0;
    let parts = [Confirmed, Healthy, GoingBack, Failed, Trial, Skipped, Staged, Waiting].map(|state| {
        let width = counts[state as usize];
        at += width;
        html! { @if width > 0 { path class=(LEGEND[state as usize].1) d={ "M" (at - width) " .5h" (width) } {} } }
    });
    html! {
        svg.progress.raster viewBox={ "0 0 " (at.max(1)) " 1" } preserveAspectRatio="none" aria-hidden="true" {
            @for part in parts { (part) }
            @for end in &rollout.targets { path.wave d={ "M" (end) " 0v1" } {} }
        }
        (legend(&counts, true))
    }
}

fn legend(counts: &Counts, with_counts: bool) -> Markup {
    html! {
        ul.legend {
            @for (count, (name, class)) in counts.iter().zip(LEGEND).filter(|(count, _)| **count > 0) {
                li { span.key.(class) {} @if with_counts { (count) " " } (name) }
            }
        }
    }
}

/// How many machines are in each state, by row and column.
struct Grid {
    rows: Vec<[Counts; COLUMNS]>,
    /// Of all machines, also those without a row.
    all: [Counts; COLUMNS],
    open: [u32; COLUMNS],
    per_row: usize,
}

impl Grid {
    /// Costs as much as there are steps and machines, plus its fixed size.
    fn new(
        rollout: &RolloutStatus,
        steps: &[Step],
        ranks: &Range<usize>,
        column: impl Fn(u64) -> usize,
    ) -> Self {
        let per_row = ranks.len().div_ceil(ROWS_MAX).max(1);
        let empty = [Counts::default(); COLUMNS];
        let mut grid = Self {
            rows: vec![empty; ranks.len().div_ceil(per_row)],
            all: empty,
            open: [0; COLUMNS],
            per_row,
        };
        let mut votes: BTreeMap<_, Vec<(usize, VoteState)>> = BTreeMap::new();
        let mut end = None;
        for (at, change) in steps {
            match change {
                Change::Voted(node, state) => votes.entry(node).or_default().push((column(*at), *state)),
                Change::Opened(open) => grid.open[column(*at)] = (*open).min(rollout.members),
                Change::Ended => end = Some(column(*at)),
                Change::Began => {}
            }
        }
        let end = rollout.ending.map(|_| end.unwrap_or(0));
        for (rank, vote) in rollout.votes.iter().enumerate() {
            // A vote without a step is older than this agent's start.
            let known = votes
                .remove(&vote.node)
                .unwrap_or_else(|| vote.state.map(|state| (0, state)).into_iter().collect());
            let (before, after) =
                known.split_at(known.partition_point(|(at, _)| end.is_none_or(|end| *at < end)));
            let before_end = before.iter().map(|(at, vote)| (*at, State::of(Some(*vote), None)));
            let at_end =
                end.map(|end| (end, State::of(before.last().map(|(_, vote)| *vote), rollout.ending)));
            let after_end = after.iter().map(|(at, vote)| (*at, State::of(Some(*vote), rollout.ending)));
            let mut last: Option<State> = None;
            for (at, state) in
                [(0, State::Waiting)].into_iter().chain(before_end).chain(at_end).chain(after_end)
            {
                let row = ranks.contains(&rank).then(|| &mut grid.rows[(rank - ranks.start) / per_row]);
                for counts in row.into_iter().chain([&mut grid.all]) {
                    counts[at][state as usize] += 1;
                    last.into_iter().for_each(|last| counts[at][last as usize] -= 1);
                }
                last = Some(state);
            }
        }
        for at in 1..COLUMNS {
            grid.open[at] = grid.open[at].max(grid.open[at - 1]);
            for row in grid.rows.iter_mut().chain([&mut grid.all]) {
                row[at] = std::array::from_fn(|state| row[at][state] + row[at - 1][state]);
            }
        }
        grid
    }

    /// A path for each state. In a shared row a failure or a trial is never hidden.
    fn raster(&self) -> [String; LEGEND.len()] {
        let mut paths: [String; LEGEND.len()] = Default::default();
        for (y, row) in self.rows.iter().enumerate() {
            let states = row.map(|counts| {
                let urgent = [State::Failed as usize, State::Trial as usize]
                    .into_iter()
                    .find(|state| counts[*state] > 0);
                urgent.or_else(|| (0..LEGEND.len()).max_by_key(|state| counts[*state])).unwrap_or(0)
            });
            let mut x = 0;
            for run in states.chunk_by(|one, next| one == next) {
                let _ = write!(paths[run[0]], "M{x} {y}.5h{}", run.len());
                x += run.len();
            }
        }
        paths
    }
}

/// In steps, with 0 at the bottom of a box that is `top` high.
fn line(top: u32, value: impl Fn(usize) -> i64) -> String {
    let mut path = format!("M0 {top}");
    let mut last = 0;
    for at in 0..COLUMNS {
        if value(at) != std::mem::replace(&mut last, value(at)) {
            let _ = write!(path, "H{at}V{}", i64::from(top) - last);
        }
    }
    format!("{path}H{COLUMNS}")
}

/// The heat map has the machines of `ranks`.
pub(super) fn over_time(
    view: &View<'_>,
    rollout: &RolloutStatus,
    steps: &[Step],
    ranks: Range<usize>,
) -> Markup {
    let agent = &view.snapshot.agent;
    let is_counted = rollout.members as usize <= rollout.ballots.len()
        || rollout.ballots.len() < groundswell_protocol::bounds::JURY_MAX
        || rollout.ballots.iter().any(|ballot| ballot.juror == agent.node.node);
    let ask_juror = html! {
        @if !is_counted {
            @let jurors: Vec<_> = rollout.ballots.iter().filter(|ballot| ballot.fresh).map(|ballot| ballot.juror).collect();
            (notice(Tone::Warn, &format!("In a fleet this large, votes go to the jurors alone. Open this page on one of them: {}.", view.wording.machines(&jurors))))
        }
    };
    let (Some((start, first)), Some((last, _))) = (steps.first(), steps.last()) else { return ask_juror };
    // Some room after the end shows what became of each machine.
    let length = if rollout.ending.is_some() {
        (last - start) * 11 / 10
    } else {
        agent.now_unix_ms.max(*last) - start
    }
    .max(1_000);
    let column = |at: u64| {
        usize::try_from((at - start).saturating_mul(COLUMNS as u64) / length)
            .unwrap_or(COLUMNS)
            .min(COLUMNS - 1)
    };
    let grid = Grid::new(rollout, steps, &ranks, column);
    let top = rollout.members.max(1);
    let sum = |at: usize, states: &[State]| {
        states.iter().map(|state| i64::from(grid.all[at][*state as usize])).sum()
    };
    let running = line(top, |at| sum(at, &[State::Trial, State::Healthy, State::Confirmed]));
    let open = line(top, |at| grid.open[at].into());
    let failed = line(top, |at| sum(at, &[State::Failed]));
    let now = describe(&grid.all[COLUMNS - 1]);
    let paths = grid.raster();
    let axis = html! { div.across aria-hidden="true" { span { "0" } span { (span(length / 2)) } span { (span(length)) } } };
    html! {
        (ask_juror)
        h2 { "Adoption" }
        p.soft {
            "Machines over time, from " (view.time(*start))
            @if *first != Change::Began { ", when this agent started again" }
            "."
        }
        ul.legend { li { span.stroke.goal {} "run it" } li { span.stroke.allowed {} "open" } li { span.stroke.failed {} "failed" } }
        div.chart {
            div.down aria-hidden="true" { span { (top) } span { "0" } }
            svg.adoption viewBox={ "0 0 " (COLUMNS) " " (top) } preserveAspectRatio="none" role="img" aria-label={ "Adoption curve. Now: " (now) "." } {
                @for target in &rollout.targets { path.target d={ "M0 " (top.saturating_sub(*target)) "H" (COLUMNS) } {} }
                path.fill.allowed d={ (open) "V" (top) } {}
                path.line.allowed d=(open) {}
                path.fill.goal d={ (running) "V" (top) } {}
                path.line.goal d=(running) {}
                @if failed.contains('V') { path.line.failed d=(failed) {} }
            }
            (axis)
        }
        h2 { "Each machine" }
        p.soft {
            @if grid.per_row == 1 { "A row for each machine, by rank." } @else {
                "A row for every " (count(grid.per_row as u64, "machine")) ", by rank; a failure or trial of any shows."
                @if view.mode != Mode::File { " " a #zoom href={ "rollout?id=" (rollout.rollout.to_string()) "&from=0" } { "Show a row for each" } }
            }
        }
        (legend(&std::array::from_fn(|state| i32::from(!paths[state].is_empty())), false))
        div.chart {
            div.down aria-hidden="true" { span { (ranks.start) } span { (ranks.end.saturating_sub(1)) } }
            svg.raster.shared[grid.per_row > 1].spaced[grid.rows.len() <= 60] viewBox={ "0 0 " (COLUMNS) " " (grid.rows.len()) } preserveAspectRatio="none"
                height=((grid.rows.len() * 16).clamp(48, ROWS_MAX)) role="img"
                aria-label={ "Heat map of votes over time. Now: " (now) ". The table of votes has each machine." } {
                @for (path, (_, class)) in paths.iter().zip(LEGEND).filter(|(path, _)| !path.is_empty()) { path class=(class) d=(path) {} }
            }
            (axis)
        }
    }
}
