//! A component's figures over time: a small chart for its row, and large ones with its releases marked.

use groundswell_api::reports::{Figures, Period};
use groundswell_chart::path::Path;
use groundswell_explain::health::components::{Figure, has_errors};
use groundswell_units::formatting::roughly;
use maud::{Html, html};

/// The width and height of a chart, before it is stretched to its place.
const SIZE: f64 = 1_000.0;
/// How many points a machine reports for a small chart. They are fewer if it has just begun.
const SMALL_POINTS: usize = 20;

/// A release, and how long ago it began.
pub(super) struct Mark {
    pub(super) label: String,
    pub(super) age_s: u64,
}

fn highest(points: &[Figures], figure: Figure) -> Option<i64> {
    points.iter().filter_map(|point| figure.of(point)).max()
}

/// Returns the path of a figure. It ends at the right edge, and has gaps where nothing was measured.
fn line(points: &[Figures], figure: Figure, places: usize) -> Path {
    let top = highest(points, figure).unwrap_or(0).max(1) as f64;
    let places = places.max(points.len()).max(2);
    Path::through((places - points.len()..).zip(points).map(|(place, point)| {
        let value = figure.of(point)?.max(0) as f64;
        Some((x_of(place, places), SIZE - SIZE * value / top))
    }))
}

fn x_of(place: usize, places: usize) -> f64 {
    SIZE * place as f64 / (places - 1) as f64
}

/// Returns a line of full height at each position.
fn vertical_lines(positions: impl Iterator<Item = f64>) -> Path {
    let mut path = Path::default();
    for x in positions {
        path.add_line((x, 0.0), (x, SIZE));
    }
    path
}

/// Draws the requests for a table's row, and marks the times with errors.
pub(super) fn small(points: &[Figures]) -> Html {
    let Some(top) = highest(points, Figure::Requests) else { return html! {} };
    let places = (SMALL_POINTS.saturating_sub(points.len())..).zip(points);
    let failing = places.filter(|(_, point)| has_errors(point)).map(|(place, _)| x_of(place, SMALL_POINTS));
    let failing = vertical_lines(failing);
    let label = format!(
        "Requests, up to {}{}",
        Figure::Requests.amount(top),
        if failing.is_empty() { "" } else { ", at times with errors" }
    );
    html! {
        svg.small viewBox={ "0 0 " (SIZE) " " (SIZE) } preserveAspectRatio="none" role="img" aria-label=(label) {
            @if !failing.is_empty() { path.errors d=(failing) {} }
            path.line.goal d=(line(points, Figure::Requests, SMALL_POINTS)) {}
        }
    }
}

/// Draws a chart for each figure that was measured.
pub(super) fn large(points: &[Figures], period: Period, marks: &[Mark]) -> Html {
    let titles = [
        (Figure::Requests, "Requests"),
        (Figure::Errors, "Errors"),
        (Figure::Latency, "Latency p95, slowest machine"),
        (Figure::Cpu, "CPU, busiest machine"),
        (Figure::Memory, "Memory, largest instance"),
    ];
    let charts: Vec<_> = titles
        .into_iter()
        .filter_map(|(figure, title)| Some((figure, title, highest(points, figure)?)))
        .collect();
    let x = |mark: &Mark| SIZE - SIZE * mark.age_s as f64 / period.seconds() as f64;
    let marked = vertical_lines(marks.iter().map(x));
    html! {
        @if charts.is_empty() { p.soft { "Nothing is measured of it." } }
        div.trends {
            @for (figure, title, top) in &charts {
                figure {
                    figcaption { (title) }
                    div.chart {
                        div.down aria-hidden="true" { span { (figure.amount(*top)) } span { "0" } }
                        svg.trend viewBox={ "0 0 " (SIZE) " " (SIZE) } preserveAspectRatio="none" role="img"
                            aria-label={ (title) ": at most " (figure.amount(*top)) } {
                            @if !marked.is_empty() { path.release d=(marked) {} }
                            path.line.(if *figure == Figure::Errors && *top > 0 { "wrong" } else { "goal" }) d=(line(points, *figure, 0)) {}
                        }
                        div.across aria-hidden="true" { span { (roughly(period.seconds())) " ago" } span { "now" } }
                    }
                }
            }
        }
        @if !charts.is_empty() && !marks.is_empty() {
            ul.legend { li { "Dashed lines are releases:" } @for mark in marks { li { (mark.label) } } }
        }
    }
}
