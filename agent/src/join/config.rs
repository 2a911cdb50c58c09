//! Makes an `agent.toml` if there is none, and adds components to it.

use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use groundswell_config::addresses::peer_addresses;
use groundswell_config::{Config, ConfigError};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::disk::{parent, write_atomic, write_new};
use groundswell_release::problem::Problem;
use groundswell_units::text;

pub(crate) const DEFAULT: &str = include_str!("agent.toml");
pub(crate) const SYSTEM_PATH: &str = "/etc/groundswell/agent.toml";

/// Reads the configuration at `path`. If there is none, it first writes the default one, with `data` and `listen`.
pub(super) fn read_or_make(
    path: &Path,
    data: Option<&Path>,
    listen: Option<SocketAddr>,
) -> Result<Config, Problem> {
    let data = data
        .map(|data| std::path::absolute(data).map_err(|error| Problem::reading(data, &error)))
        .transpose()?;
    // Only the system's agent gets the usual data folder. Any other gets one beside its file.
    let default_data = if path == SYSTEM_PATH { None } else { Some(Path::new("data")) };
    let text = render(data.as_deref().or(default_data), listen);
    if !path.exists() {
        std::fs::create_dir_all(parent(path)).map_err(|error| Problem::writing(path, &error))?;
        write_new(path, text.as_bytes(), 0o644)?;
    } else if (data.is_some() || listen.is_some()) && is_unused_default(path) {
        write_atomic(path, text.as_bytes(), 0o644)?;
    }

    let config = read(path)?;
    let data_differs = data.is_some_and(|data| data != config.data);
    let listen_differs = listen
        .is_some_and(|listen| !peer_addresses(listen).iter().any(|address| config.listen.contains(address)));
    if data_differs || listen_differs {
        groundswell_terminal::prompt::print_note(&format!(
            "note: {} exists, so --data and --listen have no effect: change them there",
            path.display()
        ));
    }
    Ok(config)
}

/// Whether the file is as the package wrote it, and not in use. Such a file counts as none.
fn is_unused_default(path: &Path) -> bool {
    std::fs::read(path).is_ok_and(|text| text == DEFAULT.as_bytes())
        && read(path).is_ok_and(|config| !config.data.join("fleet").exists())
}

/// Returns the default configuration, with the lines replaced that `data` and `listen` decide.
fn render(data: Option<&Path>, listen: Option<SocketAddr>) -> String {
    let line = |line: &str| match (line.split_once(" = "), data, listen) {
        (Some(("data", _)), Some(data), _) => {
            format!("data = {}\n", toml::Value::from(data.to_string_lossy().as_ref()))
        }
        (Some(("listen", _)), _, Some(listen)) => {
            format!("listen = {:?}\n", peer_addresses(listen).map(|address| address.to_string()))
        }
        (Some(("discover", _)), _, Some(listen)) => format!("discover = {}\n", !listen.ip().is_loopback()),
        _ => format!("{line}\n"),
    };
    DEFAULT.lines().map(line).collect()
}

pub(super) fn read(path: &Path) -> Result<Config, Problem> {
    Config::read(path).map_err(|error| match error {
        ConfigError::Unreadable(problem) => problem,
        invalid => Problem::bad_input("cannot join", invalid.to_string(), "correct it, and join again"),
    })
}

const TAKES_ALL: &str = "
# With this section the machine takes any component that is released to its labels.
# Without it, only those that have a [[component]].
[allow]
root = false
";

/// Adds a `[[component]]` for each name that has none, and returns whether the file has changed. A machine that
/// `is_new`, and names no component here or in its file, gets an `[allow]` with which it takes any.
pub(super) fn add_components(
    path: &Path,
    config: &Config,
    names: &[ComponentName],
    is_new: bool,
) -> Result<bool, Problem> {
    let mut known = config.component_names();
    let mut added = String::new();
    for name in names {
        if known.insert(name.clone()) {
            added += &format!("\n[[component]]\nname = \"{name}\"\n");
            // Otherwise `[allow]` decides.
            if config.allow.is_none() {
                added += "allow.root = false\n";
            }
        }
    }

    let takes_nothing = config.allow.is_none() && config.components.iter().all(|component| component.agent);
    if is_new && names.is_empty() && takes_nothing {
        added += TAKES_ALL;
    }
    if added.is_empty() {
        return Ok(false);
    }
    edit(path, |text| {
        let text = text.to_owned() + &added;
        if text.parse::<toml::Table>().is_err() {
            return Err(EditError::InlineComponents);
        }
        Ok(text)
    })
}

/// Why `agent.toml` cannot be changed.
#[derive(Debug, thiserror::Error)]
pub(super) enum EditError {
    #[error("{}", .0.message())]
    Syntax(#[from] toml_edit::TomlError),
    #[error("it lists its components inline")]
    InlineComponents,
    #[error("it has neither [allow] nor a [[component]] that could be allowed anything")]
    NothingToAllow,
}

/// Replaces the file's text. Returns whether it has changed.
pub(super) fn edit(
    path: &Path,
    change: impl FnOnce(&str) -> Result<String, EditError>,
) -> Result<bool, Problem> {
    let unreadable = |error| Problem::reading(path, &error);
    let path = path.canonicalize().map_err(unreadable)?;
    let bytes = std::fs::read(&path).map_err(unreadable)?;
    let before = path.metadata().map_err(unreadable)?;

    let failed =
        |why| Problem::bad_input(format!("cannot add to {}", path.display()), why, "edit it by hand");
    let old = text::decode(&bytes).map_err(|why| failed(why.to_string()))?;
    let text = change(&old).map_err(|why| failed(why.to_string()))?;
    if text == old {
        return Ok(false);
    }
    write_atomic(&path, text.as_bytes(), before.mode())?;
    // Only root can restore the owner, and anybody else owned it already.
    let _ = std::os::unix::fs::chown(&path, Some(before.uid()), Some(before.gid()));
    Ok(true)
}
