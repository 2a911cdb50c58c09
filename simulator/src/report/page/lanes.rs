//! Draws the timeline lanes: leaders, proposals, openings, holds, trial results, stops and faults.

use std::fmt::Write as _;

use groundswell_protocol::facts::StopReason;
use groundswell_protocol::node::event::Hold;

use super::curves::open;
use super::html::{Escaped, Tenths, count, pluralise, px};
use super::scale::{LEFT, RIGHT, TimeAxis, WIDTH, clusters, label_width, rows_for};
use crate::report::trace::{
    FAILED, FaultSpan, HEALTHY, HOLDS, OPERATOR, RolloutHistory, Trace, describe_hold,
};
use crate::time::Moment;

const TOP: u64 = 8;
/// Height of a row, and of the bar in it.
const ROW: u64 = 20;
const BAR: u64 = 14;
/// Maximum rows per lane.
const ROWS_MAX: usize = 6;
/// A lane with more faults than this is shown as a count.
const BARS_MAX: usize = 60;
/// Width in pixels of one cell in a lane of counts.
const CELL: u64 = 4;

/// A bar or tick that has not been assigned a row yet.
struct Item {
    from: Tenths,
    to: Tenths,
    class: &'static str,
    label: String,
    title: String,
    /// A tick's label goes beside it, a bar's inside it.
    tick: bool,
}

/// A drawing that grows downwards.
struct Lanes<'a> {
    time: &'a TimeAxis,
    body: String,
    y: u64,
}

impl Lanes<'_> {
    fn title(&mut self, text: &str) {
        let _ = write!(
            self.body,
            "<text class=\"lane\" x=\"{}\" y=\"{}\" text-anchor=\"end\">{}</text>",
            LEFT - 8,
            self.y + 14,
            Escaped(text)
        );
    }

    fn line(&mut self) {
        let _ = write!(self.body, "<path class=\"sep\" d=\"M0 {}H{WIDTH}\"/>", self.y);
    }

    /// Draws a lane, using enough rows to keep its items from overlapping.
    fn lane(&mut self, text: &str, items: &[Item]) {
        if items.is_empty() {
            return;
        }
        self.title(text);
        let spans: Vec<(Tenths, Tenths)> = items
            .iter()
            .map(|item| {
                let label = label_width(&item.label).plus(px(8));
                (
                    item.from,
                    if item.tick { item.from.plus(label) } else { item.to.max(item.from.plus(px(2))) },
                )
            })
            .collect();
        let mut rows = rows_for(&spans, ROWS_MAX);
        let used = rows.iter().flatten().max().map_or(1, |most| most + 1);
        // Items that do not fit go in the last row, where ticks lose their label.
        let crowded: Vec<bool> = rows.iter().map(Option::is_none).collect();
        rows.iter_mut().for_each(|row| *row = Some(row.unwrap_or(used - 1)));
        for ((item, row), crowded) in items.iter().zip(rows).zip(crowded) {
            let y = self.y + 3 + ROW * row.unwrap_or(0) as u64;
            if item.tick { self.tick(item, y, crowded) } else { self.bar(item, y) }
        }
        self.y += ROW * used as u64;
        self.line();
    }

    fn tick(&mut self, item: &Item, y: u64, crowded: bool) {
        let _ = write!(
            self.body,
            "<g class=\"{}\"><path class=\"tickmark\" d=\"M{} {y}v{BAR}\"/><title>{}</title>",
            item.class,
            item.from,
            Escaped(&item.title)
        );
        if !crowded && !item.label.is_empty() {
            let fits = px(WIDTH).minus(item.from).minus(px(6)) >= label_width(&item.label);
            let (x, anchor) =
                if fits { (item.from.plus(px(5)), "start") } else { (item.from.minus(px(5)), "end") };
            let _ = write!(
                self.body,
                "<text class=\"mark\" x=\"{x}\" y=\"{}\" text-anchor=\"{anchor}\">{}</text>",
                y + 11,
                Escaped(&item.label)
            );
        }
        self.body.push_str("</g>");
    }

    fn bar(&mut self, item: &Item, y: u64) {
        let width = item.to.minus(item.from).max(px(2));
        let _ = write!(
            self.body,
            "<g class=\"{}\"><rect class=\"bar\" x=\"{}\" y=\"{y}\" width=\"{width}\" height=\"{BAR}\" rx=\"2\"/><title>{}</title>",
            item.class,
            item.from,
            Escaped(&item.title)
        );
        if label_width(&item.label).plus(px(8)) <= width {
            let _ = write!(
                self.body,
                "<text class=\"inbar\" x=\"{}\" y=\"{}\">{}</text>",
                item.from.plus(px(5)),
                y + 11,
                Escaped(&item.label)
            );
        }
        self.body.push_str("</g>");
    }

    /// Draws a lane as a bar chart of counts over time.
    fn counts(&mut self, text: &str, class: &str, cells: &[u64], about: &str) {
        let highest = cells.iter().copied().max().unwrap_or(0);
        if highest == 0 {
            return;
        }
        self.title(text);
        let base = self.y + 24;
        let height = 20;
        let _ = write!(self.body, "<g class=\"{class}\"><title>{}</title>", Escaped(about));
        let mut path = String::new();
        for (index, cell) in cells.iter().enumerate().filter(|(_, cell)| **cell > 0) {
            let tall = Tenths(cell * height * 10 / highest).max(px(2));
            let _ = write!(path, "M{} {base}v-{tall}", LEFT + CELL * index as u64 + CELL / 2);
        }
        let _ = write!(self.body, "<path class=\"count\" d=\"{path}\"/></g>");
        let _ = write!(
            self.body,
            "<text class=\"mark\" x=\"{}\" y=\"{}\">{}</text>",
            RIGHT + 8,
            self.y + 16,
            Escaped(about)
        );
        self.y += 28;
        self.line();
    }
}

pub(super) fn draw(out: &mut String, trace: &Trace, history: &RolloutHistory, time: &TimeAxis) {
    let mut lanes = Lanes { time, body: String::new(), y: TOP };
    lanes.line();
    leaders(&mut lanes, trace, history);
    proposals(&mut lanes, history);
    openings(&mut lanes, history);
    holds(&mut lanes, trace, history);
    trial_results(&mut lanes, trace, history);
    stops(&mut lanes, history);
    faults(&mut lanes, trace);
    let bottom = lanes.y;
    open(out, bottom + 26, "Leaders, openings, verdicts and faults, over time", time);
    time.grid(out, TOP, bottom, true);
    out.push_str(&lanes.body);
    out.push_str("</svg>");
}

fn tick(lanes: &Lanes<'_>, at: Moment, class: &'static str, text: String, title: String) -> Option<Item> {
    let x = lanes.time.x(at);
    lanes.time.shows(at).then_some(Item { from: x, to: x, class, label: text, title, tick: true })
}

fn bar(
    lanes: &Lanes<'_>,
    (from, to): (Moment, Moment),
    class: &'static str,
    text: String,
    title: String,
) -> Option<Item> {
    let shown = lanes.time.shows(from);
    shown.then(|| Item {
        from: lanes.time.x(from),
        to: lanes.time.x(to),
        class,
        label: text,
        title,
        tick: false,
    })
}

fn leaders(lanes: &mut Lanes<'_>, trace: &Trace, history: &RolloutHistory) {
    let over = history.end.as_ref().map_or(trace.ended, |end| end.at);
    let ends = history.terms.iter().skip(1).map(|term| term.at).chain([over.max(Moment(1))]);
    let items: Vec<Item> = history
        .terms
        .iter()
        .zip(ends)
        .filter_map(|(term, end)| {
            let leader = term.leader.map_or("nobody".to_owned(), |node| format!("machine {node}"));
            let text = format!("term {} · {leader}", term.term);
            let title = format!("{} s: {text}", term.at);
            bar(
                lanes,
                (term.at, end.max(term.at)),
                if term.term % 2 == 0 { "lead" } else { "lead2" },
                text,
                title,
            )
        })
        .collect();
    lanes.lane("leader", &items);
}

fn opened(history: &RolloutHistory, open: u32) -> String {
    if open > history.members { "done".to_owned() } else { count(u64::from(open)) }
}

/// Draws a tick for each increase of a number. Close ticks share a label.
fn rising(lanes: &mut Lanes<'_>, text: &str, class: &'static str, steps: &[(Moment, String, String)]) {
    let shown: Vec<_> = steps.iter().filter(|(at, ..)| lanes.time.shows(*at)).collect();
    if shown.is_empty() {
        return;
    }
    lanes.title(text);
    let y = lanes.y + 3;
    let positions: Vec<Tenths> = shown.iter().map(|(at, ..)| lanes.time.x(*at)).collect();
    let label = |first: usize, last: usize| {
        if first == last {
            shown[first].1.clone()
        } else {
            format!("{} … {}", shown[first].1, shown[last].1)
        }
    };
    for (first, last) in clusters(&positions, label) {
        // Label the group's last tick, so that no other tick covers the text.
        for (index, (at, _, title)) in shown.iter().enumerate().take(last + 1).skip(first) {
            let text = if index == last { label(first, last) } else { String::new() };
            if let Some(item) = tick(lanes, *at, class, text, title.clone()) {
                lanes.tick(&item, y, false);
            }
        }
    }
    lanes.y += ROW;
    lanes.line();
}

fn proposals(lanes: &mut Lanes<'_>, history: &RolloutHistory) {
    let steps: Vec<_> = history
        .proposals
        .iter()
        .map(|one| {
            let text = opened(history, one.open);
            let title = format!("{} s: machine {} proposes to open to {text}", one.at, one.node);
            (one.at, text, title)
        })
        .collect();
    rising(lanes, "proposed", "ink", &steps);
}

fn openings(lanes: &mut Lanes<'_>, history: &RolloutHistory) {
    let steps: Vec<_> = history
        .gates
        .iter()
        .map(|gate| {
            let text = opened(history, gate.open);
            let title = format!(
                "{} s: machine {} sees a quorum of {} open to {text}",
                gate.at, gate.node, history.quorum
            );
            (gate.at, text, title)
        })
        .collect();
    rising(lanes, "opened", "good", &steps);
}

fn hold_class(hold: Hold) -> &'static str {
    match hold {
        Hold::None => "free",
        Hold::WaitingForHealth => "wait",
        Hold::WaitingForLeader => "wait2",
        Hold::Failures | Hold::Conflict | Hold::SignersRevoked => "bad",
        Hold::Paused | Hold::Superseded => "people",
        Hold::Ended => "ended",
        _ => "warn",
    }
}

fn holds(lanes: &mut Lanes<'_>, trace: &Trace, history: &RolloutHistory) {
    let clock = &trace.clock;
    let over = history.end.as_ref().map_or(trace.ended, |end| end.at);
    let points = history.hold.points();
    let ends = points.iter().skip(1).map(|point| clock.begins(point.bucket)).chain([trace.ended]);
    let mut items: Vec<Item> = Vec::new();
    for (point, end) in points.iter().zip(ends) {
        let hold = usize::try_from(point.last).ok().and_then(|index| HOLDS.get(index)).copied();
        let hold = hold.unwrap_or(Hold::None);
        let text = describe_hold(hold);
        let class = hold_class(hold);
        let begin = clock.begins(point.bucket);
        if begin > over || hold == Hold::Ended {
            continue;
        }
        let end = end.min(over).max(begin);
        let title = format!("from {begin} s most jurors say: {text}");
        items.extend(bar(lanes, (begin, end), class, text.to_owned(), title));
    }
    // Holds are consecutive, so one row is enough.
    if !items.is_empty() {
        lanes.title("jury says");
        let y = lanes.y + 3;
        items.iter().for_each(|item| lanes.bar(item, y));
        lanes.y += ROW;
        lanes.line();
    }
}

fn cells(trace: &Trace, time: &TimeAxis, at: impl Iterator<Item = (Moment, u64)>) -> Vec<u64> {
    let mut cells = vec![0_u64; usize::try_from((RIGHT - LEFT).div_ceil(CELL)).unwrap_or(1)];
    for (at, amount) in at.filter(|(at, _)| time.shows(*at) && *at <= trace.ended) {
        let index = time.x(at).minus(px(LEFT)).0 / (CELL * 10);
        if let Some(cell) = usize::try_from(index).ok().and_then(|index| cells.get_mut(index)) {
            *cell += amount;
        }
    }
    cells
}

fn trial_results(lanes: &mut Lanes<'_>, trace: &Trace, history: &RolloutHistory) {
    for (verdict, text, class) in [(HEALTHY, "passed trial", "good"), (FAILED, "failed trial", "bad")] {
        let buckets = history.trial_results.buckets().iter().zip(0..);
        let total: u64 = history.trial_results.buckets().iter().map(|bucket| bucket[verdict]).sum();
        let moments = buckets.map(|(bucket, index)| (trace.clock.begins(index), bucket[verdict]));
        let cells = cells(trace, lanes.time, moments);
        lanes.counts(text, class, &cells, &count(total));
    }
}

/// Draws a tick for each stop ballot, and the end of the rollout.
fn stops(lanes: &mut Lanes<'_>, history: &RolloutHistory) {
    let shown: Vec<_> = history.stops.iter().filter(|ballot| lanes.time.shows(ballot.at)).collect();
    if let Some(first) = shown.first() {
        lanes.title("says stop");
        let y = lanes.y + 3;
        let who: Vec<String> = shown.iter().take(3).map(|ballot| ballot.node.to_string()).collect();
        let more = if shown.len() > who.len() { " …" } else { "" };
        let text = format!(
            "{}: {}{more} ({} needed)",
            pluralise(shown.len() as u64, "juror", "jurors"),
            who.join(", "),
            history.stoppers
        );
        let label_at = shown.last().map_or(first.at, |last| last.at);
        for ballot in &shown {
            let why = match ballot.reason {
                StopReason::Evidence => "enough nodes failed",
                StopReason::Comparison => "machines with it measure worse than those without",
                StopReason::Expired => "it stalled for too long",
                StopReason::Bundle => "another part of its bundle was stopped",
            };
            let title = format!("{} s: juror {} says stop: {why}", ballot.at, ballot.node);
            let text = if ballot.at == label_at { text.clone() } else { String::new() };
            if let Some(item) = tick(lanes, ballot.at, "bad", text, title) {
                lanes.tick(&item, y, false);
            }
        }
        lanes.y += ROW;
        lanes.line();
    }
    if let Some(end) = &history.end {
        let (text, class) = match &end.stopped {
            Some(why) => (format!("stopped: {why}"), "bad"),
            None => ("done".to_owned(), "good"),
        };
        let title = format!("{} s: machine {} is the first to know", end.at, end.node);
        let items: Vec<Item> = tick(lanes, end.at, class, text, title).into_iter().collect();
        lanes.lane("end", &items);
    }
}

fn faults(lanes: &mut Lanes<'_>, trace: &Trace) {
    let mut kinds: Vec<&'static str> = Vec::new();
    for span in trace.faults.spans() {
        if !kinds.contains(&span.lane) {
            kinds.push(span.lane);
        }
    }
    for kind in kinds {
        let spans: Vec<&FaultSpan> = trace.faults.spans().iter().filter(|span| span.lane == kind).collect();
        if spans.len() > BARS_MAX {
            fault_density(lanes, trace, kind, &spans);
            continue;
        }
        let items: Vec<Item> = spans
            .iter()
            .filter_map(|span| {
                let title = format!("{} s: {}", span.began, span.description);
                let class = if kind == OPERATOR { "people" } else { "fault" };
                if span.is_mark() {
                    return tick(lanes, span.began, class, span.description.clone(), title);
                }
                let end = span.ended.unwrap_or(trace.ended);
                bar(lanes, (span.began, end), class, span.description.clone(), title)
            })
            .collect();
        lanes.lane(kind, &items);
    }
}

/// Draws the number of concurrent faults, for a lane with too many to show singly.
fn fault_density(lanes: &mut Lanes<'_>, trace: &Trace, kind: &str, spans: &[&FaultSpan]) {
    let mut at_once = vec![0_u64; usize::try_from((RIGHT - LEFT).div_ceil(CELL)).unwrap_or(1)];
    for span in spans.iter().filter(|span| lanes.time.shows(span.began)) {
        let index =
            |at: Moment| usize::try_from(lanes.time.x(at).minus(px(LEFT)).0 / (CELL * 10)).unwrap_or(0);
        let from = index(span.began);
        let to = index(span.ended.unwrap_or(trace.ended));
        at_once.iter_mut().take(to + 1).skip(from).for_each(|cell| *cell += 1);
    }
    let most = at_once.iter().copied().max().unwrap_or(0);
    let about = format!("{}, ≤ {} at once", pluralise(spans.len() as u64, "fault", "faults"), count(most));
    lanes.counts(kind, "fault", &at_once, &about);
}
