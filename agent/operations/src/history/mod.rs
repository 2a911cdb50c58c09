//! Reads, verifies and exports an agent's audit log.

pub mod csv;
pub mod log;

use groundswell_explain::describe::gates::utc;
use groundswell_history::audit::Entry;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::problem::Problem;
use jiff::Timestamp;

use self::log::Log;
use crate::context::Context;

/// The fleet's bundle that a log is verified against.
pub struct TrustedBundle {
    pub bundle: FleetBundle,
    /// Where the bundle is from, in words.
    pub source: String,
}

impl TrustedBundle {
    /// Reads the operator's own bundle. Without one, an agent's log is verified against that agent's bundle.
    pub fn for_log(log: &Log, context: &Context) -> Result<Self, Problem> {
        if context.has_directory() {
            let path = context.directory.bundle_path();
            return Ok(Self { bundle: FleetBundle::read(&path)?, source: path.display().to_string() });
        }
        if !log.is_from_agent() {
            let why = "there is no fleet/fleet.bundle here";
            let todo = "name the directory with the fleet's bundle with --dir";
            return Err(Problem::not_found("cannot verify the history", why, todo));
        }
        Ok(Self { bundle: context.daemon()?.bundle()?, source: "the agent's own bundle".to_owned() })
    }
}

/// Returns the time in UTC as `2027-01-04 09:00:00`, followed by `suffix`.
pub fn entry_time(entry: &Entry, suffix: &str) -> String {
    let unix_s = entry.unix_ms / 1000;
    match Timestamp::from_second(unix_s.try_into().unwrap_or(i64::MAX)) {
        Ok(time) => format!("{}{suffix}", time.strftime("%F %T")),
        // `utc` has words for a time beyond the calendar.
        Err(_) => utc(unix_s),
    }
}
