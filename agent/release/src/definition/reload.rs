//! `reload` in `component.toml`: how a service takes changed settings.

use std::time::Duration;

use serde::Deserialize;
use toml::Value;

use super::BadValue;
use super::values::{Time, command_line};

pub(super) const SIGNALS: [&str; 7] = ["HUP", "USR1", "USR2", "INT", "QUIT", "WINCH", "ALRM"];
const WATCH_MAX: Duration = Duration::from_secs(60);

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Value")]
pub struct Reload {
    pub by: ReloadBy,
    /// Must succeed on the new files before the service is told.
    pub check: Option<Vec<String>>,
    /// How long the service is watched afterwards, before the change counts as taken.
    pub watch: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReloadBy {
    Restart,
    /// Its name without `SIG`.
    Signal(&'static str),
    Command(Vec<String>),
    /// The program watches its files.
    Nothing,
}

impl Default for Reload {
    fn default() -> Self {
        Self { by: ReloadBy::Restart, check: None, watch: Duration::from_millis(500) }
    }
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
struct ReloadFile {
    /// The signal that makes the service reload: `HUP`, `USR1`, `USR2`, `INT`, `QUIT`, `WINCH` or `ALRM`.
    signal: Option<String>,
    /// A command that makes the service reload, instead of `signal`. With neither, the service is restarted.
    #[serde(deserialize_with = "command_line")]
    command: Vec<String>,
    /// A command that must succeed on the new files before the service gets them, such as `["nginx", "-t"]`.
    #[serde(deserialize_with = "command_line")]
    check: Vec<String>,
    /// How long the service is watched after a reload, at most a minute. If it exits meanwhile, or fails its probe at
    /// the end, the old files are restored. Default: 500 ms.
    watch: Option<Time>,
}

fn signal(written: &str) -> Option<ReloadBy> {
    let name = written.trim().to_uppercase();
    SIGNALS.into_iter().find(|known| *known == name.trim_start_matches("SIG")).map(ReloadBy::Signal)
}

impl TryFrom<Value> for Reload {
    type Error = BadValue;

    fn try_from(value: Value) -> Result<Self, BadValue> {
        if let Value::String(word) = &value {
            let by = match word.to_lowercase().as_str() {
                "restart" => ReloadBy::Restart,
                "none" => ReloadBy::Nothing,
                _ => signal(word).ok_or(BadValue::Reload)?,
            };
            return Ok(Self { by, ..Self::default() });
        }
        if !value.is_table() {
            return Err(BadValue::Reload);
        }
        let file: ReloadFile = value.try_into().map_err(BadValue::table)?;
        let by = match (file.signal, file.command) {
            (None, command) if command.is_empty() => ReloadBy::Restart,
            (None, command) => ReloadBy::Command(command),
            (Some(name), command) if command.is_empty() => signal(&name).ok_or(BadValue::Signal)?,
            (Some(_), _) => return Err(BadValue::SignalAndCommand),
        };
        let watch = file.watch.map_or(Self::default().watch, |time| time.0);
        if watch > WATCH_MAX {
            return Err(BadValue::Watch);
        }
        Ok(Self { by, check: Some(file.check).filter(|words| !words.is_empty()), watch })
    }
}
