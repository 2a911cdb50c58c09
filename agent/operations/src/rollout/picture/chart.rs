//! One rule's chart: the medians over time on the left, each machine on the right, on one scale.
//!
//! Canaries are the machines with the release, and controls those without it. The trail is their medians over time.

use std::collections::BTreeMap;

use groundswell_protocol::measure::panel::{Group, Point, RuleSummary};
use groundswell_protocol::measure::words::amount;
use groundswell_protocol::measure::{ONE, Test, Unit, Value};
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_release::joining::admitted::Admitted;

use super::axis::{ValueAxis, time_marks};
use crate::picture::canvas::{Canvas, ratio};
use crate::picture::text::wrap;
use crate::picture::{MARGIN, WIDTH};

const HEIGHT: u32 = 130;
const LEFT: f64 = MARGIN as f64 + 64.0;
const RIGHT: f64 = (WIDTH - MARGIN) as f64;
/// The width of each group's column of dots.
const COLUMN: f64 = 112.0;
const TRAIL_RIGHT: f64 = RIGHT - 2.0 * COLUMN - 24.0;
const WAVE_LABEL_WIDTH: f64 = 66.0;
/// A limit or a machine that is this many times beyond the medians would flatten them, and is left off the scale.
const FAR: Value = 5;
/// Dots whose values are within one such part of the scale stand side by side.
const DOT_ROWS: Value = 22;

fn medians(summary: &RuleSummary) -> impl Iterator<Item = Value> {
    let trail = summary.trail.iter().flat_map(|point| [point.canaries, point.controls]);
    trail.chain([summary.canaries.value, summary.controls.value]).flatten()
}

/// Returns every value that there is to draw.
pub(super) fn values(summary: &RuleSummary) -> impl Iterator<Item = Value> {
    medians(summary)
        .chain(summary.canaries.machines.iter().chain(&summary.controls.machines).map(|(_, value)| *value))
}

/// Returns the value that the canaries must not pass, given that of the controls.
fn bound(test: Test, controls: Option<Value>) -> Option<Value> {
    match test {
        Test::Above(limit) | Test::Below(limit) => Some(limit),
        Test::Compare { lower_is_worse, tolerance } => {
            let controls = i128::from(controls?);
            let scale = i128::from(ONE);
            let factor = scale + i128::from(tolerance.max(0));
            let bound = if lower_is_worse { controls * scale / factor } else { controls * factor / scale };
            Value::try_from(bound).ok()
        }
    }
}

/// Returns an axis that covers the values and their bounds, except those that are [`FAR`] off.
fn value_axis(summary: &RuleSummary) -> ValueAxis {
    let rule = &summary.rule;
    let largest_median = medians(summary).map(Value::saturating_abs).max().unwrap_or(0);
    // Without a median to go by, or with medians of zero, the limit gives the scale.
    let reach = if largest_median > 0 {
        largest_median.saturating_mul(FAR)
    } else {
        rule.limit().map_or(Value::MAX, Value::saturating_abs)
    };

    let controls = summary.trail.iter().map(|point| point.controls).chain([summary.controls.value]);
    let bounds = controls.filter_map(|controls| bound(rule.test, controls));
    let within_reach = values(summary).chain(bounds).filter(|value| value.saturating_abs() <= reach);
    ValueAxis::around(within_reach, rule.metric.unit())
}

/// The column in which each machine of a group is a dot.
struct Column {
    middle: f64,
    /// The CSS class, which is also the word for one such machine.
    class: &'static str,
    plural: &'static str,
}

const CONTROLS: Column = Column { middle: RIGHT - 1.5 * COLUMN, class: "control", plural: "controls" };
const CANARIES: Column = Column { middle: RIGHT - 0.5 * COLUMN, class: "canary", plural: "canaries" };

struct Chart<'a> {
    canvas: &'a mut Canvas,
    summary: &'a RuleSummary,
    unit: Unit,
    axis: ValueAxis,
    from_ms: u64,
    to_ms: u64,
}

pub(super) fn draw(
    canvas: &mut Canvas,
    summary: &RuleSummary,
    rollout: &RolloutStatus,
    now_ms: u64,
    names: &Admitted,
) {
    let unit = summary.rule.metric.unit();
    let axis = value_axis(summary);
    let from_ms = summary.trail.first().map_or(0, |point| point.at_ms);
    let last_ms = summary.trail.last().map_or(now_ms, |point| point.at_ms);
    let to_ms = last_ms.max(from_ms.saturating_add(1_000));

    canvas.down(16);
    let mut chart = Chart { canvas, summary, unit, axis, from_ms, to_ms };
    chart.grid();
    chart.waves();
    chart.limit();
    chart.series("control", |point| point.controls);
    chart.series("canary", |point| point.canaries);
    chart.machines(&CONTROLS, &summary.controls, rollout, names);
    chart.machines(&CANARIES, &summary.canaries, rollout, names);
    canvas.down(HEIGHT + 22);
}

impl Chart<'_> {
    fn x(&self, at_ms: u64) -> f64 {
        LEFT + (TRAIL_RIGHT - LEFT) * ratio(at_ms.saturating_sub(self.from_ms), self.to_ms - self.from_ms)
    }

    fn y(&self, value: Value) -> f64 {
        f64::from(HEIGHT) * (1.0 - self.axis.share(value))
    }

    /// Formats a value, and cuts it short, since absurd values have many digits.
    fn label(&self, value: Value) -> String {
        wrap(&amount(value, self.unit), 8.0, 1).concat()
    }

    fn grid(&mut self) {
        for mark in self.axis.marks() {
            let y = self.y(mark);
            let label = self.label(mark);
            self.canvas.line("line", &[(LEFT, y), (TRAIL_RIGHT, y)]);
            self.canvas.line("line", &[(RIGHT - 2.0 * COLUMN, y), (RIGHT, y)]);
            self.canvas.text_at((LEFT - 8.0, y + 4.0), "small faint end", &label);
        }
        if self.summary.trail.is_empty() {
            let middle = (LEFT.midpoint(TRAIL_RIGHT), f64::from(HEIGHT) + 17.0);
            self.canvas.text_at(middle, "small faint middle", "no earlier values are known here");
            return;
        }
        for (at_ms, label) in time_marks(self.from_ms, self.to_ms) {
            let x = self.x(at_ms);
            let y = f64::from(HEIGHT);
            self.canvas.line("line", &[(x, y), (x, y + 5.0)]);
            self.canvas.text_at((x, y + 17.0), "small faint middle", &label);
        }
    }

    /// Marks each time at which more machines were opened. A label that would overlap the one before is left out.
    fn waves(&mut self) {
        let mut open = 0;
        let mut free_from = f64::MIN;
        for point in &self.summary.trail {
            let is_new_wave = point.open > open;
            open = point.open;
            if !is_new_wave {
                continue;
            }
            let x = self.x(point.at_ms);
            self.canvas.line("wave", &[(x, -16.0), (x, f64::from(HEIGHT))]);
            if x >= free_from {
                self.canvas.text_at((x + 4.0, -7.0), "small faint", &format!("{open} open"));
                free_from = x + WAVE_LABEL_WIDTH;
            }
        }
    }

    /// Draws what the canaries must not pass: a fixed limit, or a tolerance that follows the controls.
    fn limit(&mut self) {
        match self.summary.rule.limit() {
            Some(limit) => self.fixed_limit(limit),
            None => self.tolerance(),
        }
    }

    fn fixed_limit(&mut self, limit: Value) {
        if let Some(bound) = self.visible_bound(self.summary.controls.value) {
            let y = self.y(bound);
            self.canvas.line("limit", &[(LEFT, y), (RIGHT, y)]);
        } else {
            let note = format!("the limit, {}, is off the scale", self.label(limit));
            self.canvas.text_at((RIGHT, -7.0), "small faint end", &note);
        }
    }

    fn tolerance(&mut self) {
        for run in self.runs(|point| self.visible_bound(point.controls)) {
            self.canvas.line("limit", &run);
        }
        if let Some(bound) = self.visible_bound(self.summary.controls.value) {
            let y = self.y(bound);
            self.canvas.line("limit", &[(RIGHT - COLUMN, y), (RIGHT, y)]);
        }
    }

    fn visible_bound(&self, controls: Option<Value>) -> Option<Value> {
        bound(self.summary.rule.test, controls).filter(|bound| self.axis.contains(*bound))
    }

    /// Returns the stretches of the trail that have values, as points. A gap stays a gap.
    fn runs(&self, value: impl Fn(&Point) -> Option<Value>) -> Vec<Vec<(f64, f64)>> {
        let place = |point: &Point| Some((self.x(point.at_ms), self.y(value(point)?)));
        let runs = self.summary.trail.split(|point| value(point).is_none()).filter(|run| !run.is_empty());
        runs.map(|run| run.iter().filter_map(place).collect()).collect()
    }

    /// Draws one group's medians over time. A lone point becomes a short dash.
    fn series(&mut self, class: &str, value: fn(&Point) -> Option<Value>) {
        for run in self.runs(value) {
            match run[..] {
                [(x, y)] => self.canvas.line(&format!("{class}-line"), &[(x - 2.0, y), (x + 2.0, y)]),
                _ => self.canvas.line(&format!("{class}-line"), &run),
            }
        }
    }

    /// Draws a group's median, a dot for each of its machines, and a caption.
    fn machines(&mut self, column: &Column, group: &Group, rollout: &RolloutStatus, names: &Admitted) {
        let Column { middle, class, .. } = *column;
        // Machines with nearly the same value share a row, and are spread across it.
        let mut rows: BTreeMap<Value, Vec<(u32, Value)>> = BTreeMap::new();
        for (rank, value) in &group.machines {
            let row = (0..DOT_ROWS).find(|row| self.axis.share(*value) * DOT_ROWS as f64 <= (row + 1) as f64);
            rows.entry(row.unwrap_or(DOT_ROWS)).or_default().push((*rank, *value));
        }

        let radius = if group.machines.len() > 24 { 2.5 } else { 3.5 };
        if let Some(y) = group.value.map(|median| self.y(median)) {
            self.canvas.line("median", &[(middle - COLUMN * 0.45, y), (middle + COLUMN * 0.45, y)]);
        }

        for row in rows.values() {
            let gap = (COLUMN * 0.85 / row.len() as f64).min(radius * 2.0 + 2.0);
            for (index, (rank, value)) in row.iter().enumerate() {
                let x = middle + gap * (index as f64 - (row.len() - 1) as f64 / 2.0);
                let vote = rollout.votes.iter().find(|vote| vote.rank == *rank);
                let name = vote.map(|vote| format!("{}, ", names.describe(&vote.node))).unwrap_or_default();
                let title = format!("{name}rank {rank}: {}", amount(*value, self.unit));
                self.canvas.dot(class, (x, self.y(*value)), radius, &title);
            }
        }
        self.caption(column, group);
    }

    fn caption(&mut self, column: &Column, group: &Group) {
        let Column { middle, class, plural } = *column;
        let machines = group.machines.len();
        let y = f64::from(HEIGHT);
        let label = format!("{machines} {}", if machines == 1 { class } else { plural });
        self.canvas.text_at((middle, y + 17.0), "small faint middle", &label);
        let far = group.machines.iter().filter(|(_, value)| !self.axis.contains(*value)).count();
        if far > 0 {
            self.canvas.text_at((middle, y + 30.0), "small alarm middle", &format!("{far} off the scale"));
        }
    }
}
