//! The one scale on which all views colour what they show.

/// How good or bad something is. Each view has its own colours for these.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Severity {
    Plain,
    Good,
    Warn,
    Bad,
}
