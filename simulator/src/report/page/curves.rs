//! Draws the time-series charts: version adoption, exposure against the plan, and traffic.

use groundswell_chart::axis::{Steps, ValueAxis};
use groundswell_chart::canvas::{Bounds, Canvas};
use groundswell_chart::path::Path;
use groundswell_units::formatting::bytes;
use maud::Html;

use super::numbers::count;
use super::scale::{LEFT, Period, RIGHT, clusters, label_width, spread};
use crate::report::trace::{DisplayState, GOSSIP, PARTITION, PAYLOAD, RolloutHistory, SYNC, Series, Trace};
use crate::time::Moment;

const TOP: f64 = 40.0;
/// One point for every four pixels is enough detail.
const TRAFFIC_POINTS: u64 = 230;

/// A chart of numbers of machines over time.
struct Curves<'a> {
    trace: &'a Trace,
    time: &'a Period,
    counts: ValueAxis,
    bottom: f64,
    canvas: Canvas,
    /// The class, the text and the height of each line's label.
    names: Vec<(&'static str, String, f64)>,
}

impl<'a> Curves<'a> {
    fn new(trace: &'a Trace, time: &'a Period, highest: u64, bottom: f64) -> Self {
        let counts = ValueAxis::around([highest], Steps::Decimal, TOP, bottom);
        let mut curves = Self { trace, time, counts, bottom, canvas: Canvas::default(), names: Vec::new() };
        curves.partitions();
        counts.draw(&mut curves.canvas, LEFT, RIGHT, count);
        curves.canvas.text_at((LEFT - 8.0, TOP - 12.0), "unit end", "machines");
        curves
    }

    /// Shades the periods of network partition.
    fn partitions(&mut self) {
        let Self { trace, time, bottom, .. } = *self;
        let lasting = trace.faults.spans().iter().filter(|span| span.lane == PARTITION && !span.is_mark());
        for span in lasting.filter(|span| time.shows(span.began)) {
            let x = time.x(span.began);
            let width = (time.x(span.ended.unwrap_or(trace.ended)) - x).max(1.0);
            self.canvas.rectangle(
                "band",
                Bounds { x, top: TOP, width, height: bottom - TOP },
                &span.description,
            );
        }
    }

    /// Returns the path of a series, and its value at the end of the axis.
    fn steps(&self, series: &Series) -> (Path, u64) {
        let mut points = Vec::new();
        let mut last = 0;
        for point in series.points() {
            let at = self.trace.clock.begins(point.bucket);
            if !self.time.shows(at) {
                break;
            }
            // A peak within one bucket shows too.
            points.extend([point.high, point.last].map(|value| (self.time.x(at), self.counts.y(value))));
            last = point.last;
        }
        (Path::steps((LEFT, self.bottom), points, RIGHT), last)
    }

    fn fill(&mut self, class: &str, series: &Series) {
        let (path, _) = self.steps(series);
        self.canvas.path(&format!("fill {class}"), &path.filled_to(self.bottom));
    }

    fn line(&mut self, class: &'static str, name: &str, series: &Series) {
        let (path, last) = self.steps(series);
        self.canvas.path(&format!("line {class}"), &path);
        self.names.push((class, format!("{name} · {}", count(last)), self.counts.y(last)));
    }

    /// Draws each gate as a dashed line, labelled with the ranks it opens.
    fn gates(&mut self, history: &RolloutHistory) {
        let Self { time, bottom, .. } = *self;
        let shown: Vec<_> =
            history.gates.iter().filter(|gate| time.shows(gate.at) && gate.open <= history.members).collect();
        let positions: Vec<f64> = shown.iter().map(|gate| time.x(gate.at)).collect();
        let number = |index: usize| count(u64::from(shown[index].open));
        for (index, (gate, &x)) in shown.iter().zip(&positions).enumerate() {
            let at = gate.at.to_string();
            let title =
                format!("{} s: open {}, first seen by machine {}", at.trim(), number(index), gate.node);
            self.canvas.group("", &title, |canvas| canvas.line("gate", (x, TOP - 20.0), (x, bottom)));
        }

        let label = |first: usize, last: usize| {
            if first == last {
                format!("open {}", number(first))
            } else {
                format!("open {} … {}", number(first), number(last))
            }
        };
        for (first, last) in clusters(&positions, label) {
            self.canvas.text_at((positions[last] + 4.0, TOP - 12.0), "gate", &label(first, last));
        }
        self.ending(history);
    }

    /// Marks the end of the rollout. The label is at the bottom, clear of the gate labels.
    fn ending(&mut self, history: &RolloutHistory) {
        let Some(end) = history.end.as_ref().filter(|end| self.time.shows(end.at)) else { return };
        let x = self.time.x(end.at);
        let (class, text) =
            if end.stopped.is_some() { ("ending bad", "stopped") } else { ("ending good", "done") };
        self.canvas.line(class, (x, TOP), (x, self.bottom));
        if RIGHT - x > label_width(text) + 8.0 {
            self.canvas.text_at((x + 5.0, self.bottom - 8.0), class, text);
        } else {
            self.canvas.text_at((x - 5.0, self.bottom - 8.0), &format!("{class} end"), text);
        }
    }

    /// Labels each line at its right end, and returns the chart.
    fn finish(mut self, label: &str) -> Html {
        let heights: Vec<f64> = self.names.iter().map(|(.., y)| *y).collect();
        for ((class, text, _), y) in self.names.iter().zip(spread(&heights, 15.0, self.bottom)) {
            self.canvas.text_at((RIGHT + 8.0, y + 4.0), &format!("name {class}"), text);
        }
        self.time.chart(label, TOP, self.bottom, self.canvas)
    }
}

/// Draws how many machines run each version.
pub(super) fn adoption(trace: &Trace, time: &Period) -> Html {
    let mut curves = Curves::new(trace, time, trace.nodes.into(), TOP + 190.0);
    if let Some(history) = trace.rollouts.get(trace.goal) {
        curves.gates(history);
    }
    let mut releases: Vec<_> = trace.rollouts.iter().enumerate().collect();
    releases.retain(|(_, history)| !history.running.points().is_empty());
    // The goal is drawn last, so that it lies on top.
    releases.sort_by_key(|(release, _)| *release == trace.goal);
    for (release, history) in releases {
        let is_goal = release == trace.goal;
        let class = if is_goal { "goal" } else { ["v0", "v1", "v2", "v3"][release % 4] };
        if is_goal {
            curves.fill(class, &history.running);
        }
        curves.line(class, &clip(&history.version), &history.running);
    }

    let off = &trace.state_counts[DisplayState::Off as usize];
    if off
        .points()
        .iter()
        .any(|point| point.last > 0 && trace.clock.begins(point.bucket) > Moment::seconds(1))
    {
        curves.line("off", "off", off);
    }
    curves.finish("How many machines run which version, over time")
}

/// Truncates a version to fit the margin.
fn clip(version: &str) -> String {
    match version.char_indices().nth(11) {
        Some((end, _)) => format!("{}…", &version[..end]),
        None => version.to_owned(),
    }
}

/// Draws how many machines ran the release against how many ranks were open.
pub(super) fn exposure(trace: &Trace, history: &RolloutHistory, time: &Period) -> Html {
    let reached = history.open.highest().max(history.exposed.highest());
    let next = history.targets.iter().copied().map(u64::from).find(|target| *target >= reached);
    let mut curves = Curves::new(trace, time, next.unwrap_or(reached).max(2), TOP + 170.0);
    for &target in &history.targets {
        if curves.counts.contains(target) {
            let y = curves.counts.y(target);
            curves.canvas.line("target", (LEFT, y), (RIGHT, y));
        }
    }

    curves.fill("allowed", &history.open);
    curves.fill("goal", &history.exposed);
    curves.line("allowed", "allowed", &history.open);
    curves.line("goal", "ran it", &history.exposed);
    let (_, failed) = curves.steps(&history.failed);
    if failed > 0 {
        curves.line("bad", "failed", &history.failed);
    }
    curves.gates(history);
    curves.finish("How many machines have run the release, and how many the plan allowed")
}

/// Draws bytes per second, stacked by stream.
pub(super) fn bytes_over_time(trace: &Trace, time: &Period) -> Html {
    const BOTTOM: f64 = TOP + 140.0;

    let bucket_micros = trace.clock.width_micros().max(1);
    let each = (time.end.0 / bucket_micros).div_ceil(TRAFFIC_POINTS).max(1);
    let point_micros = bucket_micros.saturating_mul(each);
    let per_second = |amount: u64| {
        u64::try_from(u128::from(amount) * 1_000_000 / u128::from(point_micros)).unwrap_or(u64::MAX)
    };
    let points = trace.traffic.streams.buckets().chunks(usize::try_from(each).unwrap_or(1));
    let sums: Vec<[u64; 3]> = points
        .map(|point| {
            [SYNC, GOSSIP, PAYLOAD].map(|kind| per_second(point.iter().map(|bucket| bucket[kind]).sum()))
        })
        .collect();

    let mut canvas = Canvas::default();
    let totals = sums.iter().map(|sum| sum.iter().sum::<u64>());
    let rates = ValueAxis::around(totals, Steps::Decimal, TOP, BOTTOM);
    rates.draw(&mut canvas, LEFT, RIGHT, |rate: u64| bytes(rate));
    canvas.text_at((LEFT - 8.0, TOP - 12.0), "unit end", "bytes a second");
    let x = |index: usize| time.x(Moment(point_micros.saturating_mul(index as u64)));
    let mut legend_y = TOP;
    for (layer, class, label) in
        [(2, "stack payload", "releases"), (1, "stack gossip", "gossip"), (0, "stack sync", "sync")]
    {
        let heights = sums.iter().map(|sum| rates.y(sum[..=layer].iter().sum::<u64>()));
        let points = heights.enumerate().map(|(index, y)| (x(index), y)).take_while(|(x, _)| *x < RIGHT);
        canvas.path(class, &Path::steps((LEFT, BOTTOM), points, x(sums.len())).filled_to(BOTTOM));
        canvas.rectangle(
            class,
            Bounds { x: RIGHT + 8.0, top: legend_y + 3.0, width: 10.0, height: 10.0 },
            "",
        );
        canvas.text_at((RIGHT + 24.0, legend_y + 12.0), "name", label);
        legend_y += 18.0;
    }
    time.chart("Bytes sent in each second by the whole fleet, over time", TOP, BOTTOM, canvas)
}
