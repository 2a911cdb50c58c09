//! Charts download progress over time: one curve per receiver, one panel per contender. The SVG is self-contained and
//! readable on light and dark backgrounds.

use std::fmt::Write;

use super::{BenchRun, ContenderResult};

const WIDTH: f64 = 960.0;
const LEFT_MARGIN: f64 = 56.0;
const RIGHT_MARGIN: f64 = 24.0;
const PANEL_HEIGHT: f64 = 220.0;
const PLOT_HEIGHT: f64 = 150.0;

/// The CSS classes are `t` for titles, `f` for faint text, `a` for axes, `b` for the lower bound and `c` for curves.
const STYLE: &str = "text{font:13px sans-serif;fill:#333}.t{font-weight:bold}.f{fill:#777}.a{stroke:#999;stroke-width:1}\
.b{stroke:#c33;stroke-dasharray:5 4}.c{fill:none;stroke:#27c;stroke-width:1;opacity:.7}\
@media(prefers-color-scheme:dark){text{fill:#ddd}.f{fill:#999}.c{stroke:#6af}}";

/// Draws each contender's median run, with cases stacked vertically.
#[must_use]
pub fn draw(results: &[ContenderResult]) -> String {
    let drawn: Vec<(&ContenderResult, &BenchRun)> =
        results.iter().filter_map(|measured| Some((measured, median_run(&measured.runs)?))).collect();
    let mut svg = String::new();
    let height = PANEL_HEIGHT * drawn.len() as f64 + 20.0;
    let _ = writeln!(
        svg,
        "<svg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 {WIDTH} {height}' role='img' \
         aria-label='How the blob fills each node'><style>{STYLE}</style>"
    );
    for (index, (measured, run)) in drawn.iter().enumerate() {
        // The panels of one case share their time axis.
        let same_case = drawn.iter().filter(|(other, _)| other.case == measured.case);
        let span = same_case.map(|(_, run)| run.seconds).fold(0.1, f64::max) * 1.02;
        let panel = Panel { top: index as f64 * PANEL_HEIGHT + 30.0, span, measured, run };
        panel.draw_title(&mut svg);
        panel.draw_axes(&mut svg);
        panel.draw_bound(&mut svg);
        for receiver in 0..measured.case.receivers {
            panel.draw_curve(&mut svg, receiver);
        }
    }
    svg.push_str("</svg>\n");
    svg
}

fn median_run(runs: &[BenchRun]) -> Option<&BenchRun> {
    let mut sorted: Vec<&BenchRun> = runs.iter().collect();
    sorted.sort_by(|left, right| left.seconds.total_cmp(&right.seconds));
    sorted.get(sorted.len() / 2).copied()
}

/// The chart of one run.
struct Panel<'a> {
    /// The baseline of the title.
    top: f64,
    /// The seconds that the time axis covers.
    span: f64,
    measured: &'a ContenderResult,
    run: &'a BenchRun,
}

impl Panel<'_> {
    fn plot_top(&self) -> f64 {
        self.top + 12.0
    }

    fn x(&self, seconds: f64) -> f64 {
        LEFT_MARGIN + seconds / self.span * (WIDTH - LEFT_MARGIN - RIGHT_MARGIN)
    }

    /// Returns the vertical position of a share of the blob, from 0 to 1.
    fn y(&self, share: f64) -> f64 {
        self.plot_top() + PLOT_HEIGHT - share * PLOT_HEIGHT
    }

    fn draw_title(&self, svg: &mut String) {
        let Self { top, measured, run, .. } = self;
        let title = format!("{} · {}", measured.contender.name(), measured.case);
        let _ = writeln!(svg, "<text class='t' x='{LEFT_MARGIN}' y='{top}'>{title}</text>");

        let ratio = measured
            .bound_seconds
            .map_or_else(String::new, |bound| format!(", {:.2} of the bound", run.seconds / bound));
        let _ = writeln!(
            svg,
            "<text class='f' x='{}' y='{top}' text-anchor='end'>last node after {:.2} s{ratio}</text>",
            WIDTH - RIGHT_MARGIN,
            run.seconds
        );
    }

    fn draw_axes(&self, svg: &mut String) {
        const TICKS_MAX: f64 = 12.0;

        let top = self.plot_top();
        let bottom = self.y(0.0);
        let right = WIDTH - RIGHT_MARGIN;
        let _ = writeln!(svg, "<path class='a' fill='none' d='M{LEFT_MARGIN} {top}V{bottom}H{right}'/>");

        for (share, label) in [(0.0, "0 %"), (0.5, "50 %"), (1.0, "100 %")] {
            let x = LEFT_MARGIN - 6.0;
            let y = self.y(share) + 4.0;
            let _ = writeln!(svg, "<text class='f' x='{x}' y='{y:.0}' text-anchor='end'>{label}</text>");
        }

        let steps = [0.1, 0.5, 1.0, 5.0, 10.0, 60.0];
        let step = steps.into_iter().find(|step| self.span / step <= TICKS_MAX).unwrap_or(600.0);
        let mut tick = step;
        while tick <= self.span {
            let x = self.x(tick);
            let y = bottom + 18.0;
            let _ =
                writeln!(svg, "<text class='f' x='{x:.1}' y='{y}' text-anchor='middle'>{tick:.1} s</text>");
            tick += step;
        }
    }

    /// Marks the time that no swarm can beat.
    fn draw_bound(&self, svg: &mut String) {
        if let Some(bound) = self.measured.bound_seconds
            && bound <= self.span
        {
            let _ = writeln!(
                svg,
                "<path class='b' d='M{:.1} {}V{}'><title>the bound</title></path>",
                self.x(bound),
                self.plot_top(),
                self.y(0.0)
            );
        }
    }

    /// Draws one receiver's progress, up to the moment at which it had the whole blob.
    fn draw_curve(&self, svg: &mut String, receiver: usize) {
        let point = |seconds, share| format!("{:.1},{:.1}", self.x(seconds), self.y(share));
        let finished_at = self.run.node_seconds.get(receiver).copied();

        let mut points = Vec::new();
        for sample in &self.run.samples {
            if finished_at.is_some_and(|end| sample.seconds >= end) {
                break;
            }
            points.push(point(sample.seconds, sample.held[receiver] as f64 / self.measured.bytes as f64));
        }
        if let Some(end) = finished_at {
            points.push(point(end, 1.0));
        }
        let _ = writeln!(
            svg,
            "<polyline class='c' points='{}'><title>node {}</title></polyline>",
            points.join(" "),
            receiver + 1
        );
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::bench::{Contender, ProgressSample};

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
        assert_eq!(svg.matches("<polyline").count(), 2);
        assert!(svg.contains("2.00 of the bound"), "{svg}");
    }
}
