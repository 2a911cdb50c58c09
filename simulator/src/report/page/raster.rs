//! Draws machine states over time: one row per machine, one colour per state.

use groundswell_chart::canvas::Canvas;
use groundswell_chart::path::Path;
use maud::{Html, html};

use super::numbers::count;
use super::scale::{LEFT, Period, RIGHT};
use crate::report::trace::{DisplayState, Trace};

/// Maximum row segments on a page; beyond this, short ones are merged with their neighbours.
const SEGMENTS_MAX: usize = 24_000;
const TOP: f64 = 26.0;

pub(super) fn state_label(state: DisplayState) -> &'static str {
    match state {
        DisplayState::Off => "off",
        DisplayState::Idle => "on, old version",
        DisplayState::Skipped => "takes no part",
        DisplayState::Fetching => "fetching",
        DisplayState::Staged => "staged, waits for its rank",
        DisplayState::Switching => "switching",
        DisplayState::Trial => "on trial",
        DisplayState::Healthy => "healthy",
        DisplayState::Confirmed => "confirmed",
        DisplayState::Failed => "failed, reverting",
        DisplayState::Reverted => "reverted after the stop",
        DisplayState::Stuck => "stuck",
    }
}

/// Height of a row in pixels.
fn row_height(rows: usize) -> u32 {
    match rows {
        0..=16 => 18,
        17..=40 => 10,
        41..=120 => 5,
        121..=240 => 3,
        _ => 2,
    }
}

pub(super) fn draw(trace: &Trace, time: &Period) -> Html {
    let each = row_height(trace.rows.len());
    let bottom = TOP + f64::from(each) * trace.rows.len() as f64;
    let mut layers: Vec<_> = DisplayState::ALL.into_iter().zip(paths(trace, time, each)).collect();
    layers.retain(|(_, path)| !path.is_empty());
    let nodes: Vec<String> = trace.rows.iter().map(|row| row.node.to_string()).collect();
    let ranks: Vec<String> =
        trace.rows.iter().map(|row| row.rank.map_or(String::new(), |rank| rank.to_string())).collect();
    let shapes = html! {
        g.raster stroke-width=(each) data-top=(TOP) data-each=(each) data-nodes=(nodes.join(","))
            data-ranks=(ranks.join(",")) {
            @for (state, path) in &layers {
                path class={ "s" (*state as usize) } d=(path) data-state=(state_label(*state)) {}
            }
        }
        (labels(trace, each))
    };
    html! {
        ul.legend {
            @for (state, _) in &layers {
                li {
                    svg.key viewBox="0 0 14 14" aria-hidden="true" {
                        path class={ "s" (*state as usize) } stroke-width="14" d="M0 7H14" {}
                    }
                    (state_label(*state))
                }
            }
        }
        (time.chart("The state of each machine, over time", bottom, bottom + 4.0, shapes))
    }
}

/// Returns a path for each state, through the middle of rows that are `each` pixels high.
fn paths(trace: &Trace, time: &Period, each: u32) -> Vec<Path> {
    let segments: usize = trace.rows.iter().map(|row| row.runs.len()).sum();
    // With too many segments, start one only every `coarse` buckets.
    let coarse = u32::try_from(segments.div_ceil(SEGMENTS_MAX)).unwrap_or(u32::MAX).max(1);
    let mut paths = vec![Path::default(); DisplayState::ALL.len()];
    for (index, row) in trace.rows.iter().enumerate() {
        let y = TOP + f64::from(each) * (index as f64 + 0.5);
        let mut runs: Vec<(u32, DisplayState)> = Vec::with_capacity(row.runs.len());
        for (bucket, state) in &row.runs {
            let bucket = bucket / coarse * coarse;
            match runs.last_mut() {
                Some(last) if last.0 == bucket => last.1 = *state,
                _ => runs.push((bucket, *state)),
            }
        }
        let ends = runs.iter().skip(1).map(|(bucket, _)| time.x(trace.clock.begins(*bucket)));
        for ((bucket, state), end) in runs.iter().zip(ends.chain([RIGHT])) {
            let begin = time.x(trace.clock.begins(*bucket));
            // Draw at least one pixel.
            let end = end.max(begin + 1.0).min(RIGHT);
            if end > begin {
                paths[*state as usize].add_line((begin, y), (end, y));
            }
        }
    }
    paths
}

/// Labels as many ranks as fit in the left margin.
fn labels(trace: &Trace, each: u32) -> Canvas {
    let mut canvas = Canvas::default();
    canvas.text_at((LEFT - 8.0, TOP - 10.0), "unit end", "rank");
    let every = [1, 2, 5, 10, 20, 50, 100].into_iter().find(|every| every * each >= 14).unwrap_or(100);
    for (index, row) in trace.rows.iter().enumerate().step_by(every as usize) {
        let rank = row.rank.map_or_else(|| "—".to_owned(), |rank| count(u64::from(rank)));
        let y = TOP + f64::from(each) * (index as f64 + 0.5) + 4.0;
        canvas.text_at((LEFT - 8.0, y), "tick end", &rank);
        if each >= 14 {
            canvas.text_at((RIGHT + 8.0, y), "tick", &format!("machine {}", row.node));
        }
    }
    canvas
}
