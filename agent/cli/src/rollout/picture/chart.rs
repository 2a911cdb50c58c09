//! One rule's chart: the medians over time on the left, each machine on the right, on one scale.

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
/// Of each group's column of dots.
const COLUMN: f64 = 112.0;
const TRAIL_RIGHT: f64 = RIGHT - 2.0 * COLUMN - 24.0;
const WAVE_LABEL_WIDTH: f64 = 66.0;
/// A limit or a machine that is this many times beyond the medians would flatten them, and is left off the scale.
const FAR: Value = 5;
/// Dots whose values are within one such part of the scale stand side by side.
const DOT_ROWS: Value = 22;

fn medians(one: &RuleSummary) -> impl Iterator<Item = Value> {
    let trail = one.trail.iter().flat_map(|point| [point.canaries, point.controls]);
    trail.chain([one.canaries.value, one.controls.value]).flatten()
}

/// All that there is to draw.
pub(super) fn values(one: &RuleSummary) -> impl Iterator<Item = Value> {
    medians(one).chain(one.canaries.machines.iter().chain(&one.controls.machines).map(|(_, value)| *value))
}

/// The value that the canaries must not pass, given the controls'.
fn bound(test: Test, controls: Option<Value>) -> Option<Value> {
    match test {
        Test::Above(limit) | Test::Below(limit) => Some(limit),
        Test::Compare { lower_is_worse, tolerance } => {
            let one = i128::from(ONE);
            let more = i128::from(ONE) + i128::from(tolerance.max(0));
            let (times, by) = if lower_is_worse { (one, more) } else { (more, one) };
            Value::try_from(i128::from(controls?) * times / by).ok()
        }
    }
}

struct Chart<'a> {
    canvas: &'a mut Canvas,
    one: &'a RuleSummary,
    unit: Unit,
    axis: ValueAxis,
    from_ms: u64,
    to_ms: u64,
}

pub(super) fn draw(
    canvas: &mut Canvas,
    one: &RuleSummary,
    rollout: &RolloutStatus,
    now_ms: u64,
    names: &Admitted,
) {
    let reach = medians(one).map(Value::saturating_abs).max().unwrap_or(0).saturating_mul(FAR);
    let test = one.rule.test;
    let unit = one.rule.metric.unit();
    // Without a median to go by, or with medians of zero, the limit gives the scale.
    let reach = if reach > 0 { reach } else { one.rule.limit().map_or(Value::MAX, Value::saturating_abs) };
    let bounds = one.trail.iter().map(|point| point.controls).chain([one.controls.value]);
    let all = values(one).chain(bounds.filter_map(|controls| bound(test, controls)));
    let axis = ValueAxis::around(all.filter(|value| value.saturating_abs() <= reach), unit);
    let from_ms = one.trail.first().map_or(0, |point| point.at_ms);
    let last_ms = one.trail.last().map_or(now_ms, |point| point.at_ms);
    let to_ms = last_ms.max(from_ms.saturating_add(1_000));
    canvas.down(16);
    let mut chart = Chart { canvas, one, unit, axis, from_ms, to_ms };
    chart.grid();
    chart.waves();
    chart.limit();
    chart.series("control", |point| point.controls);
    chart.series("canary", |point| point.canaries);
    chart.machines(RIGHT - 1.5 * COLUMN, ["control", "controls"], &one.controls, rollout, names);
    chart.machines(RIGHT - 0.5 * COLUMN, ["canary", "canaries"], &one.canaries, rollout, names);
    canvas.down(HEIGHT + 22);
}

impl Chart<'_> {
    fn x(&self, at_ms: u64) -> f64 {
        LEFT + (TRAIL_RIGHT - LEFT) * ratio(at_ms.saturating_sub(self.from_ms), self.to_ms - self.from_ms)
    }

    fn y(&self, value: Value) -> f64 {
        f64::from(HEIGHT) * (1.0 - self.axis.share(value))
    }

    /// Absurd values have many digits.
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
        if self.one.trail.is_empty() {
            let middle = (LEFT.midpoint(TRAIL_RIGHT), f64::from(HEIGHT) + 17.0);
            return self.canvas.text_at(middle, "small faint middle", "no earlier values are known here");
        }
        for (at_ms, label) in time_marks(self.from_ms, self.to_ms) {
            let x = self.x(at_ms);
            let y = f64::from(HEIGHT);
            self.canvas.line("line", &[(x, y), (x, y + 5.0)]);
            self.canvas.text_at((x, y + 17.0), "small faint middle", &label);
        }
    }

    fn waves(&mut self) {
        let mut open = 0;
        let mut free_from = f64::MIN;
        for point in &self.one.trail {
            if point.open <= std::mem::replace(&mut open, point.open) {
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

    fn limit(&mut self) {
        let test = self.one.rule.test;
        let axis = self.axis;
        let shown = move |controls| bound(test, controls).filter(|bound| axis.contains(*bound));
        match (self.one.rule.limit(), shown(self.one.controls.value)) {
            (Some(_), Some(limit)) => {
                self.canvas.line("limit", &[(LEFT, self.y(limit)), (RIGHT, self.y(limit))]);
            }
            (Some(limit), None) => {
                let note = format!("the limit, {}, is off the scale", self.label(limit));
                self.canvas.text_at((RIGHT, -7.0), "small faint end", &note);
            }
            (None, now) => {
                for run in self.runs(|point| shown(point.controls)) {
                    self.canvas.line("limit", &run);
                }
                if let Some(y) = now.map(|bound| self.y(bound)) {
                    self.canvas.line("limit", &[(RIGHT - COLUMN, y), (RIGHT, y)]);
                }
            }
        }
    }

    /// The stretches of the trail that have values. A gap stays a gap.
    fn runs(&self, value: impl Fn(&Point) -> Option<Value>) -> Vec<Vec<(f64, f64)>> {
        let place = |point: &Point| Some((self.x(point.at_ms), self.y(value(point)?)));
        let runs = self.one.trail.split(|point| value(point).is_none()).filter(|run| !run.is_empty());
        runs.map(|run| run.iter().filter_map(place).collect()).collect()
    }

    fn series(&mut self, class: &str, value: fn(&Point) -> Option<Value>) {
        for run in self.runs(value) {
            match run[..] {
                [(x, y)] => self.canvas.line(&format!("{class}-line"), &[(x - 2.0, y), (x + 2.0, y)]),
                _ => self.canvas.line(&format!("{class}-line"), &run),
            }
        }
    }

    fn machines(
        &mut self,
        middle: f64,
        [class, many]: [&str; 2],
        group: &Group,
        rollout: &RolloutStatus,
        names: &Admitted,
    ) {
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
        let machines = group.machines.len();
        let y = f64::from(HEIGHT);
        let label = format!("{machines} {}", if machines == 1 { class } else { many });
        self.canvas.text_at((middle, y + 17.0), "small faint middle", &label);
        let far = group.machines.iter().filter(|(_, value)| !self.axis.contains(*value)).count();
        if far > 0 {
            self.canvas.text_at((middle, y + 30.0), "small alarm middle", &format!("{far} off the scale"));
        }
    }
}
