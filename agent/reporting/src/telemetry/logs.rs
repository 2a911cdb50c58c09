//! Logs: to standard error, as text or JSON, one line per event, a full sentence each.
//!
//! State changes are `info`, alarms `warn`, and what a busy or hostile peer can cause at will is `debug`.
//! Every line about a rollout carries it in the field `rollout`, shortened like everywhere. JSON also has
//! its `trace_id`.

use groundswell_config::logging;
use groundswell_explain::describe::{describe_event, describe_signers, rollout_of};
use groundswell_protocol::facts::{VoteState, WatchState};
use groundswell_protocol::measure::compare::Verdict;
use groundswell_protocol::node::event::{Hold, ServiceStep, Stage};
use groundswell_protocol::node::{Event, SignedBy};
use tracing::Level;

use super::traces::trace_id;

/// Writes an event to the log.
pub fn log_event(event: &Event, signed_by: &[SignedBy]) {
    // A juror sees every vote, and must not word those that nobody reads.
    if level_of(event) == Level::DEBUG && !tracing::enabled!(target: "groundswell", Level::DEBUG) {
        return;
    }
    let signed_by = if signed_by.is_empty() { None } else { Some(describe_signers(signed_by)) };
    let signed_by = signed_by.as_deref();
    let message = describe_event(event);
    let rollout = rollout_of(event).map(|rollout| rollout.0.short());
    let trace_id = if logging::is_json() { rollout_of(event).map(trace_id) } else { None };
    let rollout = rollout.as_deref();
    let trace_id = trace_id.as_deref();

    // The macros need their level as a constant.
    match level_of(event) {
        Level::WARN => tracing::warn!(target: "groundswell", rollout, trace_id, signed_by, "{message}"),
        Level::INFO => tracing::info!(target: "groundswell", rollout, trace_id, signed_by, "{message}"),
        _ => tracing::debug!(target: "groundswell", rollout, trace_id, signed_by, "{message}"),
    }
}

fn level_of(event: &Event) -> Level {
    match event {
        Event::Conflict { .. }
        | Event::Cloned
        | Event::FreezeSuspected { .. }
        | Event::Trouble { .. }
        | Event::Stopped { .. }
        | Event::Alert { firing: true, .. }
        | Event::Compared { verdict: Verdict::Worse, .. }
        | Event::Checked { passed: false, .. }
        | Event::Clock { ahead_s: ..=-1 | 1.. }
        | Event::Holding { hold: Hold::CheckFailed | Hold::NoGoodMachine | Hold::Unrefuted, .. }
        | Event::Watched { state: WatchState::Alarm | WatchState::WentBack, .. }
        | Event::Maintenance { ok: false, .. }
        | Event::Service {
            step:
                ServiceStep::Failure
                | ServiceStep::HealRestart
                | ServiceStep::HealRepair
                | ServiceStep::HealPrevious
                | ServiceStep::HealStop,
            ..
        }
        | Event::StopTakenBack { .. }
        | Event::NeedsAgent { .. }
        | Event::Stage { to: Stage::Stuck, .. } => Level::WARN,
        Event::Vote { state: VoteState::Failed(_), .. } | Event::Service { .. } => Level::INFO,
        // The agent logs the first of a series, with its cause.
        Event::PersistFailed => Level::DEBUG,
        // Each node of a large fleet votes several times on each release.
        Event::Vote { .. } => Level::DEBUG,
        // A peer can cause as many of these as it likes; the metrics count them.
        Event::Refused { .. } | Event::Synced { .. } | Event::Proposed { .. } => Level::DEBUG,
        // A machine that refuses a release looks at it again and again.
        Event::Stage { from: Stage::Skipped, to: Stage::Fetching, .. }
        | Event::Stage { from: Stage::Fetching, to: Stage::Skipped, .. } => Level::DEBUG,
        _ => Level::INFO,
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write;
    use std::sync::{Arc, Mutex};

    use groundswell_protocol::digest::Digest;
    use groundswell_protocol::facts::RolloutId;

    use super::*;

    #[derive(Clone, Default)]
    struct LogBuffer(Arc<Mutex<Vec<u8>>>);

    impl Write for LogBuffer {
        fn write(&mut self, bytes: &[u8]) -> std::io::Result<usize> {
            self.0.lock().unwrap().write(bytes)
        }
        fn flush(&mut self) -> std::io::Result<()> {
            Ok(())
        }
    }

    fn logged(level: &str, events: &[Event]) -> String {
        let page = LogBuffer::default();
        let writer = page.clone();
        let subscriber = tracing_subscriber::fmt()
            .json()
            .flatten_event(true)
            .with_env_filter(logging::filter(level).unwrap())
            .with_writer(move || writer.clone())
            .finish();
        tracing::subscriber::with_default(subscriber, || {
            events.iter().for_each(|event| log_event(event, &[]));
        });
        let bytes = page.0.lock().unwrap().clone();
        String::from_utf8(bytes).unwrap()
    }

    #[test]
    fn a_line_about_a_rollout_names_it_in_a_field() {
        let rollout = RolloutId(Digest([0xcd; 32]));
        let text = logged("info", &[Event::Opened { rollout, from: 1, to: 3 }, Event::Policy { version: 2 }]);
        let lines: Vec<serde_json::Value> =
            text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
        assert_eq!(lines[0]["rollout"], "cdcdcdcd");
        assert_eq!(lines[0]["message"], "Opened 3 nodes, up from 1.");
        assert_eq!(lines[1].get("rollout"), None);
    }

    #[test]
    fn refusals_are_logged_at_debug_level() {
        use groundswell_protocol::node::event::Refusal;
        let refused = Event::Refused { from: None, why: Refusal::Unsigned };
        assert_eq!(logged("info", std::slice::from_ref(&refused)), "");
        assert!(logged("debug", &[refused]).contains("this machine"));
    }
}
