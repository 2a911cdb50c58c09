//! The `[log]` section, and setting up the logs by it.
//!
//! Much of this file keeps old filters working: a filter names modules, and modules have moved since earlier versions.

use std::io::IsTerminal;
use std::sync::atomic::{AtomicBool, Ordering};

use groundswell_release::nearest::nearest;
use serde::Deserialize;
use tracing_subscriber::EnvFilter;

/// Gossipsub warns of each fact that is gossiped a second time, which the core does on purpose. Quinn warns of a peer's
/// old address token, and then connects without it.
const QUIET_LIBRARIES: &str = "libp2p_gossipsub=error,libp2p_mdns=warn,quinn_proto::bloom_token_log=error";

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

/// Whether lines are written as JSON.
pub fn is_json() -> bool {
    IS_JSON.load(Ordering::Relaxed)
}

/// Validates a level without setting up logging.
pub fn check_level(level: &str) -> Result<(), LogSetupError> {
    filter(level).map(drop)
}

/// The filter for a level, as people write it.
pub fn filter(level: &str) -> Result<EnvFilter, LogSetupError> {
    let bad = |why: String| LogSetupError::Level { level: level.to_owned(), why };
    if level.trim().is_empty() {
        return Err(bad("it is empty".to_owned()));
    }
    let directives = with_current_module_names(&normalise_filter(level).map_err(bad)?);
    EnvFilter::try_new(format!("{QUIET_LIBRARIES},{directives}")).map_err(|error| bad(error.to_string()))
}

/// Up to version 0.2 the agent was this one crate.
const FORMER_CRATE: &str = "groundswell_agent";
/// The modules of [`FORMER_CRATE`] that log, and where they are now.
const MOVED: [(&str, &str); 23] = [
    ("access", "groundswell_storage::access"),
    ("audit", "groundswell_history::audit"),
    ("component", "groundswell_components"),
    ("control", "groundswell_daemon::control"),
    ("control::server", "groundswell_http::server"),
    ("courtesy", "groundswell_network::courtesy"),
    ("driver", "groundswell_daemon::event_loop"),
    ("flags", "groundswell_components::flags"),
    ("health", "groundswell_running::health"),
    ("history", "groundswell_history::rollouts"),
    ("joining", "groundswell_network::joining"),
    ("link", "groundswell_network::link"),
    ("maintenance", "groundswell_daemon::maintenance"),
    ("measure", "groundswell_measuring"),
    ("notifications", "groundswell_reporting::notifications"),
    ("notify", "groundswell_running::notify"),
    ("secrets", "groundswell_secrets"),
    ("self_update", "groundswell_running::self_update"),
    ("service", "groundswell_running::service"),
    ("slots", "groundswell_storage::slots"),
    ("store", "groundswell_storage::store"),
    ("telemetry", "groundswell_reporting::telemetry"),
    ("transfer", "groundswell_network::transfer"),
];
/// The modules that were renamed within [`FORMER_CRATE`] after version 0.1.
const RENAMED: [(&str, &str); 8] = [
    ("::driver::keeping", "::driver::retention"),
    ("::driver::bytes", "::driver::fetch"),
    ("::driver::manager", "::notify"),
    ("::driver::systemd", "::notify"),
    ("::link::neighbours", "::link::peer_cache"),
    ("::link::swarm::introductions", "::link::swarm::peer_exchange"),
    ("::link::swarm::trouble", "::link::swarm::diagnostics"),
    ("::slots::kept", "::slots::salvage"),
];

const EVENT_LOOP: &str = "groundswell_daemon::event_loop";
/// The modules that log and were inside it up to version 0.3, each with its path in the daemon now.
const LEFT_EVENT_LOOP: [(&str, &str); 18] = [
    ("::backend", "backend"),
    ("::calls", "calls"),
    ("::components", "components"),
    ("::copying", "copies"),
    ("::device", "devices"),
    ("::discovering", "discovery"),
    ("::fetch", "staging::fetcher"),
    ("::hub", "devices::hub"),
    ("::importing", "imports"),
    ("::ledger", "uplink"),
    ("::linking", "links"),
    ("::perform::staging", "staging"),
    ("::perform::watching", "retention::slot_watcher"),
    ("::recorder", "node::recorder"),
    ("::retention", "retention"),
    ("::start", "startup"),
    ("::vitals", "vitals"),
    // This was in the loop's own file.
    ("", "journal"),
];

/// Translates the module names of earlier versions in a filter, one move after the other.
fn with_current_module_names(filter: &str) -> String {
    let mut filter = filter.to_owned();
    for (old, new) in RENAMED {
        filter = filter.replace(old, new);
    }
    let directives = filter.split(',').flat_map(with_current_crates).flat_map(with_parts_of_event_loop);
    directives.collect::<Vec<_>>().join(",")
}

/// Turns a directive for [`FORMER_CRATE`], or for one of its modules, into directives for today's crates.
fn with_current_crates(directive: &str) -> Vec<String> {
    let Some(rest) = directive.strip_prefix(FORMER_CRATE) else { return vec![directive.to_owned()] };
    let Some(path) = rest.strip_prefix("::") else {
        return MOVED.iter().map(|(_, new)| format!("{new}{rest}")).collect();
    };

    let mut directives = Vec::new();
    for (old, new) in MOVED {
        if old == "component" && path.starts_with("component::") {
            // None of this module's parts kept its name, so each stands for the whole.
            let level = path.find(['[', '=']).map_or("", |end| &path[end..]);
            directives.push(format!("{new}{level}"));
        } else if let Some(tail) = path.strip_prefix(old) {
            directives.push(format!("{new}{tail}"));
        }
    }
    if directives.is_empty() { vec![directive.to_owned()] } else { directives }
}

/// Lets a directive for the event loop, or for one of its modules, cover what has moved out of there.
fn with_parts_of_event_loop(directive: String) -> Vec<String> {
    let Some(rest) = directive.strip_prefix(EVENT_LOOP) else { return vec![directive] };
    let (path, level) = rest.split_at(rest.find(['[', '=']).unwrap_or(rest.len()));

    let mut directives = Vec::new();
    if ["", "::perform", "::start"].contains(&path) {
        // A part of these has stayed.
        directives.push(directive.clone());
    }
    for (old, new) in LEFT_EVENT_LOOP {
        if old.starts_with(path) {
            directives.push(format!("groundswell_daemon::{new}{level}"));
        }
    }
    if directives.is_empty() { vec![directive] } else { directives }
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

/// Returns `tracing`'s name for a level. It also accepts the names of other logging systems.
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bad_level_is_refused_with_an_example() {
        let error = filter("info,=?").unwrap_err().to_string();
        assert!(error.contains("groundswell=debug"), "{error}");
        assert!(filter("").is_err());
    }

    #[test]
    fn warnings_of_old_quic_tokens_are_left_out_unless_asked_for() {
        let asked = "quinn_proto::bloom_token_log=warn";
        assert!(filter("info").unwrap().to_string().contains("quinn_proto::bloom_token_log=error"));
        assert!(filter(asked).unwrap().to_string().contains(asked));
    }

    #[test]
    fn level_aliases_are_accepted() {
        for (written, meant) in [
            ("warning", "warn"),
            ("VERBOSE", "debug"),
            ("Info, groundswell_network::link=Warning", "info,groundswell_network::link=warn"),
            ("info,groundswell", "info,groundswell"),
            ("3", "info"),
            ("info,[span{a=1}]=debug", "info,[span{a=1}]=debug"),
        ] {
            assert_eq!(normalise_filter(written).as_deref(), Ok(meant), "{written}");
            filter(written).unwrap();
        }
    }

    #[test]
    fn unknown_level_is_rejected_with_a_suggestion() {
        assert!(filter("inof").unwrap_err().to_string().contains("did you mean \"info\""));
        assert!(filter("info,loud").unwrap_err().to_string().contains("\"loud\" is not a level"));
        assert!(filter("groundswell=loud").is_err());
    }

    #[test]
    fn filters_may_name_the_modules_of_earlier_versions() {
        for (old, new) in [
            ("warn,groundswell_agent::driver::keeping=info", "warn,groundswell_daemon::retention=info"),
            ("groundswell_daemon::event_loop::perform::staging", "groundswell_daemon::staging"),
            ("groundswell_agent::link::swarm", "groundswell_network::link::swarm"),
            ("groundswell_agent::driver::manager=off", "groundswell_running::notify=off"),
            ("groundswell_agent::component::worker=debug", "groundswell_components=debug"),
            ("groundswell=debug,libp2p_core=info", "groundswell=debug,libp2p_core=info"),
        ] {
            assert_eq!(with_current_module_names(old), new);
        }
        let event_loop = with_current_module_names("groundswell_daemon::event_loop=debug");
        assert!(event_loop.contains("::event_loop=debug,") && event_loop.contains("::copies=debug,"));
        let all = with_current_module_names("groundswell_agent=trace");
        assert!(
            all.contains("groundswell_storage::slots=trace,")
                && all.contains("groundswell_components=trace,")
        );
    }
}
