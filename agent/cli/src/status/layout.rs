//! What all parts of `swell status` share: how long a list may be, how the rest is hinted at, and tables.

use groundswell_explain::environments;
use groundswell_protocol::node::Status;
use groundswell_terminal::screen::{Screen, table_of_slices};
use groundswell_units::formatting::literal;

/// How many members are shown without `--all`.
pub(super) const MEMBERS_SHOWN: usize = 32;
/// How many components, live rollouts and pins are shown without `--all`, each.
pub(super) const ITEMS_SHOWN: usize = 12;

/// Whether `--all` was given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Verbosity {
    Brief,
    All,
}

impl Verbosity {
    /// Returns how many entries to show of a list that has `brief_limit` without `--all`.
    pub(super) fn limit(self, brief_limit: usize) -> usize {
        match self {
            Self::Brief => brief_limit,
            Self::All => usize::MAX,
        }
    }
}

/// Splits a list into the entries that are shown and those that are hidden.
pub(super) fn split_shown<T>(list: &[T], most: usize) -> (&[T], &[T]) {
    list.split_at(list.len().min(most))
}

/// Returns a line that counts the `hidden` entries after `prefix`, or nothing if there are none.
pub(super) fn more_line<T>(prefix: &str, hidden: &[T], screen: Screen) -> String {
    if hidden.is_empty() {
        return String::new();
    }
    let hint = format!("and {} more: --all shows them", hidden.len());
    format!("{prefix}{}\n", screen.faint(&hint))
}

/// Puts a blank line before the text, unless it is empty.
pub(super) fn paragraph(text: &str) -> String {
    if text.is_empty() { String::new() } else { format!("\n{text}") }
}

/// The heading of the column that [`Table::hide_unnamed_environment`] removes.
pub(super) const ENVIRONMENT: &str = "ENVIRONMENT";

/// A table whose columns depend on the fleet.
pub(super) struct Table {
    /// The first has the headings.
    lines: Vec<Vec<String>>,
}

impl Table {
    pub(super) fn new(headings: impl IntoIterator<Item = impl Into<String>>) -> Self {
        Self { lines: vec![headings.into_iter().map(Into::into).collect()] }
    }

    pub(super) fn push(&mut self, cells: impl IntoIterator<Item = String>) {
        self.lines.push(cells.into_iter().map(|cell| literal(&cell)).collect());
    }

    pub(super) fn hide_unnamed_environment(&mut self, status: &Status) {
        if !environments::are_named(status)
            && let Some(column) = self.lines[0].iter().position(|heading| heading == ENVIRONMENT)
        {
            for line in &mut self.lines {
                line.remove(column);
            }
        }
    }

    pub(super) fn render(&self, screen: Screen) -> String {
        table_of_slices(screen, &self.lines[0], &self.lines[1..])
    }
}
