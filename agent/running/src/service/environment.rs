//! The part of the agent's environment that processes of a component see.
//!
//! A service must behave the same whoever started the agent, and must not see the agent's log settings or credentials.
//! So only a few standard Unix variables are inherited.

use std::ffi::OsString;

const INHERITED: [&str; 7] = ["PATH", "HOME", "USER", "LANG", "LC_ALL", "TZ", "TMPDIR"];

/// The inherited variables that are set.
pub fn base_environment() -> impl Iterator<Item = (&'static str, OsString)> {
    INHERITED.into_iter().filter_map(|name| std::env::var_os(name).map(|value| (name, value)))
}
