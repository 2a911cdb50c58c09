//! Draws the time-series charts: version adoption, exposure against the plan, and traffic.

use std::fmt::Write as _;

use groundswell_units::formatting::bytes;

use super::html::{Escaped, Tenths, count, px};
use super::scale::{CountAxis, LEFT, RIGHT, TimeAxis, WIDTH, clusters, label_width, spread};
use crate::report::trace::{BucketScale, GOSSIP, PARTITION, PAYLOAD, RolloutHistory, SYNC, Series, Trace};
use crate::time::Moment;

const TOP: u64 = 40;

/// The SVG step path of a series across the whole time axis.
fn steps(series: &Series, clock: &BucketScale, time: &TimeAxis, counts: &CountAxis) -> String {
    let mut path = format!("M{LEFT} {}", counts.y(0));
    for point in series.points() {
        let at = clock.begins(point.bucket);
        if !time.shows(at) {
            break;
        }
        let _ = write!(path, "H{}", time.x(at));
        if point.high != point.last {
            let _ = write!(path, "V{}", counts.y(point.high));
        }
        let _ = write!(path, "V{}", counts.y(point.last));
    }
    let _ = write!(path, "H{RIGHT}");
    path
}

/// The series' value at the end of the axis.
fn at_end(series: &Series, clock: &BucketScale, time: &TimeAxis) -> u64 {
    let shown = series.points().iter().take_while(|point| time.shows(clock.begins(point.bucket)));
    shown.last().map_or(0, |point| point.last)
}

/// Writes the opening `<svg>` tag of a time chart.
pub(super) fn open(out: &mut String, height: u64, text: &str, time: &TimeAxis) {
    let _ = write!(
        out,
        "<svg class=\"time\" viewBox=\"0 0 {WIDTH} {height}\" role=\"img\" aria-label=\"{}\" data-end=\"{}\">",
        Escaped(text),
        time.end_micros()
    );
}

/// Draws each gate as a dashed line, labelled with the ranks it opens.
fn gates(out: &mut String, history: &RolloutHistory, time: &TimeAxis, bottom: u64) {
    let shown: Vec<_> =
        history.gates.iter().filter(|gate| time.shows(gate.at) && gate.open <= history.members).collect();
    let positions: Vec<Tenths> = shown.iter().map(|gate| time.x(gate.at)).collect();
    for (gate, x) in shown.iter().zip(&positions) {
        let _ = write!(
            out,
            "<path class=\"gate\" d=\"M{x} {}V{bottom}\"><title>{} s: open {}, first seen by machine {}</title></path>",
            TOP - 20,
            gate.at.to_string().trim(),
            count(u64::from(gate.open)),
            gate.node
        );
    }
    let number = |index: usize| shown.get(index).map_or(0, |gate| u64::from(gate.open));
    let label = |first: usize, last: usize| {
        if first == last {
            format!("open {}", count(number(first)))
        } else {
            format!("open {} … {}", count(number(first)), count(number(last)))
        }
    };
    for (first, last) in clusters(&positions, label) {
        let text = label(first, last);
        let _ = write!(
            out,
            "<text class=\"gate\" x=\"{}\" y=\"{}\">{text}</text>",
            positions[last].plus(px(4)),
            TOP - 12
        );
    }
    end(out, history, time, bottom);
}

/// Marks the end of the rollout. The label is at the bottom, clear of the gate labels.
fn end(out: &mut String, history: &RolloutHistory, time: &TimeAxis, bottom: u64) {
    let Some(end) = history.end.as_ref().filter(|end| time.shows(end.at)) else { return };
    let x = time.x(end.at);
    let (class, text) = if end.stopped.is_some() { ("bad", "stopped") } else { ("good", "done") };
    let right = px(RIGHT).minus(x) > label_width(text).plus(px(8));
    let (at, anchor) = if right { (x.plus(px(5)), "start") } else { (x.minus(px(5)), "end") };
    let _ = write!(
        out,
        "<path class=\"end {class}\" d=\"M{x} {TOP}V{bottom}\"/><text class=\"end {class}\" x=\"{at}\" y=\"{}\" text-anchor=\"{anchor}\">{text}</text>",
        bottom - 8
    );
}

/// Shades the periods of network partition.
fn bands(out: &mut String, trace: &Trace, time: &TimeAxis, bottom: u64) {
    let lasting = trace.faults.spans().iter().filter(|span| span.lane == PARTITION && !span.is_mark());
    for span in lasting.filter(|span| time.shows(span.began)) {
        let from = time.x(span.began);
        let to = time.x(span.ended.unwrap_or(trace.ended));
        let _ = write!(
            out,
            "<rect class=\"band\" x=\"{from}\" y=\"{TOP}\" width=\"{}\" height=\"{}\"><title>{}</title></rect>",
            to.minus(from).max(px(1)),
            bottom - TOP,
            Escaped(&span.description)
        );
    }
}

/// Labels each line at its right end.
fn names(out: &mut String, lines: &[(String, String, Tenths)], bottom: u64) {
    let positions: Vec<Tenths> = lines.iter().map(|(.., y)| *y).collect();
    for ((class, text, _), y) in lines.iter().zip(spread(&positions, 15, bottom)) {
        let _ = write!(
            out,
            "<text class=\"name {class}\" x=\"{}\" y=\"{}\">{}</text>",
            RIGHT + 8,
            y.plus(px(4)),
            Escaped(text)
        );
    }
}

/// The CSS class for a release's colour; the goal release is highlighted.
pub(super) fn release_class(trace: &Trace, release: usize) -> &'static str {
    if release == trace.goal { "goal" } else { ["v0", "v1", "v2", "v3"][release % 4] }
}

/// Draws how many machines run each version.
pub(super) fn adoption(out: &mut String, trace: &Trace, time: &TimeAxis) {
    let bottom = TOP + 190;
    let height = TOP + 190 + 26;
    let counts = CountAxis::new(TOP, bottom, u64::from(trace.nodes));
    open(out, height, "How many machines run which version, over time", time);
    bands(out, trace, time, bottom);
    time.grid(out, TOP, bottom, true);
    counts.grid_of(out, "machines");
    if let Some(history) = trace.rollouts.get(trace.goal) {
        gates(out, history, time, bottom);
    }
    let mut lines = Vec::new();
    let mut order: Vec<usize> = (0..trace.rollouts.len()).filter(|r| *r != trace.goal).collect();
    order.extend((trace.goal < trace.rollouts.len()).then_some(trace.goal));
    for release in order {
        let history = &trace.rollouts[release];
        if history.running.points().is_empty() {
            continue;
        }
        let class = release_class(trace, release);
        let path = steps(&history.running, &trace.clock, time, &counts);
        if release == trace.goal {
            let _ = write!(out, "<path class=\"fill {class}\" d=\"{path}V{}Z\"/>", counts.y(0));
        }
        let _ = write!(out, "<path class=\"line {class}\" d=\"{path}\"/>");
        let last = at_end(&history.running, &trace.clock, time);
        lines.push((
            class.to_owned(),
            format!("{} · {}", clip(&history.version), count(last)),
            counts.y(last),
        ));
    }
    let off = &trace.state_counts[crate::report::trace::DisplayState::Off as usize];
    if off
        .points()
        .iter()
        .any(|point| point.last > 0 && trace.clock.begins(point.bucket) > Moment::seconds(1))
    {
        let _ = write!(out, "<path class=\"line off\" d=\"{}\"/>", steps(off, &trace.clock, time, &counts));
        let last = at_end(off, &trace.clock, time);
        lines.push(("off".to_owned(), format!("off · {}", count(last)), counts.y(last)));
    }
    names(out, &lines, bottom);
    out.push_str("</svg>");
}

/// Truncates a version to fit the margin.
fn clip(version: &str) -> String {
    match version.char_indices().nth(11) {
        Some((end, _)) => format!("{}…", &version[..end]),
        None => version.to_owned(),
    }
}

/// Draws how many machines ran the release against how many ranks were open.
pub(super) fn exposure(out: &mut String, trace: &Trace, history: &RolloutHistory, time: &TimeAxis) {
    let bottom = TOP + 170;
    let height = TOP + 170 + 26;
    let reached = history.open.highest().max(history.exposed.highest());
    let next = history.targets.iter().copied().map(u64::from).find(|target| *target >= reached);
    let highest = next.unwrap_or(reached).max(reached).max(2);
    let counts = CountAxis::new(TOP, bottom, highest);
    open(out, height, "How many machines have run the release, and how many the plan allowed", time);
    bands(out, trace, time, bottom);
    time.grid(out, TOP, bottom, true);
    counts.grid_of(out, "machines");
    for target in history.targets.iter().copied().map(u64::from).filter(|target| *target <= highest) {
        let y = counts.y(target);
        let _ = write!(out, "<path class=\"target\" d=\"M{LEFT} {y}H{RIGHT}\"/>");
    }
    let clock = &trace.clock;
    let allowed = steps(&history.open, clock, time, &counts);
    let exposed = steps(&history.exposed, clock, time, &counts);
    let _ = write!(out, "<path class=\"fill allowed\" d=\"{allowed}V{}Z\"/>", counts.y(0));
    let _ = write!(out, "<path class=\"fill goal\" d=\"{exposed}V{}Z\"/>", counts.y(0));
    let _ = write!(out, "<path class=\"line allowed\" d=\"{allowed}\"/>");
    let _ = write!(out, "<path class=\"line goal\" d=\"{exposed}\"/>");
    let mut lines = Vec::new();
    for (class, text, series) in [
        ("allowed", "allowed", &history.open),
        ("goal", "ran it", &history.exposed),
        ("bad", "failed", &history.failed),
    ] {
        let last = at_end(series, clock, time);
        if class == "bad" {
            if last == 0 {
                continue;
            }
            let _ = write!(out, "<path class=\"line bad\" d=\"{}\"/>", steps(series, clock, time, &counts));
        }
        lines.push((class.to_owned(), format!("{text} · {}", count(last)), counts.y(last)));
    }
    gates(out, history, time, bottom);
    names(out, &lines, bottom);
    out.push_str("</svg>");
}

/// Draws bytes per second, stacked by stream.
pub(super) fn bytes_over_time(out: &mut String, trace: &Trace, time: &TimeAxis) {
    let top = 32;
    let bottom = 172;
    let height = 198;
    let buckets = trace.traffic.streams.buckets();
    let width = trace.clock.width_micros();
    // One point per 4 pixels is enough detail; each point's sum stays exact.
    let points = (RIGHT - LEFT) / 4;
    let each = (time.end_micros() / width.max(1)).div_ceil(points).max(1);
    let each = usize::try_from(each).unwrap_or(1);
    let per_second = |amount: u64| {
        let micros = u128::from(width) * each as u128;
        u64::try_from(u128::from(amount) * 1_000_000 / micros.max(1)).unwrap_or(u64::MAX)
    };
    let sums: Vec<[u64; 3]> = buckets
        .chunks(each)
        .map(|chunk| [SYNC, GOSSIP, PAYLOAD].map(|kind| per_second(chunk.iter().map(|b| b[kind]).sum())))
        .collect();
    let highest = sums.iter().map(|sum| sum.iter().sum()).max().unwrap_or(0);
    let counts = CountAxis::new(top, bottom, highest);
    open(out, height, "Bytes sent in each second by the whole fleet, over time", time);
    time.grid(out, top, bottom, true);
    counts.grid(out, "bytes a second", bytes);
    for layer in (0..3).rev() {
        let mut path = format!("M{LEFT} {bottom}");
        for (index, sum) in sums.iter().enumerate() {
            let begins = Moment(index as u64 * each as u64 * width);
            if !time.shows(begins) {
                break;
            }
            let y = counts.y(sum[..=layer].iter().sum());
            let end = Moment(begins.0.saturating_add(each as u64 * width));
            let _ = write!(path, "V{y}H{}", time.x(end));
        }
        let class = ["sync", "gossip", "payload"][layer];
        let _ = write!(out, "<path class=\"stack {class}\" d=\"{path}V{bottom}Z\"/>");
    }
    for (position, (class, label)) in
        [("payload", "releases"), ("gossip", "gossip"), ("sync", "sync")].into_iter().enumerate()
    {
        let y = top + 12 + 18 * position as u64;
        let _ = write!(
            out,
            "<rect class=\"stack {class}\" x=\"{}\" y=\"{}\" width=\"10\" height=\"10\"/><text class=\"name\" x=\"{}\" y=\"{y}\">{label}</text>",
            RIGHT + 8,
            y - 9,
            RIGHT + 24
        );
    }
    out.push_str("</svg>");
}
