//! A rollout over time, in the colours of the simulator's report: the adoption curve and the heat map.
//!
//! Only lines and areas are SVG, stretched to the screen. Labels are HTML, and so stay readable on a phone.

use std::collections::BTreeMap;
use std::ops::Range;

use groundswell_api::jury;
use groundswell_api::timeline::{Change, Step};
use groundswell_chart::path::Path;
use groundswell_explain::Severity;
use groundswell_protocol::facts::VoteState;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_units::formatting::{count, span};
use maud::{Html, html};

use super::parts::notice;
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

/// The name and the CSS class of each [`State`], in its order.
const LEGEND: [(&str, &str); 8] = [
    ("no vote", "s1"),
    ("skips", "s2"),
    ("staged", "s4"),
    ("on trial", "s6"),
    ("healthy", "s7"),
    ("done", "s8"),
    ("failed", "s9"),
    ("told to roll back", "s10"),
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

/// The number of machines in each [`State`].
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
    for vote in &rollout.votes {
        counts[State::of(vote.state, rollout.ending) as usize] += 1;
    }
    counts
}

/// Draws one bar of all machines by their votes, with a mark at the end of each wave.
pub(super) fn progress(rollout: &RolloutStatus) -> Html {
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
        ul.legend {
            @for (count, (name, class)) in counts.iter().zip(LEGEND) {
                @if *count > 0 { li { span.key.(class) {} (count) " " (name) } }
            }
        }
    }
}

/// How many machines are in each state, by row and column.
struct Grid {
    rows: Vec<[Counts; COLUMNS]>,
    /// The counts of all machines, also those without a row.
    total: [Counts; COLUMNS],
    open: [u32; COLUMNS],
    /// How many machines share a row.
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
            total: empty,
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
        let end = if rollout.ending.is_some() { end.or(Some(0)) } else { None };

        for (rank, vote) in rollout.votes.iter().enumerate() {
            let history = match (votes.remove(&vote.node), vote.state) {
                (Some(history), _) => history,
                // A vote without a step is older than this agent's start.
                (None, Some(state)) => vec![(0, state)],
                (None, None) => Vec::new(),
            };
            let changes = state_changes(&history, end, rollout.ending);
            add_changes(&mut grid.total, &changes);
            if ranks.contains(&rank) {
                add_changes(&mut grid.rows[(rank - ranks.start) / per_row], &changes);
            }
        }
        grid.accumulate();
        grid
    }

    /// Turns the changes in each column into the sums up to that column.
    fn accumulate(&mut self) {
        for at in 1..COLUMNS {
            self.open[at] = self.open[at].max(self.open[at - 1]);
            for row in self.rows.iter_mut().chain([&mut self.total]) {
                row[at] = std::array::from_fn(|state| row[at][state] + row[at - 1][state]);
            }
        }
    }

    /// Counts all machines that are in one of the `states` in a column.
    fn sum(&self, column: usize, states: &[State]) -> i64 {
        states.iter().map(|state| i64::from(self.total[column][*state as usize])).sum()
    }

    /// Returns an SVG path for each state.
    fn raster(&self) -> [Path; LEGEND.len()] {
        let mut paths: [Path; LEGEND.len()] = Default::default();
        for (y, row) in self.rows.iter().enumerate() {
            let states = row.each_ref().map(shown_state);
            let middle = y as f64 + 0.5;
            let mut x = 0;
            for run in states.chunk_by(|state, next| state == next) {
                paths[run[0]].add_line((x as f64, middle), ((x + run.len()) as f64, middle));
                x += run.len();
            }
        }
        paths
    }
}

/// Returns the states of one machine, each with the column where it begins. From the column `end` on, what a vote means
/// depends on the rollout's `ending`.
fn state_changes(
    votes: &[(usize, VoteState)],
    end: Option<usize>,
    ending: Option<Ending>,
) -> Vec<(usize, State)> {
    let votes_before_end = votes.partition_point(|(column, _)| end.is_none_or(|end| *column < end));
    let (before, after) = votes.split_at(votes_before_end);

    let mut changes = vec![(0, State::Waiting)];
    for &(column, vote) in before {
        changes.push((column, State::of(Some(vote), None)));
    }
    if let Some(end) = end {
        let last_vote = before.last().map(|(_, vote)| *vote);
        changes.push((end, State::of(last_vote, ending)));
    }
    for &(column, vote) in after {
        changes.push((column, State::of(Some(vote), ending)));
    }
    changes
}

/// Counts a machine into each state that it enters, and out of the one that it leaves.
fn add_changes(row: &mut [Counts; COLUMNS], changes: &[(usize, State)]) {
    let mut previous: Option<State> = None;
    for &(column, state) in changes {
        row[column][state as usize] += 1;
        if let Some(left) = previous {
            row[column][left as usize] -= 1;
        }
        previous = Some(state);
    }
}

/// Picks the state that colours a cell: the commonest, except that a failure or a trial is never hidden.
fn shown_state(counts: &Counts) -> usize {
    for urgent in [State::Failed as usize, State::Trial as usize] {
        if counts[urgent] > 0 {
            return urgent;
        }
    }
    (0..LEGEND.len()).max_by_key(|state| counts[*state]).unwrap_or(0)
}

/// Returns an SVG path in steps, with 0 at the bottom of a box that is `top` high.
fn line(top: u32, value: impl Fn(usize) -> i64) -> Path {
    let top = f64::from(top);
    Path::steps((0.0, top), (0..COLUMNS).map(|at| (at as f64, top - value(at) as f64)), COLUMNS as f64)
}

/// Draws the adoption curve, and the heat map of the machines with these `ranks`.
pub(super) fn over_time(
    view: &View<'_>,
    rollout: &RolloutStatus,
    steps: &[Step],
    ranks: &Range<usize>,
) -> Html {
    let warning = missing_votes_warning(view, rollout);
    let (Some((start, first_change)), Some((last, _))) = (steps.first(), steps.last()) else {
        return warning;
    };
    let length_ms = if rollout.ending.is_some() {
        // Some room after the end shows what became of each machine.
        (last - start) * 11 / 10
    } else {
        view.snapshot.agent.now_unix_ms.max(*last) - start
    };
    let length_ms = length_ms.max(1_000);

    let column = |at: u64| {
        let column = (at - start).saturating_mul(COLUMNS as u64) / length_ms;
        usize::try_from(column).unwrap_or(COLUMNS).min(COLUMNS - 1)
    };
    let grid = Grid::new(rollout, steps, ranks, column);
    html! {
        (warning)
        h2 { "Adoption" }
        p.soft {
            "Machines over time, from " (view.time(*start))
            @if *first_change != Change::Began { ", when this agent started again" }
            "."
        }
        (adoption_curve(rollout, &grid, length_ms))
        h2 { "Each machine" }
        p.soft {
            @if grid.per_row == 1 { "A row for each machine, by rank." } @else {
                "A row for every " (count(grid.per_row as u64, "machine")) ", by rank; a failure or trial of any shows."
                @if view.mode != Mode::File {
                    " " a #zoom href={ "rollout?id=" (rollout.rollout.to_string()) "&from=0" } { "Show a row for each" }
                }
            }
        }
        (heat_map(&grid, ranks, length_ms))
    }
}

fn missing_votes_warning(view: &View<'_>, rollout: &RolloutStatus) -> Html {
    if !jury::is_outside(&view.snapshot.agent.node, rollout) {
        return html! {};
    }

    let mut ballots = rollout.ballots.clone();
    ballots.sort_by_key(|ballot| !ballot.fresh);
    let jurors: Vec<_> = ballots.iter().map(|ballot| ballot.juror).collect();
    let text = format!(
        "In a fleet this large, only jurors know when each vote came. For these charts, open the page on one of them: {}.",
        view.wording.machines(&jurors)
    );
    notice(Severity::Warn, &text)
}

fn time_axis(length_ms: u64) -> Html {
    html! {
        div.across aria-hidden="true" { span { "0" } span { (span(length_ms / 2)) } span { (span(length_ms)) } }
    }
}

fn adoption_curve(rollout: &RolloutStatus, grid: &Grid, length_ms: u64) -> Html {
    let top = rollout.members.max(1);
    let running = line(top, |column| grid.sum(column, &[State::Trial, State::Healthy, State::Confirmed]));
    let open = line(top, |column| grid.open[column].into());
    let failed = line(top, |column| grid.sum(column, &[State::Failed]));
    let has_failures = grid.total.iter().any(|counts| counts[State::Failed as usize] != 0);
    let now = describe(&grid.total[COLUMNS - 1]);
    html! {
        ul.legend {
            li { span.stroke.goal {} "run it" }
            li { span.stroke.allowed {} "open" }
            li { span.stroke.failed {} "failed" }
        }
        div.chart {
            div.down aria-hidden="true" { span { (top) } span { "0" } }
            svg.adoption viewBox={ "0 0 " (COLUMNS) " " (top) } preserveAspectRatio="none" role="img"
                aria-label={ "Adoption curve. Now: " (now) "." } {
                @for target in &rollout.targets {
                    path.target d={ "M0 " (top.saturating_sub(*target)) "H" (COLUMNS) } {}
                }
                path.fill.allowed d=(open.filled_to(top.into())) {}
                path.line.allowed d=(open) {}
                path.fill.goal d=(running.filled_to(top.into())) {}
                path.line.goal d=(running) {}
                @if has_failures { path.line.failed d=(failed) {} }
            }
            (time_axis(length_ms))
        }
    }
}

fn heat_map(grid: &Grid, ranks: &Range<usize>, length_ms: u64) -> Html {
    let rows = grid.rows.len();
    let now = describe(&grid.total[COLUMNS - 1]);
    let mut layers: Vec<_> = grid.raster().into_iter().zip(LEGEND).collect();
    layers.retain(|(path, _)| !path.is_empty());
    html! {
        ul.legend { @for (_, (name, class)) in &layers { li { span.key.(class) {} (name) } } }
        div.chart {
            div.down aria-hidden="true" { span { (ranks.start) } span { (ranks.end.saturating_sub(1)) } }
            svg.raster.shared[grid.per_row > 1].spaced[rows <= 60] viewBox={ "0 0 " (COLUMNS) " " (rows) }
                preserveAspectRatio="none" height=((rows * 16).clamp(48, ROWS_MAX)) role="img"
                aria-label={ "Heat map of votes over time. Now: " (now) ". The table of votes has each machine." } {
                @for (path, (_, class)) in &layers { path class=(class) d=(path) {} }
            }
            (time_axis(length_ms))
        }
    }
}
