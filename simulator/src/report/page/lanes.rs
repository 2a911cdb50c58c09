//! Draws the timeline lanes: leaders, proposals, openings, holds, trial results, stops and faults.

use groundswell_chart::canvas::{Bounds, Canvas};
use groundswell_chart::path::Path;
use groundswell_chart::ratio;
use groundswell_protocol::node::event::Hold;
use maud::Html;

use super::numbers::{count, pluralise};
use super::scale::{LEFT, Period, RIGHT, WIDTH, clusters, label_width, rows_for};
use crate::report::trace::{
    FAILED, FaultSpan, HEALTHY, HOLDS, OPERATOR, RolloutHistory, Trace, describe_hold, describe_stop,
};
use crate::time::Moment;

const TOP: u32 = 8;
/// Height of a row, and of the bar in it.
const ROW: u32 = 20;
const BAR: f64 = 14.0;
/// Maximum rows per lane.
const ROWS_MAX: usize = 6;
/// A lane with more faults than this is shown as a count.
const BARS_MAX: usize = 60;
/// How many cells a lane of counts has, each of about four pixels.
const CELLS: usize = 230;

/// A bar or tick that has not been assigned a row yet.
struct Item {
    from: f64,
    to: f64,
    class: &'static str,
    label: String,
    title: String,
    /// A tick's label goes beside it, a bar's inside it.
    tick: bool,
}

/// A drawing that grows downwards. Its cursor is at the top of the current lane.
struct Lanes<'a> {
    time: &'a Period,
    canvas: Canvas,
}

impl Lanes<'_> {
    /// Names the current lane, and moves below it.
    fn finish_lane(&mut self, name: &str, height: u32) {
        self.canvas.text_at((LEFT - 8.0, 14.0), "lane end", name);
        self.canvas.down(height);
        self.canvas.line("sep", (0.0, 0.0), (WIDTH, 0.0));
    }

    /// Draws a lane, using enough rows to keep its items from overlapping.
    fn lane(&mut self, name: &str, items: &[Item]) {
        if items.is_empty() {
            return;
        }
        let end = |item: &Item| {
            if item.tick { item.from + label_width(&item.label) + 8.0 } else { item.to.max(item.from + 2.0) }
        };
        let spans: Vec<(f64, f64)> = items.iter().map(|item| (item.from, end(item))).collect();
        let rows = rows_for(&spans, ROWS_MAX);
        let last_row = rows.iter().flatten().copied().max().unwrap_or(0);
        for (item, row) in items.iter().zip(rows) {
            // Items that do not fit go in the last row, where ticks lose their label.
            self.item(item, row.unwrap_or(last_row), row.is_some());
        }
        self.finish_lane(name, ROW * u32::try_from(last_row + 1).unwrap_or(1));
    }

    /// Draws a lane whose items are known not to overlap.
    fn single_row(&mut self, name: &str, items: &[Item]) {
        if items.is_empty() {
            return;
        }
        for item in items {
            self.item(item, 0, true);
        }
        self.finish_lane(name, ROW);
    }

    fn item(&mut self, item: &Item, row: usize, has_room: bool) {
        let top = 3.0 + f64::from(ROW) * row as f64;
        let x = item.from;
        let needed = label_width(&item.label) + 8.0;
        self.canvas.group(item.class, &item.title, |canvas| {
            if !item.tick {
                let width = (item.to - x).max(2.0);
                canvas.rectangle("bar", Bounds { x, top, width, height: BAR }, "");
                if needed <= width {
                    canvas.text_at((x + 5.0, top + 11.0), "inbar", &item.label);
                }
                return;
            }
            canvas.line("tickmark", (x, top), (x, top + BAR));
            if has_room && !item.label.is_empty() {
                let (x, class) = if x + needed <= WIDTH { (x + 5.0, "mark") } else { (x - 5.0, "mark end") };
                canvas.text_at((x, top + 11.0), class, &item.label);
            }
        });
    }

    /// Returns the cell of a moment in a lane of counts.
    fn cell(&self, at: Moment) -> usize {
        let cell = u128::from(at.0) * CELLS as u128 / u128::from(self.time.end.0);
        usize::try_from(cell).unwrap_or(CELLS).min(CELLS - 1)
    }

    /// Draws a lane as a bar chart of counts over time.
    fn counts(&mut self, name: &str, class: &str, cells: &[u64; CELLS], about: &str) {
        let highest = cells.iter().copied().max().unwrap_or(0);
        if highest == 0 {
            return;
        }
        let mut path = Path::default();
        for (index, cell) in cells.iter().enumerate().filter(|(_, cell)| **cell > 0) {
            let x = LEFT + (RIGHT - LEFT) * (index as f64 + 0.5) / CELLS as f64;
            path.add_line((x, 24.0), (x, 24.0 - (20.0 * ratio(*cell, highest)).max(2.0)));
        }
        self.canvas.group(class, about, |canvas| canvas.path("count", &path));
        self.canvas.text_at((RIGHT + 8.0, 16.0), "mark", about);
        self.finish_lane(name, 28);
    }
}

pub(super) fn draw(trace: &Trace, history: &RolloutHistory, time: &Period) -> Html {
    let mut lanes = Lanes { time, canvas: Canvas::default() };
    lanes.finish_lane("", TOP);
    leaders(&mut lanes, trace, history);
    proposals(&mut lanes, history);
    openings(&mut lanes, history);
    holds(&mut lanes, trace, history);
    trial_results(&mut lanes, trace, history);
    stops(&mut lanes, history);
    faults(&mut lanes, trace);
    let bottom = lanes.canvas.cursor();
    time.chart("Leaders, openings, verdicts and faults, over time", TOP.into(), bottom.into(), lanes.canvas)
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
    let positions: Vec<f64> = shown.iter().map(|(at, ..)| lanes.time.x(*at)).collect();
    let label = |first: usize, last: usize| {
        if first == last {
            shown[first].1.clone()
        } else {
            format!("{} … {}", shown[first].1, shown[last].1)
        }
    };
    let mut items = Vec::new();
    for (first, last) in clusters(&positions, label) {
        // Label the group's last tick, so that no other tick covers the text.
        for (index, (at, _, title)) in shown.iter().enumerate().take(last + 1).skip(first) {
            let text = if index == last { label(first, last) } else { String::new() };
            items.extend(tick(lanes, *at, class, text, title.clone()));
        }
    }
    lanes.single_row(text, &items);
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
    lanes.single_row("jury says", &items);
}

fn trial_results(lanes: &mut Lanes<'_>, trace: &Trace, history: &RolloutHistory) {
    for (verdict, text, class) in [(HEALTHY, "passed trial", "good"), (FAILED, "failed trial", "bad")] {
        let total: u64 = history.trial_results.buckets().iter().map(|bucket| bucket[verdict]).sum();
        let mut cells = [0; CELLS];
        for (bucket, index) in history.trial_results.buckets().iter().zip(0..) {
            let at = trace.clock.begins(index);
            if lanes.time.shows(at) {
                cells[lanes.cell(at)] += bucket[verdict];
            }
        }
        lanes.counts(text, class, &cells, &count(total));
    }
}

/// Draws a tick for each stop ballot, and the end of the rollout.
fn stops(lanes: &mut Lanes<'_>, history: &RolloutHistory) {
    let shown: Vec<_> = history.stops.iter().filter(|ballot| lanes.time.shows(ballot.at)).collect();
    if let Some(first) = shown.first() {
        let who: Vec<String> = shown.iter().take(3).map(|ballot| ballot.node.to_string()).collect();
        let more = if shown.len() > who.len() { " …" } else { "" };
        let text = format!(
            "{}: {}{more} ({} needed)",
            pluralise(shown.len() as u64, "juror", "jurors"),
            who.join(", "),
            history.stoppers
        );
        let label_at = shown.last().map_or(first.at, |last| last.at);
        let mut items = Vec::new();
        for ballot in &shown {
            let why = describe_stop(ballot.reason);
            let title = format!("{} s: juror {} says stop: {why}", ballot.at, ballot.node);
            let text = if ballot.at == label_at { text.clone() } else { String::new() };
            items.extend(tick(lanes, ballot.at, "bad", text, title));
        }
        lanes.single_row("says stop", &items);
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
    let mut at_once = [0; CELLS];
    for span in spans.iter().filter(|span| lanes.time.shows(span.began)) {
        let from = lanes.cell(span.began);
        let to = lanes.cell(span.ended.unwrap_or(trace.ended));
        at_once.iter_mut().take(to + 1).skip(from).for_each(|cell| *cell += 1);
    }
    let most = at_once.iter().copied().max().unwrap_or(0);
    let about = format!("{}, ≤ {} at once", pluralise(spans.len() as u64, "fault", "faults"), count(most));
    lanes.counts(kind, "fault", &at_once, &about);
}
