//! Draws the latency histograms and the traffic table.

use groundswell_chart::canvas::{Bounds, Canvas};
use groundswell_chart::ratio;
use groundswell_units::formatting::{self, bytes};
use maud::{Html, html};

use super::numbers::count;
use super::scale::{FOOT, LEFT, WIDTH};
use crate::report::trace::{FrameKind, Histogram, Trace};

/// Height of one histogram.
const ROW: u32 = 52;
const TOP: u32 = 22;
/// The baseline of a histogram, within its row.
const BASE: f64 = 44.0;
const BAR_MAX: f64 = 38.0;
/// Where the columns of figures end.
const COLUMNS: [(f64, &str); 4] =
    [(860.0, "half within"), (950.0, "99 % within"), (1_040.0, "longest"), (1_150.0, "arrivals")];
/// Where the histograms end.
const PLOT: f64 = 760.0;

/// The lowest and highest power of ten, in microseconds, that enclose all latencies.
fn decades(histograms: &[(&str, &Histogram)]) -> (u32, u32) {
    let filled = histograms.iter().flat_map(|(_, histogram)| histogram.filled());
    let (low, high) = filled.fold((u64::MAX, 1), |(low, high), (from, to, _)| (low.min(from), high.max(to)));
    if low == u64::MAX {
        return (3, 6);
    }
    let low = low.max(100).ilog10();
    (low, (high.ilog10() + 1).max(low + 1))
}

/// The x position on the logarithmic axis.
fn log_x(micros: u64, (low, high): (u32, u32)) -> f64 {
    // Unlike the platform's, this logarithm is the same everywhere.
    let along = (libm::log10(micros.max(1) as f64) - f64::from(low)) / f64::from(high - low);
    LEFT + along.clamp(0.0, 1.0) * (PLOT - LEFT)
}

pub(super) fn latency(trace: &Trace) -> Html {
    let latency = &trace.latency;
    let all = [
        ("documents", &latency.documents),
        ("decisions", &latency.decisions),
        ("votes", &latency.votes),
        ("beacons", &latency.beacons),
        ("by sync", &latency.synced),
    ];
    let shown: Vec<(&str, &Histogram)> = all.into_iter().filter(|(_, h)| h.total() > 0).collect();
    if shown.is_empty() {
        return html! { p.empty { "No fact travelled from one machine to another." } };
    }
    let decades = decades(&shown);
    let bottom = f64::from(TOP) + f64::from(ROW) * shown.len() as f64;
    let mut canvas = Canvas::default();
    for (x, text) in COLUMNS {
        canvas.text_at((x, 14.0), "unit end", text);
    }
    for decade in decades.0..=decades.1 {
        let micros = 10_u64.pow(decade);
        let x = log_x(micros, decades);
        let text = match micros {
            0..1_000 => format!("{micros} µs"),
            1_000..1_000_000 => format!("{} ms", micros / 1_000),
            _ => format!("{} s", micros / 1_000_000),
        };
        canvas.line("grid", (x, TOP.into()), (x, bottom));
        canvas.text_at((x, bottom + 16.0), "tick middle", &text);
    }

    canvas.down(TOP);
    for (text, histogram) in shown {
        draw_histogram(&mut canvas, text, histogram, decades);
        canvas.down(ROW);
    }
    html! {
        svg viewBox={ "0 0 " (WIDTH) " " (bottom + FOOT) } role="img" aria-label="How long facts took to arrive" { (canvas) }
    }
}

fn draw_histogram(canvas: &mut Canvas, text: &str, histogram: &Histogram, decades: (u32, u32)) {
    canvas.text_at((LEFT - 8.0, BASE - 4.0), "lane end", text);
    canvas.line("base", (LEFT, BASE), (PLOT, BASE));
    let most = histogram.filled().map(|(.., count)| count).max().unwrap_or(1);
    for (from, to, count) in histogram.filled() {
        let height = (BAR_MAX * ratio(count, most)).max(1.0);
        let x = log_x(from, decades);
        let width = (log_x(to, decades) - x - 1.0).max(1.0);
        canvas.rectangle("hist", Bounds { x, top: BASE - height, width, height }, "");
    }

    let half = histogram.quantile_micros(500);
    let most_of = histogram.quantile_micros(990);
    for (micros, class) in [(half, "p50"), (most_of, "p99")] {
        let x = log_x(micros, decades);
        canvas.line(class, (x, 4.0), (x, BASE + 3.0));
    }
    let figures = [
        formatting::micros(half),
        formatting::micros(most_of),
        formatting::micros(histogram.longest_micros()),
        count(histogram.total()),
    ];
    for ((x, _), figure) in COLUMNS.into_iter().zip(figures) {
        canvas.text_at((x, BASE - 4.0), "figure end", &figure);
    }
}

/// The table of bytes by kind.
pub(super) fn traffic(trace: &Trace) -> Html {
    let traffic = &trace.traffic;
    let mut rows: Vec<(&str, &str, u64, u64)> = FrameKind::ALL
        .into_iter()
        .map(|kind| {
            let amount = traffic.frames[kind as usize];
            let class = if kind.is_gossip() { "gossip" } else { "sync" };
            (kind.label(), class, amount.count, amount.bytes)
        })
        .chain([
            (
                "release, from its publisher",
                "payload",
                traffic.from_publisher.count,
                traffic.from_publisher.bytes,
            ),
            ("release, from other machines", "payload", traffic.from_peers.count, traffic.from_peers.bytes),
        ])
        .filter(|(_, _, count, _)| *count > 0)
        .collect();
    if rows.is_empty() {
        return html! { p.empty { "Nothing was sent." } };
    }
    rows.sort_by_key(|(text, _, _, bytes)| (std::cmp::Reverse(*bytes), *text));
    let total: u64 = rows.iter().map(|row| row.3).sum();
    let most = rows.iter().map(|row| row.3).max().unwrap_or(1).max(1);
    let nodes = u64::from(trace.nodes.max(1));
    html! {
        table.bytes {
            thead {
                tr {
                    @for name in ["what", "sent", "bytes", "per machine", "share"] { th scope="col" { (name) } }
                    th.wide aria-hidden="true" {}
                }
            }
            tbody {
                @for (text, class, number, amount) in rows {
                    tr {
                        th scope="row" { (text) }
                        td { (count(number)) }
                        td { (bytes(amount)) }
                        td { (bytes(amount / nodes)) }
                        td { (format!("{:.1} %", 100.0 * ratio(amount, total))) }
                        td.wide {
                            svg viewBox="0 0 1000 10" preserveAspectRatio="none" aria-hidden="true" {
                                rect.stack.(class) width=((1_000.0 * ratio(amount, most)).round().max(2.0)) height="10" {}
                            }
                        }
                    }
                }
            }
            tfoot {
                tr { th scope="row" { "all" } td {} td { (bytes(total)) } td { (bytes(total / nodes)) } td {} td.wide {} }
            }
        }
    }
}
