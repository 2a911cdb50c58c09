//! Draws the sizes of a delta's streams as a stacked bar with a legend.

use groundswell_chart::canvas::{Bounds, Canvas};
use groundswell_chart::ratio;
use groundswell_delta::inspect::Inspection;
use groundswell_units::formatting::{bytes, count};

use super::style::{STREAM_COLOURS, stream_class};
use super::{INNER, MARGIN, WIDTH, percent};

const BAR_HEIGHT: f64 = 34.0;
const LINE_HEIGHT: u32 = 21;
/// Horizontal positions of the legend's columns.
const NAME: u32 = MARGIN + 20;
const METHOD: u32 = MARGIN + 260;
const RAW_END: u32 = MARGIN + 560;
const PACKED_END: u32 = MARGIN + 720;

/// A line of the legend.
struct LegendRow {
    name: String,
    method: String,
    raw_bytes: Option<u64>,
    packed_bytes: u64,
}

pub(super) fn draw(canvas: &mut Canvas, inspection: &Inspection) {
    let windows = count(inspection.windows.len() as u64, "window");
    let regions = count(inspection.windows.iter().map(|window| window.regions).sum::<u64>(), "region");
    canvas.section(
        "Where the bytes of the delta go",
        &format!("{} in {windows} and {regions}, by stream", bytes(inspection.delta_bytes)),
    );
    let rows = legend_rows(inspection);
    draw_bar(canvas, inspection, &rows);
    canvas.down(60);
    draw_legend(canvas, inspection, &rows);
}

fn draw_bar(canvas: &mut Canvas, inspection: &Inspection, rows: &[LegendRow]) {
    let mut x = f64::from(MARGIN);
    let track = Bounds { x, top: 0.0, width: f64::from(INNER), height: BAR_HEIGHT };
    canvas.rectangle("track", track, "");
    for (number, row) in rows.iter().enumerate() {
        let width = track.width * ratio(row.packed_bytes, inspection.delta_bytes);
        let title = format!(
            "{}: {}, {} of the delta",
            row.name,
            bytes(row.packed_bytes),
            percent(row.packed_bytes, inspection.delta_bytes)
        );
        // A thin gap separates neighbours without relying on colour.
        let bounds = Bounds { x, width: (width - 1.0).max(width / 2.0), ..track };
        canvas.rectangle(&stream_class(number), bounds, &title);
        x += width;
    }
}

fn draw_legend(canvas: &mut Canvas, inspection: &Inspection, rows: &[LegendRow]) {
    canvas.text(NAME, "faint", "stream");
    canvas.text(METHOD, "faint", "compression");
    canvas.text_end(RAW_END, "faint", "raw");
    canvas.text_end(PACKED_END, "faint", "in the delta");
    canvas.text_end(WIDTH - MARGIN, "faint", "share");
    for (number, row) in rows.iter().enumerate() {
        canvas.down(LINE_HEIGHT);
        canvas.swatch(MARGIN, &stream_class(number));
        canvas.text(NAME, "", &row.name);
        canvas.text(METHOD, "faint", &row.method);
        if let Some(raw) = row.raw_bytes {
            canvas.text_end(RAW_END, "faint", &bytes(raw));
        }
        canvas.text_end(PACKED_END, "", &bytes(row.packed_bytes));
        canvas.text_end(WIDTH - MARGIN, "", &percent(row.packed_bytes, inspection.delta_bytes));
    }
}

/// Non-empty streams, largest first. The smallest are merged when the colours run out.
fn legend_rows(inspection: &Inspection) -> Vec<LegendRow> {
    let streams = inspection.streams.iter().filter(|stream| stream.packed_bytes > 0);
    let mut rows: Vec<LegendRow> = streams
        .map(|stream| LegendRow {
            name: stream.name.clone(),
            method: stream.method.clone(),
            raw_bytes: Some(stream.raw_bytes),
            packed_bytes: stream.packed_bytes,
        })
        .collect();
    rows.push(LegendRow {
        name: "header and tables".to_owned(),
        method: String::new(),
        raw_bytes: None,
        packed_bytes: inspection.framing_bytes,
    });
    rows.sort_by_key(|row| std::cmp::Reverse(row.packed_bytes));
    if rows.len() > STREAM_COLOURS {
        let rest = rows.split_off(STREAM_COLOURS - 1);
        rows.push(LegendRow {
            name: format!("{} smaller streams", rest.len()),
            method: String::new(),
            raw_bytes: Some(rest.iter().filter_map(|row| row.raw_bytes).sum()),
            packed_bytes: rest.iter().map(|row| row.packed_bytes).sum(),
        });
    }
    rows
}
