//! `swell component diff`: what changed between two versions on this machine.

use std::fmt::Write;

use clap::Args;
use groundswell_api::diff::{Change, Diff, DiffRequest, Omitted, Side, VersionDiff};
use groundswell_operations::context::Context;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_terminal::progress::spinner;
use groundswell_terminal::screen::{CommandOutput, Screen, table};
use groundswell_units::formatting::{bytes, literal};

/// Compares two versions on this machine: files, sizes, modes and lines
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell component diff web 1.4.0 1.5.0
  swell component diff web 1.4.0 3f2a91 --stat     # by digest; files only
  swell component diff web 1.4.0 1.5.0 etc/web.conf")]
pub struct DiffArgs {
    /// The component
    #[arg(value_parser = ComponentName::new)]
    component: ComponentName,
    /// The old version: its name, or at least four digits of its tree's digest
    from: String,
    /// The new version
    to: String,
    /// Only this file or directory
    path: Option<String>,
    /// Only list the changed files, without their diffs
    #[arg(long)]
    stat: bool,
}

pub(crate) fn run(args: DiffArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let DiffArgs { component, from, to, path, stat } = args;
    let request = DiffRequest { from, to, path: path.unwrap_or_default(), stat };
    let _spinner = spinner("comparing", screen);
    let answer = context.machine_daemon()?.request(async |client| client.diff(&component, &request).await)?;
    Ok(CommandOutput::new(render(&answer, screen), &answer))
}

fn render(comparison: &VersionDiff, screen: Screen) -> String {
    let VersionDiff { from, to, diff } = comparison;
    let Diff { added, removed, changed, unchanged, changes } = diff;
    let old = literal(&from.name());
    let new = literal(&to.name());
    let mut text = format!(
        "{old} ({}) -> {new} ({}): {added} added, {removed} removed, {changed} changed, {unchanged} unchanged\n",
        bytes(from.bytes),
        bytes(to.bytes)
    );

    if !changes.is_empty() {
        let rows: Vec<_> = changes.iter().map(row).collect();
        let _ = write!(text, "\n{}", table(screen, ["CHANGE", "PATH", "BEFORE", "AFTER", "NOTE"], &rows));
    }
    let more = (added + removed + changed).saturating_sub(changes.len());
    if more > 0 {
        let _ = writeln!(text, "and {more} more: name a directory to see them");
    }

    for change in changes {
        let Some(lines) = &change.lines else { continue };
        let path = literal(&change.path);
        let _ = writeln!(text, "\n{}", screen.strong(&format!("--- {old}/{path}\n+++ {new}/{path}")));
        text.extend(lines.lines().map(|line| coloured(literal(line), screen) + "\n"));
    }
    text
}

fn coloured(line: String, screen: Screen) -> String {
    match line.chars().next() {
        Some('+') => screen.good(&line),
        Some('-') => screen.bad(&line),
        Some('@') => screen.faint(&line),
        _ => line,
    }
}

fn row(change: &Change) -> [String; 5] {
    let kind = match (&change.old, &change.new) {
        (None, _) => "added",
        (_, None) => "removed",
        _ => "changed",
    };
    let old = describe_side(change.old.as_ref());
    let new = describe_side(change.new.as_ref());
    let note = change.omitted.map_or("", |why| match why {
        Omitted::Binary => "binary",
        Omitted::Private => "private, so not shown",
        Omitted::TooLarge => "too large for lines",
        Omitted::Altered => "altered on this disk since its release",
        Omitted::SameText => "only line endings or encoding",
        Omitted::Limit => "name this path to see its lines",
    });
    [kind.to_owned(), literal(&change.path), old, new, note.to_owned()]
}

fn describe_side(side: Option<&Side>) -> String {
    match side {
        None => "-".to_owned(),
        Some(Side::File { bytes: size, mode }) => format!("{mode:o} {}", bytes(*size)),
        Some(Side::Folder { mode }) => format!("{mode:o} directory"),
        Some(Side::Link { target }) => format!("link to {}", literal(target)),
    }
}
