//! What all parts of `swell status` share: how long a list may be, and how the rest is hinted at.

use groundswell_terminal::screen::Screen;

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
