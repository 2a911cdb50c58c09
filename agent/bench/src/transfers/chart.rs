//! Charts download progress over time: one curve per receiver, one panel per contender.

use std::time::Duration;

use groundswell_chart::axis::{Steps, TimeAxis, ValueAxis};
use groundswell_chart::canvas::Canvas;
use groundswell_chart::path::{Path, Point};
use groundswell_chart::picture::{MARGIN, WIDTH};

use super::{BenchRun, ContenderResult};

const LEFT: f64 = MARGIN as f64 + 40.0;
const RIGHT: f64 = (WIDTH - MARGIN) as f64;
const TOP: f64 = 14.0;
const BOTTOM: f64 = 164.0;
const PANEL_HEIGHT: u32 = 184;

const STYLE: &str = ".bound{stroke:#c33;stroke-dasharray:5 4}.curve{stroke:#27c;opacity:.7}\
                     @media (prefers-color-scheme: dark){.curve{stroke:#6af}}";

/// Draws each contender's median run, with cases stacked vertically.
pub(crate) fn draw(results: &[ContenderResult]) -> String {
    let drawn: Vec<(&ContenderResult, &BenchRun)> =
        results.iter().filter_map(|measured| Some((measured, median_run(&measured.runs)?))).collect();
    let mut canvas = Canvas::default();
    for (measured, run) in &drawn {
        // The panels of one case share their time axis.
        let same_case = drawn.iter().filter(|(other, _)| other.case == measured.case);
        let span = same_case.map(|(_, run)| run.seconds).fold(0.1, f64::max) * 1.02;
        let time = TimeAxis { from_ms: 0, to_ms: milliseconds(span), left: LEFT, right: RIGHT };
        canvas.down(40);
        draw_panel(&mut canvas, measured, run, &time);
        canvas.down(PANEL_HEIGHT);
    }
    canvas.into_picture("How the blob fills each node", STYLE)
}

fn median_run(runs: &[BenchRun]) -> Option<&BenchRun> {
    let mut sorted: Vec<&BenchRun> = runs.iter().collect();
    sorted.sort_by(|left, right| left.seconds.total_cmp(&right.seconds));
    sorted.get(sorted.len() / 2).copied()
}

fn milliseconds(seconds: f64) -> u64 {
    Duration::from_secs_f64(seconds).as_millis().try_into().unwrap_or(u64::MAX)
}

fn draw_panel(canvas: &mut Canvas, measured: &ContenderResult, run: &BenchRun, time: &TimeAxis) {
    canvas.text(MARGIN, "section", &format!("{} · {}", measured.contender.name(), measured.case));
    let ratio = measured.bound_seconds.map(|bound| format!(", {:.2} of the bound", run.seconds / bound));
    let result = format!("last node after {:.2} s{}", run.seconds, ratio.unwrap_or_default());
    canvas.text_end(WIDTH - MARGIN, "faint", &result);

    let permille = ValueAxis::around([1_000], Steps::Decimal, TOP, BOTTOM);
    permille.draw(canvas, LEFT, RIGHT, |mark: u64| format!("{} %", mark / 10));
    time.draw(canvas, TOP, BOTTOM);
    if let Some(bound_ms) = measured.bound_seconds.map(milliseconds)
        && bound_ms <= time.to_ms
    {
        let x = time.x(bound_ms);
        canvas.group("", "the bound", |canvas| canvas.line("bound", (x, TOP), (x, BOTTOM)));
    }

    let place =
        |seconds, held: u64| (time.x(milliseconds(seconds)), permille.y(held * 1_000 / measured.bytes));
    for receiver in 0..measured.case.receivers {
        // A curve ends at the moment at which its receiver had the whole blob.
        let end = run.node_seconds.get(receiver).copied();
        let samples = run.samples.iter().take_while(|sample| end.is_none_or(|end| sample.seconds < end));
        let mut points: Vec<Point> =
            samples.map(|sample| place(sample.seconds, sample.held[receiver])).collect();
        points.extend(end.map(|end| place(end, measured.bytes)));
        let curve = Path::through(points.into_iter().map(Some));
        canvas.group("", &format!("node {}", receiver + 1), |canvas| canvas.path("curve", &curve));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::transfers::Contender;
    use crate::transfers::runner::ProgressSample;

    #[test]
    fn chart_has_one_curve_per_receiver() {
        let run = BenchRun {
            seconds: 2.0,
            node_seconds: vec![1.5, 2.0],
            publisher_payload_bytes: None,
            publisher_wire_bytes: 0,
            duplicate_bytes: None,
            cpu_seconds: 0.0,
            dropped_packets: 0,
            machine_busy: None,
            samples: [(0.5, vec![10, 20]), (1.7, vec![100, 90])]
                .into_iter()
                .map(|(seconds, held)| ProgressSample { seconds, held, sent: vec![0; 3] })
                .collect(),
        };
        let case = "2x100B".parse().unwrap();
        let measured = ContenderResult {
            case,
            contender: Contender::Swell,
            bound_seconds: Some(1.0),
            bytes: 100,
            runs: vec![run],
            failures: Vec::new(),
        };
        let svg = draw(&[measured]);
        assert_eq!(svg.matches("class=\"curve\"").count(), 2);
        assert!(svg.contains("2.00 of the bound"), "{svg}");
    }
}
