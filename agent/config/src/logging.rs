//! The `[log]` section, and setting up the logs by it.

use std::io::IsTerminal;
use std::sync::atomic::{AtomicBool, Ordering};

use groundswell_release::nearest::nearest;
use serde::Deserialize;
use tracing_subscriber::EnvFilter;

/// Gossipsub warns of each fact that is gossiped a second time, which the core does on purpose. Quinn warns of a peer's
/// old address token, and then connects without it.
const QUIET_LIBRARIES: &str = "libp2p_gossipsub=error,libp2p_mdns=warn,quinn_proto::bloom_token_log=error";

const LEVELS: [&str; 6] = ["off", "error", "warn", "info", "debug", "trace"];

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
    Level { level: String, why: LevelError },
    #[error("logging was set up before in this process")]
    AlreadyInitialised,
}

/// Why a level is not understood.
#[derive(Debug, thiserror::Error)]
pub enum LevelError {
    #[error("it is empty")]
    Empty,
    #[error("{word:?} is not a level{hint}; the levels are {}", LEVELS.join(", "))]
    Unknown { word: String, hint: String },
    #[error(transparent)]
    Filter(#[from] tracing_subscriber::filter::ParseError),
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
    let bad = |why: LevelError| LogSetupError::Level { level: level.to_owned(), why };
    if level.trim().is_empty() {
        return Err(bad(LevelError::Empty));
    }
    let directives = normalise_filter(level).map_err(bad)?;
    EnvFilter::try_new(format!("{QUIET_LIBRARIES},{directives}")).map_err(|error| bad(error.into()))
}

/// Maps level aliases to the names that `tracing` knows. It would take an unknown word for a module, and log only that
/// module.
fn normalise_filter(filter: &str) -> Result<String, LevelError> {
    // Within brackets a comma separates fields.
    if filter.contains('[') {
        return Ok(filter.to_owned());
    }
    let directive = |text: &str| match text.trim().split_once('=') {
        Some((module, level)) => {
            let level = level_named(level).ok_or_else(|| unknown_level(level))?;
            Ok(format!("{}={level}", module.trim()))
        }
        None => match level_named(text) {
            Some(level) => Ok(level.to_owned()),
            None if is_module(text.trim()) => Ok(text.trim().to_owned()),
            None => Err(unknown_level(text)),
        },
    };
    let directives = filter.split(',').filter(|text| !text.trim().is_empty()).map(directive);
    Ok(directives.collect::<Result<Vec<_>, LevelError>>()?.join(","))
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

fn unknown_level(word: &str) -> LevelError {
    let near = nearest(&word.trim().to_ascii_lowercase(), &LEVELS);
    let hint = near.map(|near| format!(" (did you mean {near:?}?)")).unwrap_or_default();
    LevelError::Unknown { word: word.trim().to_owned(), hint }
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
            assert_eq!(normalise_filter(written).unwrap(), meant, "{written}");
            filter(written).unwrap();
        }
    }

    #[test]
    fn unknown_level_is_rejected_with_a_suggestion() {
        assert!(filter("inof").unwrap_err().to_string().contains("did you mean \"info\""));
        assert!(filter("info,loud").unwrap_err().to_string().contains("\"loud\" is not a level"));
        assert!(filter("groundswell=loud").is_err());
    }
}
