//! One rule's chart: the medians over time on the left, each machine on the right, on one scale.
//!
//! Canaries are the machines with the release, and controls those without it. The trail is their medians over time.

use std::collections::BTreeMap;

use groundswell_chart::axis::{Steps, TimeAxis, ValueAxis};
use groundswell_chart::canvas::Canvas;
use groundswell_chart::path::Path;
use groundswell_chart::picture::{MARGIN, WIDTH};
use groundswell_chart::text::wrap;
use groundswell_protocol::measure::panel::{Group, Point, RuleSummary};
use groundswell_protocol::measure::words::amount;
use groundswell_protocol::measure::{ONE, Test, Unit, Value};
use groundswell_protocol::node::status::RolloutStatus;
use groundswell_release::joining::admitted::Admitted;

const HEIGHT: u32 = 130;
const BOTTOM: f64 = HEIGHT as f64;
const LEFT: f64 = MARGIN as f64 + 64.0;
const RIGHT: f64 = (WIDTH - MARGIN) as f64;
/// The width of each group's column of dots.
const COLUMN: f64 = 112.0;
const TRAIL_RIGHT: f64 = RIGHT - 2.0 * COLUMN - 24.0;
const WAVE_LABEL_WIDTH: f64 = 66.0;
/// A limit or a machine that is this many times beyond the medians would flatten them, and is left off the scale.
const FAR: Value = 5;
/// The top of the scale if all values are zero.
const EMPTY_SCALE: Value = 10_000;
/// Dots within a row of this height stand side by side.
const DOT_ROW: f64 = 6.0;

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
    let mut shown: Vec<Value> =
        values(summary).chain(bounds).filter(|value| value.saturating_abs() <= reach).collect();
    if shown.iter().all(|value| *value == 0) {
        shown.push(EMPTY_SCALE);
    }
    let steps =
        if rule.metric.unit() == Unit::Bytes { Steps::Binary { one: ONE.into() } } else { Steps::Decimal };
    ValueAxis::around(shown, steps, 0.0, BOTTOM)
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
    time: TimeAxis,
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
    let time = TimeAxis { from_ms, to_ms, left: LEFT, right: TRAIL_RIGHT };

    canvas.down(16);
    let mut chart = Chart { canvas, summary, unit, axis, time };
    chart.grid();
    chart.waves();
    chart.limit();
    chart.trail("control-line", |point| point.controls);
    chart.trail("canary-line", |point| point.canaries);
    chart.machines(&CONTROLS, &summary.controls, rollout, names);
    chart.machines(&CANARIES, &summary.canaries, rollout, names);
    canvas.down(HEIGHT + 22);
}

/// Formats a value, and cuts it short, since absurd values have many digits.
fn label(value: Value, unit: Unit) -> String {
    wrap(&amount(value, unit), 8.0, 1).concat()
}

impl Chart<'_> {
    fn grid(&mut self) {
        let unit = self.unit;
        self.axis.draw(self.canvas, LEFT, RIGHT, |mark| label(mark, unit));
        if self.summary.trail.is_empty() {
            let middle = (LEFT.midpoint(TRAIL_RIGHT), BOTTOM + 17.0);
            self.canvas.text_at(middle, "tick middle", "no earlier values are known here");
            return;
        }
        self.time.draw(self.canvas, BOTTOM, BOTTOM + 3.0);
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
            let x = self.time.x(point.at_ms);
            self.canvas.line("wave", (x, -16.0), (x, BOTTOM));
            if x >= free_from {
                self.canvas.text_at((x + 4.0, -7.0), "tick", &format!("{open} open"));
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
            let y = self.axis.y(bound);
            self.canvas.line("limit", (LEFT, y), (RIGHT, y));
        } else {
            let note = format!("the limit, {}, is off the scale", label(limit, self.unit));
            self.canvas.text_at((RIGHT, -7.0), "tick end", &note);
        }
    }

    fn tolerance(&mut self) {
        let test = self.summary.rule.test;
        let axis = self.axis;
        self.trail("limit", |point| bound(test, point.controls).filter(|bound| axis.contains(*bound)));
        if let Some(bound) = self.visible_bound(self.summary.controls.value) {
            let y = self.axis.y(bound);
            self.canvas.line("limit", (RIGHT - COLUMN, y), (RIGHT, y));
        }
    }

    fn visible_bound(&self, controls: Option<Value>) -> Option<Value> {
        bound(self.summary.rule.test, controls).filter(|bound| self.axis.contains(*bound))
    }

    /// Draws values over time. A gap stays a gap.
    fn trail(&mut self, class: &str, value: impl Fn(&Point) -> Option<Value>) {
        let place = |point: &Point| Some((self.time.x(point.at_ms), self.axis.y(value(point)?)));
        let path = Path::through(self.summary.trail.iter().map(place));
        self.canvas.path(class, &path);
    }

    /// Draws a group's median, a dot for each of its machines, and a caption.
    fn machines(&mut self, column: &Column, group: &Group, rollout: &RolloutStatus, names: &Admitted) {
        let Column { middle, class, .. } = *column;
        // Machines with nearly the same value share a row, and are spread across it.
        let mut rows: BTreeMap<u32, Vec<(u32, Value)>> = BTreeMap::new();
        for (rank, value) in &group.machines {
            #[expect(clippy::cast_possible_truncation, reason = "it is within the chart's height")]
            let row = (self.axis.y(*value) / DOT_ROW) as u32;
            rows.entry(row).or_default().push((*rank, *value));
        }

        let radius = if group.machines.len() > 24 { 2.5 } else { 3.5 };
        if let Some(y) = group.value.map(|median| self.axis.y(median)) {
            self.canvas.line("median", (middle - COLUMN * 0.45, y), (middle + COLUMN * 0.45, y));
        }

        for row in rows.values() {
            let gap = (COLUMN * 0.85 / row.len() as f64).min(radius * 2.0 + 2.0);
            for (index, (rank, value)) in row.iter().enumerate() {
                let x = middle + gap * (index as f64 - (row.len() - 1) as f64 / 2.0);
                let vote = rollout.votes.iter().find(|vote| vote.rank == *rank);
                let name = vote.map(|vote| format!("{}, ", names.describe(&vote.node))).unwrap_or_default();
                let title = format!("{name}rank {rank}: {}", amount(*value, self.unit));
                self.canvas.dot(class, (x, self.axis.y(*value)), radius, &title);
            }
        }
        self.caption(column, group);
    }

    fn caption(&mut self, column: &Column, group: &Group) {
        let Column { middle, class, plural } = *column;
        let machines = group.machines.len();
        let label = format!("{machines} {}", if machines == 1 { class } else { plural });
        self.canvas.text_at((middle, BOTTOM + 17.0), "tick middle", &label);
        let far = group.machines.iter().filter(|(_, value)| !self.axis.contains(*value)).count();
        if far > 0 {
            self.canvas.text_at(
                (middle, BOTTOM + 30.0),
                "tick alarm middle",
                &format!("{far} off the scale"),
            );
        }
    }
}
