//! Writes unit files so that no text of a release is read as syntax: systemd.syntax(7).

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::Path;
use std::time::Duration;

use crate::service::ServiceError;

/// The text of a unit file, built line by line.
#[derive(Debug)]
pub(super) struct UnitText(String);

impl UnitText {
    /// Begins a file, and leaves its `[Unit]` section open.
    pub(super) fn new(description: &str) -> Self {
        let mut text = Self("# Written and removed by the Groundswell agent.\n[Unit]\n".to_owned());
        text.set("Description", format_args!("{description} (Groundswell)"));
        // A service that hits this limit takes its sockets down with it.
        text.set("StartLimitIntervalSec", 0);
        text
    }

    pub(super) fn as_str(&self) -> &str {
        &self.0
    }

    pub(super) fn section(&mut self, name: &str) -> &mut Self {
        self.0 += &format!("\n[{name}]\n");
        self
    }

    /// Adds `key=value`. Whatever the value, it stays on its line and has no specifiers.
    pub(super) fn set(&mut self, key: &str, value: impl Display) -> &mut Self {
        let value = value.to_string().replace('%', "%%").replace(|c: char| c.is_ascii_control(), " ");
        self.0 += &format!("{key}={}\n", value.trim_end_matches(['\\', ' ']));
        self
    }

    /// Adds a percentage, given in thousandths.
    pub(super) fn permille(&mut self, key: &str, value: u32) -> &mut Self {
        self.0 += &format!("{key}={}.{}%\n", value / 10, value % 10);
        self
    }

    /// Adds a duration of at least a millisecond, since 0 turns a timeout off.
    pub(super) fn time(&mut self, key: &str, time: Duration) -> &mut Self {
        self.set(key, format_args!("{}ms", time.as_millis().clamp(1, u128::from(u32::MAX) * 1_000)))
    }

    /// Adds a command line whose words reach the program unchanged.
    pub(super) fn command(&mut self, key: &str, words: &[impl AsRef<str>]) -> &mut Self {
        let mut words: Vec<&str> = words.iter().map(AsRef::as_ref).collect();
        // systemd refuses such characters in the program's path, however they are quoted.
        let is_special = |c: char| c.is_ascii_control() || "\"'\\$*?[".contains(c);
        if words.first().is_some_and(|program| program.contains(is_special)) {
            words.splice(..0, ["/bin/sh", "-c", "exec \"$@\"", "sh"]);
        }
        // The colon turns the expansion of variables off.
        self.set(key, format_args!(":{}", words.into_iter().map(quote).collect::<Vec<_>>().join(" ")))
    }
}

pub(super) fn quote(word: &str) -> String {
    let escape = |c: char| match c {
        '"' | '\\' => format!("\\{c}"),
        _ if c.is_ascii_control() => format!("\\x{:02x}", u32::from(c)),
        _ => c.to_string(),
    };
    format!("\"{}\"", word.chars().map(escape).collect::<String>())
}

/// Returns the path as text. Fails if it would need escapes, which settings that take paths do not have.
pub(super) fn path_text(path: &Path) -> Result<&str, ServiceError> {
    let fits =
        |text: &&str| path.is_absolute() && !text.contains(char::is_control) && !text.ends_with([' ', '\\']);
    path.to_str().filter(fits).ok_or_else(|| ServiceError::Settings {
        what: format!("systemd cannot use the path {path:?}: it must be absolute UTF-8, have no control characters, and not end in a space or backslash"),
    })
}

/// The content of an `EnvironmentFile=`. Refuses what systemd would drop.
pub(super) fn environment_file(variables: &BTreeMap<String, String>) -> Result<String, ServiceError> {
    let line = |(name, value): (&String, &String)| {
        let is_name = name.starts_with(|c: char| !c.is_ascii_digit())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        if !is_name || value.contains('\0') {
            let what = format!(
                "systemd cannot pass the variable {name:?}: use letters, digits and `_` in its name, and no NUL in its value"
            );
            return Err(ServiceError::Settings { what });
        }
        Ok(format!("{name}=\"{}\"\n", value.replace('\\', "\\\\").replace('"', "\\\"")))
    };
    variables.iter().map(line).collect()
}
