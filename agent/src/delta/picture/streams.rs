//! Draws the sizes of a delta's streams as a stacked bar with a legend.

use groundswell_cli::picture::canvas::{Bounds, Canvas, bar_width};
use groundswell_delta::inspect::Inspection;
use groundswell_units::formatting::{bytes, count};

use super::style::{STREAM_COLOURS, stream_class};
use super::{INNER, MARGIN, WIDTH, percent};

const BAR_HEIGHT: f64 = 34.0;
const LINE: u32 = 21;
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
    let shares = shares(inspection);
    let mut x = f64::from(MARGIN);
    let track = Bounds { x, top: 0.0, width: f64::from(INNER), height: BAR_HEIGHT };
    canvas.rectangle("track", track, "");
    for (number, each) in shares.iter().enumerate() {
        let width = bar_width(each.packed_bytes, inspection.delta_bytes);
        let title = format!(
            "{}: {}, {} of the delta",
            each.name,
            bytes(each.packed_bytes),
            percent(each.packed_bytes, inspection.delta_bytes)
        );
        // A thin gap separates neighbours without relying on colour.
        let bounds = Bounds { x, width: (width - 1.0).max(width / 2.0), ..track };
        canvas.rectangle(&stream_class(number), bounds, &title);
        x += width;
    }
    canvas.down(60);
    canvas.text(NAME, "faint", "stream");
    canvas.text(METHOD, "faint", "compression");
    canvas.text_end(RAW_END, "faint", "raw");
    canvas.text_end(PACKED_END, "faint", "in the delta");
    canvas.text_end(WIDTH - MARGIN, "faint", "share");
    for (number, each) in shares.iter().enumerate() {
        canvas.down(LINE);
        canvas.swatch(MARGIN, &stream_class(number));
        canvas.text(NAME, "", &each.name);
        canvas.text(METHOD, "faint", &each.method);
        if let Some(raw) = each.raw_bytes {
            canvas.text_end(RAW_END, "faint", &bytes(raw));
        }
        canvas.text_end(PACKED_END, "", &bytes(each.packed_bytes));
        canvas.text_end(WIDTH - MARGIN, "", &percent(each.packed_bytes, inspection.delta_bytes));
    }
}

/// Non-empty streams, largest first. The smallest are merged when the colours run out.
fn shares(inspection: &Inspection) -> Vec<LegendRow> {
    let streams = inspection.streams.iter().filter(|stream| stream.packed_bytes > 0);
    let mut shares: Vec<LegendRow> = streams
        .map(|stream| LegendRow {
            name: stream.name.clone(),
            method: stream.method.clone(),
            raw_bytes: Some(stream.raw_bytes),
            packed_bytes: stream.packed_bytes,
        })
        .collect();
    shares.push(LegendRow {
        name: "header and tables".to_owned(),
        method: String::new(),
        raw_bytes: None,
        packed_bytes: inspection.framing_bytes,
    });
    shares.sort_by_key(|share| std::cmp::Reverse(share.packed_bytes));
    if shares.len() > STREAM_COLOURS {
        let rest = shares.split_off(STREAM_COLOURS - 1);
        shares.push(LegendRow {
            name: format!("{} smaller streams", rest.len()),
            method: String::new(),
            raw_bytes: Some(rest.iter().filter_map(|share| share.raw_bytes).sum()),
            packed_bytes: rest.iter().map(|share| share.packed_bytes).sum(),
        });
    }
    shares
}
