//! Makes an `agent.toml` if there is none, and adds components to it.

use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use groundswell_config::addresses::peer_addresses;
use groundswell_config::{Config, ConfigError};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::disk::{parent, write_atomic, write_new};
use groundswell_release::problem::Problem;
use groundswell_release::text;

pub(crate) const DEFAULT: &str = include_str!("agent.toml");
pub(crate) const SYSTEM_PATH: &str = "/etc/groundswell/agent.toml";

pub(super) fn read_or_make(
    path: &Path,
    data: Option<&Path>,
    listen: Option<SocketAddr>,
) -> Result<Config, Problem> {
    let data = data
        .map(|data| std::path::absolute(data).map_err(|error| Problem::reading(data, &error)))
        .transpose()?;
    // The package's file counts as none, unless it is in use.
    let is_unused = || {
        std::fs::read(path).is_ok_and(|text| text == DEFAULT.as_bytes())
            && read(path).is_ok_and(|config| !config.data.join("fleet").exists())
    };
    let text = render(data.as_deref().or((path != SYSTEM_PATH).then_some(Path::new("data"))), listen);
    if !path.exists() {
        std::fs::create_dir_all(parent(path)).map_err(|error| Problem::writing(path, &error))?;
        write_new(path, text.as_bytes(), 0o644)?;
    } else if (data.is_some() || listen.is_some()) && is_unused() {
        write_atomic(path, text.as_bytes(), 0o644)?;
    }
    let config = read(path)?;
    if data.is_some_and(|data| data != config.data)
        || listen.is_some_and(|listen| {
            !peer_addresses(listen).iter().any(|address| config.listen.contains(address))
        })
    {
        groundswell_terminal::prompt::print_note(&format!(
            "note: {} exists, so --data and --listen have no effect: change them there",
            path.display()
        ));
    }
    Ok(config)
}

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

/// A machine that `is_new`, and names none here or in its file, takes all. Returns whether the file has changed.
pub(super) fn add_components(
    path: &Path,
    config: &Config,
    names: &[ComponentName],
    is_new: bool,
) -> Result<bool, Problem> {
    let mut known = config.component_names();
    let mut added: String = names
        .iter()
        .filter(|name| known.insert((*name).clone()))
        .map(|name| format!("\n[[component]]\nname = \"{name}\"\n"))
        .collect();
    if is_new && names.is_empty() && config.allow.is_none() && config.components.iter().all(|one| one.agent) {
        added += TAKES_ALL;
    }
    if added.is_empty() {
        return Ok(false);
    }
    edit(path, |text| {
        let text = text.to_owned() + &added;
        text.parse::<toml::Table>().map(|_| text).map_err(|_| "it lists its components inline".to_owned())
    })
}

/// Replaces the file's text. Returns whether it has changed.
pub(super) fn edit(
    path: &Path,
    change: impl FnOnce(&str) -> Result<String, String>,
) -> Result<bool, Problem> {
    let found = path.canonicalize().and_then(|path| Ok((std::fs::read(&path)?, path.metadata()?, path)));
    let (bytes, before, path) = found.map_err(|error| Problem::reading(path, &error))?;
    let failed =
        |why| Problem::bad_input(format!("cannot add to {}", path.display()), why, "edit it by hand");
    let old = text::decode(bytes).map_err(|why| failed(why.to_string()))?;
    let text = change(&old).map_err(failed)?;
    if text == old {
        return Ok(false);
    }
    write_atomic(&path, text.as_bytes(), before.mode())?;
    // Only root can, and anybody else owned it already.
    let _ = std::os::unix::fs::chown(&path, Some(before.uid()), Some(before.gid()));
    Ok(true)
}
