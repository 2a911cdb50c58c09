//! Logs: to standard error, as text or JSON, one line per event, a full sentence each.
//!
//! State changes are `info`, alarms `warn`, and what a busy or hostile peer can cause at will is `debug`.
//! Every line about a rollout carries it in the field `rollout`, shortened like everywhere. JSON also has
//! its `trace_id`.

use std::io::IsTerminal;
use std::sync::atomic::{AtomicBool, Ordering};

use groundswell_protocol::facts::VoteState;
use groundswell_protocol::measure::compare::Verdict;
use groundswell_protocol::node::event::ServiceStep;
use groundswell_protocol::node::event::{Hold, Stage};
use groundswell_protocol::node::{Event, SignedBy};
use serde::Deserialize;
use tracing::Level;
use tracing_subscriber::EnvFilter;

use super::describe::{describe_event, describe_signers, rollout_of};
use super::traces::trace_id;
use groundswell_release::nearest::nearest;

static IS_JSON: AtomicBool = AtomicBool::new(false);

/// How a log line is written.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LogFormat {
    /// For people.
    #[default]
    Text,
    /// One JSON object a line.
    Json,
}

/// Logging cannot be set up.
#[derive(Debug, thiserror::Error)]
pub enum LogSetupError {
    /// The configured level does not parse.
    #[error(
        "the log level {level:?} is not understood: {why}; use one such as \"info\" or \"info,groundswell=debug\""
    )]
    Level { level: String, why: String },
    #[error("logging was set up before in this process")]
    AlreadyInitialised,
}

/// Sets up logging for this process. `level` is in `tracing`'s env-filter syntax.
pub fn init(format: LogFormat, level: &str) -> Result<(), LogSetupError> {
    let filter = filter(level)?;
    let colour = std::io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    let lines = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        // Otherwise a failed write is reported on the same stderr, and panics if that fails too.
        .log_internal_errors(false);
    IS_JSON.store(format == LogFormat::Json, Ordering::Relaxed);
    let set = match format {
        LogFormat::Text => lines.with_ansi(colour).with_target(false).try_init(),
        LogFormat::Json => lines.json().flatten_event(true).with_current_span(false).try_init(),
    };
    set.map_err(|_| LogSetupError::AlreadyInitialised)
}

/// Validates a level without setting up logging.
pub fn check_level(level: &str) -> Result<(), LogSetupError> {
    filter(level).map(drop)
}

fn filter(level: &str) -> Result<EnvFilter, LogSetupError> {
    let bad = |why: String| LogSetupError::Level { level: level.to_owned(), why };
    if level.trim().is_empty() {
        return Err(bad("it is empty".to_owned()));
    }
    let directives = with_current_module_names(normalise_filter(level).map_err(bad)?);
    // The overlay warns of each fact that is gossiped a second time, which the core does on purpose.
    EnvFilter::try_new(format!("libp2p_gossipsub=error,libp2p_mdns=warn,{directives}"))
        .map_err(|error| bad(error.to_string()))
}

/// Filters that name a module of an earlier version keep working.
fn with_current_module_names(filter: String) -> String {
    const RENAMED: [(&str, &str); 8] = [
        ("::driver::keeping", "::driver::retention"),
        ("::driver::bytes", "::driver::fetch"),
        ("::driver::manager", "::driver::systemd"),
        ("::driver::systemd", "::notify"),
        ("::link::neighbours", "::link::peer_cache"),
        ("::link::swarm::introductions", "::link::swarm::peer_exchange"),
        ("::link::swarm::trouble", "::link::swarm::diagnostics"),
        ("::slots::kept", "::slots::salvage"),
    ];
    RENAMED.iter().fold(filter, |filter, (old, new)| filter.replace(old, new))
}

/// Maps level aliases to the names that `tracing` knows. It would take an unknown word for a module, and log only that
/// module.
fn normalise_filter(filter: &str) -> Result<String, String> {
    // Within brackets a comma separates fields.
    if filter.contains('[') {
        return Ok(filter.to_owned());
    }
    let directive = |text: &str| match text.trim().split_once('=') {
        Some((module, level)) => {
            let level = level_named(level).ok_or_else(|| unknown_level_message(level))?;
            Ok(format!("{}={level}", module.trim()))
        }
        None => match level_named(text) {
            Some(level) => Ok(level.to_owned()),
            None if is_module(text.trim()) => Ok(text.trim().to_owned()),
            None => Err(unknown_level_message(text)),
        },
    };
    let directives = filter.split(',').filter(|text| !text.trim().is_empty()).map(directive);
    Ok(directives.collect::<Result<Vec<_>, String>>()?.join(","))
}

/// Also accepts level names from other logging systems.
fn level_named(word: &str) -> Option<&'static str> {
    Some(match word.trim().to_ascii_lowercase().as_str() {
        "off" | "none" | "0" => "off",
        "error" | "err" | "fatal" | "critical" | "crit" | "alert" | "emergency" | "1" => "error",
        "warn" | "warning" | "2" => "warn",
        "info" | "information" | "informational" | "notice" | "default" | "3" => "info",
        "debug" | "verbose" | "4" => "debug",
        "trace" | "all" | "5" => "trace",
        _ => return None,
    })
}

/// Whether a word can only be a module of this program or of a library.
fn is_module(word: &str) -> bool {
    word.starts_with("groundswell") || word.contains("::") || word.contains('_')
}

fn unknown_level_message(word: &str) -> String {
    let levels = ["off", "error", "warn", "info", "debug", "trace"];
    let near = nearest(&word.trim().to_ascii_lowercase(), &levels);
    let hint = near.map(|near| format!(" (did you mean {near:?}?)")).unwrap_or_default();
    format!("{:?} is not a level{hint}; the levels are {}", word.trim(), levels.join(", "))
}

/// Writes an event to the log.
pub fn log_event(event: &Event, signed_by: &[SignedBy]) {
    let signed_by = (!signed_by.is_empty()).then(|| describe_signers(signed_by));
    let signed_by = signed_by.as_deref();
    let message = describe_event(event);
    let rollout = rollout_of(event).map(|rollout| rollout.0.short());
    let trace_id = rollout_of(event).filter(|_| IS_JSON.load(Ordering::Relaxed)).map(trace_id);
    let (rollout, trace_id) = (rollout.as_deref(), trace_id.as_deref());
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
        | Event::PersistFailed
        | Event::FreezeSuspected { .. }
        | Event::Trouble { .. }
        | Event::Stopped { .. }
        | Event::Alert { firing: true, .. }
        | Event::Compared { verdict: Verdict::Worse, .. }
        | Event::Checked { passed: false, .. }
        | Event::Clock { ahead_s: ..=-1 | 1.. }
        | Event::Holding { hold: Hold::CheckFailed | Hold::NoGoodMachine, .. }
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
    use super::*;
    use groundswell_protocol::digest::Digest;
    use groundswell_protocol::facts::RolloutId;
    use std::io::Write;
    use std::sync::{Arc, Mutex};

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
            .with_env_filter(filter(level).unwrap())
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

    #[test]
    fn a_bad_level_is_refused_with_an_example() {
        let error = filter("info,=?").unwrap_err().to_string();
        assert!(error.contains("groundswell=debug"), "{error}");
        assert!(filter("").is_err());
    }

    #[test]
    fn filters_may_use_old_module_names() {
        let filter = filter("warn,groundswell_agent::driver::keeping=info").unwrap().to_string();
        assert!(filter.contains("groundswell_agent::driver::retention=info"), "{filter}");
    }

    #[test]
    fn level_aliases_are_accepted() {
        for (written, meant) in [
            ("warning", "warn"),
            ("VERBOSE", "debug"),
            ("Info, groundswell_agent::link=Warning", "info,groundswell_agent::link=warn"),
            ("info,groundswell", "info,groundswell"),
            ("3", "info"),
            ("info,[span{a=1}]=debug", "info,[span{a=1}]=debug"),
        ] {
            assert_eq!(normalise_filter(written).as_deref(), Ok(meant), "{written}");
            filter(written).unwrap();
        }
        let stopped = Event::Conflict { what: "a test".to_owned() };
        assert!(!logged("warning", &[stopped]).is_empty());
    }

    #[test]
    fn unknown_level_is_rejected_with_a_suggestion() {
        assert!(filter("inof").unwrap_err().to_string().contains("did you mean \"info\""));
        assert!(filter("info,loud").unwrap_err().to_string().contains("\"loud\" is not a level"));
        assert!(filter("groundswell=loud").is_err());
    }
}
