//! Draws the reference and container statistics, one line per kind.

use groundswell_chart::canvas::{Bounds, Canvas};
use groundswell_chart::ratio;
use groundswell_delta::inspect::Inspection;
use groundswell_units::formatting::{bytes, count};

use super::{MARGIN, WIDTH, percent};

const LINE_HEIGHT: u32 = 22;
const BAR_WIDTH: f64 = 280.0;
const BAR_X: u32 = MARGIN + 220;
const BAR_HEIGHT: f64 = 10.0;

pub(super) fn draw(canvas: &mut Canvas, inspection: &Inspection) {
    if !inspection.references.is_empty() {
        references(canvas, inspection);
    }
    if !inspection.containers.is_empty() {
        containers(canvas, inspection);
    }
    canvas.down(44);
    let memory = format!("applying it needs {} of memory", bytes(inspection.apply_memory_bytes));
    canvas.text(MARGIN, "faint", &format!("format {}; {memory}", inspection.format));
}

fn references(canvas: &mut Canvas, inspection: &Inspection) {
    canvas.section(
        "References",
        "fields that hold an address: correct predictions cost nothing, wrong ones are corrected",
    );
    for group in &inspection.references {
        let total = group.predicted.saturating_add(group.wrong);
        canvas.down(LINE_HEIGHT);
        canvas.text(MARGIN, "", &group.kind);
        let bar = Bounds { x: f64::from(BAR_X), top: -BAR_HEIGHT, width: BAR_WIDTH, height: BAR_HEIGHT };
        canvas.rectangle("corrected", bar, "");
        canvas.rectangle("predicted", Bounds { width: BAR_WIDTH * ratio(group.predicted, total), ..bar }, "");
        let figures =
            format!("{} of {total} predicted ({})", group.predicted, percent(group.predicted, total));
        canvas.text_end(WIDTH - MARGIN, "faint", &figures);
    }
}

fn containers(canvas: &mut Canvas, inspection: &Inspection) {
    canvas.section("Opened containers", "decompressed for comparison, and recompressed to the same bytes");
    for group in &inspection.containers {
        canvas.down(LINE_HEIGHT);
        canvas.text(MARGIN, "", &group.kind);
        canvas.text(BAR_X, "faint", &format!("{}, {}", count(group.count, "time"), bytes(group.bytes)));
    }
}
