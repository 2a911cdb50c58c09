//! Draws each wave as a bar: a cell per node if they fit, otherwise proportional segments.

use groundswell_protocol::facts::VoteState;
use groundswell_protocol::node::status::RolloutStatus;
use ratatui::style::Style;
use ratatui::text::{Line, Span};

use super::palette::Palette;
use super::text::cut;

/// Columns of a wave's label.
const LABEL_COLUMNS: usize = 10;
/// Width of the summary after a bar.
const SUMMARY_COLUMNS: usize = 30;
/// The widest cell of one node.
const CELL_COLUMNS_MAX: usize = 4;

/// A node's progress in a rollout, in the order of a bar's segments.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum NodeProgress {
    Healthy,
    Trying,
    Failed,
    Skips,
    /// Open, but its trial has not started.
    Open,
    /// Staged, but not open yet.
    Staged,
    /// Neither open nor staged.
    Closed,
}

impl NodeProgress {
    pub(super) const ALL: [Self; 7] =
        [Self::Healthy, Self::Trying, Self::Failed, Self::Skips, Self::Open, Self::Staged, Self::Closed];

    pub(super) fn symbol(self) -> &'static str {
        match self {
            Self::Healthy => "█",
            Self::Trying => "▒",
            Self::Failed => "✗",
            Self::Skips => "−",
            Self::Open => "○",
            Self::Staged => "▪",
            Self::Closed => "·",
        }
    }

    pub(super) fn label(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Trying => "trying",
            Self::Failed => "failed",
            Self::Skips => "skipped",
            Self::Open => "open",
            Self::Staged => "staged",
            Self::Closed => "not staged",
        }
    }

    pub(super) fn style(self, palette: Palette) -> Style {
        match self {
            Self::Healthy => palette.good(),
            Self::Trying => palette.busy(),
            Self::Failed => palette.bad(),
            Self::Open => palette.accent(),
            Self::Skips | Self::Staged | Self::Closed => palette.dim(),
        }
    }
}

/// The number of the wave that is open, counted from 1; 0 before the first.
pub(super) fn current_wave(rollout: &RolloutStatus) -> usize {
    if rollout.open == 0 {
        return 0;
    }
    let full = rollout.targets.iter().filter(|target| **target < rollout.open).count();
    (full + 1).min(rollout.targets.len())
}

fn progress_by_rank(rollout: &RolloutStatus) -> Vec<NodeProgress> {
    let closed = |rank: u32| if rank < rollout.open { NodeProgress::Open } else { NodeProgress::Closed };
    let mut states: Vec<_> = (0..rollout.members).map(closed).collect();
    for vote in &rollout.votes {
        let open = vote.rank < rollout.open;
        let state = match vote.state {
            Some(VoteState::Healthy) => NodeProgress::Healthy,
            Some(VoteState::Trying) => NodeProgress::Trying,
            Some(VoteState::Failed(_)) => NodeProgress::Failed,
            Some(VoteState::Skip(_)) => NodeProgress::Skips,
            Some(VoteState::Staged) if !open => NodeProgress::Staged,
            Some(VoteState::Staged) | None => continue,
        };
        if let Some(entry) = states.get_mut(vote.rank as usize) {
            *entry = state;
        }
    }
    states
}

/// One line for each wave, at most `rows`; around the open one if they do not fit.
pub(super) fn lines(
    rollout: &RolloutStatus,
    columns: usize,
    rows: usize,
    palette: Palette,
) -> Vec<Line<'static>> {
    let states = progress_by_rank(rollout);
    let bar_columns = columns.saturating_sub(LABEL_COLUMNS + SUMMARY_COLUMNS).max(10);
    let mut waves = Vec::new();
    let mut from = 0;
    for target in &rollout.targets {
        let to = (*target as usize).clamp(from, states.len());
        waves.push(&states[from..to]);
        from = to;
    }
    let largest = waves.iter().map(|wave| wave.len()).max().unwrap_or(0);
    let cell = (bar_columns / largest.max(1)).clamp(1, CELL_COLUMNS_MAX);
    let open = current_wave(rollout);
    let first = open.saturating_sub(rows / 2 + 1).min(waves.len().saturating_sub(rows));
    let ended = rollout.ending.is_some();
    let line = |(index, wave): (usize, &&[NodeProgress])| {
        let mark = if index + 1 == open && !ended { "▸" } else { " " };
        let label = format!("wave {:<2}{mark} ", index + 1);
        let mut spans = vec![Span::raw(format!("{label:<LABEL_COLUMNS$}"))];
        spans.extend(bar(wave, cell, bar_columns, palette));
        spans.push(Span::styled(cut(&summary(wave), SUMMARY_COLUMNS), palette.dim()));
        Line::from(spans)
    };
    waves.iter().enumerate().skip(first).take(rows).map(line).collect()
}

fn bar(wave: &[NodeProgress], cell: usize, columns: usize, palette: Palette) -> Vec<Span<'static>> {
    let mut spans: Vec<_> = if wave.len() <= columns {
        wave.iter().map(|progress| node_cell(*progress, cell, palette)).collect()
    } else {
        shares(wave, columns)
            .into_iter()
            .map(|(progress, columns)| {
                Span::styled(progress.symbol().repeat(columns), progress.style(palette))
            })
            .collect()
    };
    let used: usize = spans.iter().map(Span::width).sum();
    spans.push(Span::raw(" ".repeat(columns.saturating_sub(used) + 1)));
    spans
}

/// Wide cells leave a gap, so that nodes can be counted.
fn node_cell(state: NodeProgress, columns: usize, palette: Palette) -> Span<'static> {
    let filled = matches!(state, NodeProgress::Healthy | NodeProgress::Trying);
    let text = match (columns, filled) {
        (1, _) => state.symbol().to_owned(),
        (columns, true) => state.symbol().repeat(columns - 1) + " ",
        (columns, false) => format!("{:<columns$}", format!("{:>1$}", state.symbol(), columns / 2)),
    };
    Span::styled(text, state.style(palette))
}

/// Divides `columns` proportionally, with at least one for each state that occurs.
fn shares(wave: &[NodeProgress], columns: usize) -> Vec<(NodeProgress, usize)> {
    let counts =
        NodeProgress::ALL.map(|progress| (progress, wave.iter().filter(|it| **it == progress).count()));
    let mut shares: Vec<_> = counts
        .into_iter()
        .filter(|(_, count)| *count > 0)
        .map(|(progress, count)| (progress, (count * columns / wave.len()).max(1)))
        .collect();
    let used: usize = shares.iter().map(|(_, columns)| columns).sum();
    if let Some((_, largest)) = shares.iter_mut().max_by_key(|(_, columns)| *columns) {
        *largest = (*largest + columns).saturating_sub(used);
    }
    shares
}

fn summary(wave: &[NodeProgress]) -> String {
    let counts = NodeProgress::ALL.into_iter().filter_map(|progress| {
        let count = wave.iter().filter(|it| **it == progress).count();
        (count > 0).then(|| format!("{count} {}", progress.label()))
    });
    Vec::from_iter(counts).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_fill_the_bar_and_show_even_one_failure() {
        let mut wave = vec![NodeProgress::Healthy; 9_000];
        wave.extend([NodeProgress::Failed, NodeProgress::Open]);
        let shares = shares(&wave, 40);
        assert_eq!(shares.iter().map(|(_, columns)| columns).sum::<usize>(), 40);
        assert!(shares.iter().any(|(progress, columns)| *progress == NodeProgress::Failed && *columns == 1));
    }
}
