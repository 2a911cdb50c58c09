//! Draws each wave as a bar: a cell per node if they fit, otherwise proportional segments.

use groundswell_explain::model::waves::{NodeProgress, Wave, current_wave};
use groundswell_protocol::node::status::RolloutStatus;
use ratatui::style::Style;
use ratatui::text::{Line, Span};

use super::palette::Palette;
use super::text::cut;

/// How wide a wave's label is.
const LABEL_COLUMNS: usize = 10;
/// How wide the summary after a bar is.
const SUMMARY_COLUMNS: usize = 30;
/// The widest cell of one node.
const CELL_COLUMNS_MAX: usize = 4;

pub(super) fn symbol(progress: NodeProgress) -> &'static str {
    match progress {
        NodeProgress::Healthy => "█",
        NodeProgress::Trying => "▒",
        NodeProgress::Failed => "✗",
        NodeProgress::Skips => "−",
        NodeProgress::Open => "○",
        NodeProgress::Staged => "▪",
        NodeProgress::Closed => "·",
    }
}

pub(super) fn style(progress: NodeProgress, palette: Palette) -> Style {
    match progress {
        NodeProgress::Healthy => palette.good(),
        NodeProgress::Trying => palette.busy(),
        NodeProgress::Failed => palette.bad(),
        NodeProgress::Open => palette.accent(),
        NodeProgress::Skips | NodeProgress::Staged | NodeProgress::Closed => palette.dim(),
    }
}

/// Returns a line for each wave, or for the `rows` waves around the open one if not all fit.
pub(super) fn lines(
    rollout: &RolloutStatus,
    columns: usize,
    rows: usize,
    palette: Palette,
) -> Vec<Line<'static>> {
    let waves = Wave::all_of(rollout);
    let bar_columns = columns.saturating_sub(LABEL_COLUMNS + SUMMARY_COLUMNS).max(10);

    let largest = waves.iter().map(|wave| wave.nodes.len()).max().unwrap_or(0);
    let cell = (bar_columns / largest.max(1)).clamp(1, CELL_COLUMNS_MAX);
    let open = current_wave(rollout);
    let first = open.saturating_sub(rows / 2 + 1).min(waves.len().saturating_sub(rows));

    let mut lines = Vec::new();
    for wave in waves.iter().skip(first).take(rows) {
        let mark = if wave.number == open && rollout.ending.is_none() { "▸" } else { " " };
        let label = format!("wave {:<2}{mark} ", wave.number);
        let mut spans = vec![Span::raw(format!("{label:<LABEL_COLUMNS$}"))];
        spans.extend(bar(wave, cell, bar_columns, palette));
        spans.push(Span::styled(cut(&summary(wave), SUMMARY_COLUMNS), palette.dim()));
        lines.push(Line::from(spans));
    }
    lines
}

fn bar(wave: &Wave, cell: usize, columns: usize, palette: Palette) -> Vec<Span<'static>> {
    let mut spans: Vec<_> = if wave.nodes.len() <= columns {
        wave.nodes.iter().map(|progress| node_cell(*progress, cell, palette)).collect()
    } else {
        shares(wave, columns)
            .into_iter()
            .map(|(progress, columns)| {
                Span::styled(symbol(progress).repeat(columns), style(progress, palette))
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
    let text = if columns == 1 {
        symbol(state).to_owned()
    } else if filled {
        symbol(state).repeat(columns - 1) + " "
    } else {
        let indented = format!("{:>1$}", symbol(state), columns / 2);
        format!("{indented:<columns$}")
    };
    Span::styled(text, style(state, palette))
}

/// Divides `columns` proportionally, with at least one for each state that occurs.
fn shares(wave: &Wave, columns: usize) -> Vec<(NodeProgress, usize)> {
    let mut shares = Vec::new();
    for (progress, count) in wave.counts() {
        shares.push((progress, (count * columns / wave.nodes.len()).max(1)));
    }

    // The largest share makes up for the rounding.
    let used: usize = shares.iter().map(|(_, columns)| columns).sum();
    if let Some((_, largest)) = shares.iter_mut().max_by_key(|(_, columns)| *columns) {
        *largest = (*largest + columns).saturating_sub(used);
    }
    shares
}

fn summary(wave: &Wave) -> String {
    let parts: Vec<String> =
        wave.counts().iter().map(|(progress, count)| format!("{count} {}", progress.label())).collect();
    parts.join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_fill_the_bar_and_show_even_one_failure() {
        let mut wave = vec![NodeProgress::Healthy; 9_000];
        wave.extend([NodeProgress::Failed, NodeProgress::Open]);
        let shares = shares(&Wave { number: 1, open: wave.len(), nodes: wave }, 40);
        assert_eq!(shares.iter().map(|(_, columns)| columns).sum::<usize>(), 40);
        assert!(shares.iter().any(|(progress, columns)| *progress == NodeProgress::Failed && *columns == 1));
    }
}
