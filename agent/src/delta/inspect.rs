//! `swell delta inspect`: describes a delta's contents as text, JSON or SVG.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::PathBuf;

use clap::Args;
use groundswell_delta::inspect::{Inspection, Map, Origin, Subject};
use groundswell_release::problem::Problem;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::formatting::{bytes, count};
use serde::Serialize;
use serde_json::{Value, json};

use super::picture::{self, percent};
use crate::delta::engine;
use groundswell_operations::new_file::NewFile;

const MODE: u32 = 0o644;

/// Shows what is in a delta: where its bytes go, and what the new file is made of
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell delta inspect app.delta
  swell delta inspect app.delta --old app-1.0 --svg app.svg
  swell delta inspect app.delta --json
  swell delta inspect release.delta --old release-1.0")]
pub(crate) struct InspectArgs {
    /// The delta
    delta: PathBuf,
    /// The old file or directory. Some figures need it, and a delta between directories requires it
    #[arg(long, value_name = "OLD")]
    old: Option<PathBuf>,
    /// Write an SVG picture to this file
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    /// Replace an existing picture
    #[arg(long)]
    force: bool,
}

pub(super) fn run(args: &InspectArgs, screen: Screen) -> Result<CommandOutput, Problem> {
    let inspection = engine::inspect(&args.delta, args.old.as_deref())?;
    let mut text = render(&inspection, screen);
    if let Some(path) = &args.svg {
        let name =
            args.delta.file_name().map_or_else(String::new, |name| name.to_string_lossy().into_owned());
        let mut file = NewFile::begin(path, args.force, MODE)?;
        file.write_all(picture::draw(&name, &inspection).as_bytes())
            .map_err(|error| Problem::writing(path, &error))?;
        file.finish()?;
        let _ = writeln!(text, "{}", screen.faint(&format!("drawn in {}", path.display())));
    }
    Ok(CommandOutput::new(text, &InspectionJson::of(&inspection)))
}

fn render(inspection: &Inspection, screen: Screen) -> String {
    let mut sections = vec![summary(inspection), streams_table(inspection, screen)];
    if let Some(map) = &inspection.map {
        sections.push(origins_table(map, screen));
    }
    if !inspection.references.is_empty() {
        sections.push(references_table(inspection, screen));
    }
    if !inspection.containers.is_empty() {
        sections.push(containers_table(inspection, screen));
    }
    sections.join("\n")
}

fn summary(inspection: &Inspection) -> String {
    let mut text = String::new();
    let new_size = percent(inspection.delta_bytes, inspection.new_bytes);
    let _ = writeln!(text, "delta       {}, {new_size} of the new size", bytes(inspection.delta_bytes));
    let _ = writeln!(text, "engine      {}, format {}", inspection.engine, inspection.format);
    let old = inspection.old_bytes.map_or_else(|| "unknown".to_owned(), bytes);
    let _ = writeln!(
        text,
        "size        from {old} to {}{}",
        bytes(inspection.new_bytes),
        subject(inspection.subject)
    );
    let regions = inspection.windows.iter().map(|window| window.regions).sum::<u64>();
    let windows = count(inspection.windows.len() as u64, "window");
    let _ = writeln!(text, "made of     {windows}, {}", count(regions, "region"));
    let _ = writeln!(text, "memory      {} to apply it", bytes(inspection.apply_memory_bytes));

    text
}

/// Shows where the delta's bytes go.
fn streams_table(inspection: &Inspection, screen: Screen) -> String {
    let mut rows: Vec<[String; 5]> = inspection
        .streams
        .iter()
        .map(|stream| {
            [
                stream.name.clone(),
                stream.method.clone(),
                bytes(stream.raw_bytes),
                bytes(stream.packed_bytes),
                percent(stream.packed_bytes, inspection.delta_bytes),
            ]
        })
        .collect();
    rows.push([
        "header and tables".to_owned(),
        String::new(),
        String::new(),
        bytes(inspection.framing_bytes),
        percent(inspection.framing_bytes, inspection.delta_bytes),
    ]);
    table(screen, ["STREAM", "COMPRESSION", "RAW", "BYTES", "SHARE"], &rows)
}

/// Shows where the new file's bytes come from.
fn origins_table(map: &Map, screen: Screen) -> String {
    // The map counts containers decompressed, so the total may exceed the new file's size.
    let total = Origin::ALL.map(|origin| map.of(origin)).iter().sum();
    let mut amounts = Origin::ALL.map(|origin| (picture::label_of(origin), map.of(origin))).to_vec();
    amounts.push(("in opened containers", map.opened()));

    let mut rows = Vec::new();
    for (label, amount) in amounts {
        if amount > 0 {
            rows.push([label.to_owned(), bytes(amount), percent(amount, total)]);
        }
    }
    table(screen, ["THE NEW FILE IS", "BYTES", "SHARE"], &rows)
}

/// Shows how well the fields that hold addresses were predicted.
fn references_table(inspection: &Inspection, screen: Screen) -> String {
    let mut rows = Vec::new();
    for group in &inspection.references {
        let right = percent(group.predicted, group.predicted.saturating_add(group.wrong));
        rows.push([group.kind.clone(), group.predicted.to_string(), group.wrong.to_string(), right]);
    }
    table(screen, ["REFERENCES", "PREDICTED", "WRONG", "RIGHT"], &rows)
}

/// Shows the compressed files that were opened for comparison.
fn containers_table(inspection: &Inspection, screen: Screen) -> String {
    let mut rows = Vec::new();
    for group in &inspection.containers {
        rows.push([group.kind.clone(), group.count.to_string(), bytes(group.bytes)]);
    }
    table(screen, ["CONTAINERS", "OPENED", "HOLD"], &rows)
}

fn subject(subject: Subject) -> String {
    match subject {
        Subject::File => String::new(),
        Subject::Tree { same, patched, whole } => {
            format!(", in files: {same} the same, {patched} patched, {whole} whole")
        }
    }
}

#[derive(Serialize)]
struct InspectionJson {
    engine: String,
    format: u16,
    subject: Value,
    delta_bytes: u64,
    old_bytes: Option<u64>,
    new_bytes: u64,
    framing_bytes: u64,
    apply_memory_bytes: u64,
    streams: Vec<Value>,
    windows: Vec<Value>,
    map: Option<Value>,
    references: Vec<Value>,
    containers: Vec<Value>,
}

impl InspectionJson {
    fn of(inspection: &Inspection) -> Self {
        let streams = inspection.streams.iter().map(|stream| {
            json!({
                "name": stream.name,
                "method": stream.method,
                "raw_bytes": stream.raw_bytes,
                "packed_bytes": stream.packed_bytes,
            })
        });
        let windows = inspection.windows.iter().map(|window| {
            json!({
                "new_bytes": window.new_bytes,
                "packed_bytes": window.packed_bytes,
                "regions": window.regions,
            })
        });
        let references = inspection
            .references
            .iter()
            .map(|group| json!({ "kind": group.kind, "predicted": group.predicted, "wrong": group.wrong }));
        let containers = inspection
            .containers
            .iter()
            .map(|group| json!({ "kind": group.kind, "count": group.count, "bytes": group.bytes }));

        Self {
            engine: inspection.engine.clone(),
            format: inspection.format,
            subject: match inspection.subject {
                Subject::File => json!("file"),
                Subject::Tree { same, patched, whole } => {
                    json!({ "tree": { "same": same, "patched": patched, "whole": whole } })
                }
            },
            delta_bytes: inspection.delta_bytes,
            old_bytes: inspection.old_bytes,
            new_bytes: inspection.new_bytes,
            framing_bytes: inspection.framing_bytes,
            apply_memory_bytes: inspection.apply_memory_bytes,
            streams: streams.collect(),
            windows: windows.collect(),
            map: inspection.map.as_ref().map(map_json),
            references: references.collect(),
            containers: containers.collect(),
        }
    }
}

fn map_json(map: &Map) -> Value {
    let total = origins_json(|origin| map.of(origin), map.opened());
    let parts: Vec<_> =
        map.parts().iter().map(|part| origins_json(|origin| part.of(origin), part.opened)).collect();
    json!({ "total": total, "parts": parts })
}

/// Returns an object with the bytes of each origin, and those in opened containers.
fn origins_json(bytes_of: impl Fn(Origin) -> u64, opened: u64) -> Value {
    let mut object = json!({});
    for origin in Origin::ALL {
        object[picture::class_of(origin)] = bytes_of(origin).into();
    }
    object["opened"] = opened.into();
    object
}
