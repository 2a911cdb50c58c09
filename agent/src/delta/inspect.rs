//! `swell delta inspect`: describes a delta's contents as text, JSON or SVG.

use std::fmt::Write as _;
use std::io::Write as _;
use std::path::PathBuf;

use clap::Args;
use groundswell_delta::inspect::{Inspection, Origin, Subject};
use groundswell_release::problem::Problem;
use groundswell_terminal::failure::CliError;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::formatting::{bytes, count};
use serde::Serialize;
use serde_json::{Value, json};

use super::picture::{self, percent};
use crate::delta::engine;
use groundswell_cli::new_file::NewFile;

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

pub(super) fn run(args: &InspectArgs, screen: Screen) -> Result<CommandOutput, CliError> {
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
    let _ = write!(text, "\n{}", table(screen, ["STREAM", "COMPRESSION", "RAW", "BYTES", "SHARE"], &rows));

    if let Some(map) = &inspection.map {
        // The map counts containers decompressed, so the total may exceed the new file's size.
        let all = Origin::ALL.map(|origin| map.of(origin)).iter().sum();
        let row = |label: &str, amount| [label.to_owned(), bytes(amount), percent(amount, all)];
        let mut rows: Vec<[String; 3]> =
            Origin::ALL.map(|origin| row(picture::label_of(origin), map.of(origin))).into();
        rows.push(row("in opened containers", map.opened()));
        rows.retain(|[_, amount, _]| *amount != bytes(0));
        let _ = write!(text, "\n{}", table(screen, ["THE NEW FILE IS", "BYTES", "SHARE"], &rows));
    }
    if !inspection.references.is_empty() {
        let rows: Vec<_> = inspection
            .references
            .iter()
            .map(|each| {
                let total = each.predicted.saturating_add(each.wrong);
                let right = percent(each.predicted, total);
                [each.kind.clone(), each.predicted.to_string(), each.wrong.to_string(), right]
            })
            .collect();
        let _ = write!(text, "\n{}", table(screen, ["REFERENCES", "PREDICTED", "WRONG", "RIGHT"], &rows));
    }
    if !inspection.containers.is_empty() {
        let rows: Vec<_> = inspection
            .containers
            .iter()
            .map(|each| [each.kind.clone(), each.count.to_string(), bytes(each.bytes)])
            .collect();
        let _ = write!(text, "\n{}", table(screen, ["CONTAINERS", "OPENED", "HOLD"], &rows));
    }
    text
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
        let origins = |of: &dyn Fn(Origin) -> u64| -> Value {
            let figures = Origin::ALL.map(|origin| (picture::class_of(origin).to_owned(), of(origin).into()));
            Value::Object(figures.into_iter().collect())
        };
        let with_opened = |mut value: Value, opened: u64| {
            value["opened"] = opened.into();
            value
        };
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
            streams: inspection
                .streams
                .iter()
                .map(|it| {
                    json!({
                        "name": it.name,
                        "method": it.method,
                        "raw_bytes": it.raw_bytes,
                        "packed_bytes": it.packed_bytes,
                    })
                })
                .collect(),
            windows: inspection
                .windows
                .iter()
                .map(|it| {
                    json!({
                        "new_bytes": it.new_bytes,
                        "packed_bytes": it.packed_bytes,
                        "regions": it.regions,
                    })
                })
                .collect(),
            map: inspection.map.as_ref().map(|map| {
                let parts = map.parts().iter();
                let parts: Vec<_> =
                    parts.map(|part| with_opened(origins(&|origin| part.of(origin)), part.opened)).collect();
                json!({ "total": with_opened(origins(&|origin| map.of(origin)), map.opened()), "parts": parts })
            }),
            references: inspection
                .references
                .iter()
                .map(|it| json!({ "kind": it.kind, "predicted": it.predicted, "wrong": it.wrong }))
                .collect(),
            containers: inspection
                .containers
                .iter()
                .map(|it| json!({ "kind": it.kind, "count": it.count, "bytes": it.bytes }))
                .collect(),
        }
    }
}
