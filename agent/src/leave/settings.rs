//! What leaving needs of `agent.toml`. The rest of the file may be wrong, or be meant for a newer agent.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use groundswell_config::Dns;
use groundswell_release::disk::{parent, read_bounded};
use groundswell_release::problem::Problem;
use groundswell_storage::leaving::{MARK, has_left};
use groundswell_units::text;
use rustix::process::geteuid;

use super::REFUSED;
use crate::join::{DEFAULT_CONFIG, SYSTEM_PATH};

pub(super) const USUAL_DATA: &str = "/var/lib/groundswell";
const FILE_BYTES_MAX: usize = 1024 * 1024;

/// The paths of one agent, and the unvalidated contents of its configuration.
pub(super) struct Settings {
    pub(super) path: PathBuf,
    pub(super) data: PathBuf,
    pub(super) socket: PathBuf,
    pub(super) bundle: PathBuf,
    /// The file's text, which is empty if there is no file.
    text: String,
    table: toml::Table,
}

/// What a purge does with the file.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Fate {
    /// There is none, or it is as the package wrote it.
    Untouched,
    /// An operator wrote it.
    Stays,
    /// `swell join` made it.
    Deleted,
    /// The package made it, with this text.
    Reset(String),
}

impl Settings {
    /// Reads the configuration at `path`, which need not exist.
    pub(super) fn read(path: &Path) -> Result<Self, Problem> {
        let path = std::path::absolute(path).map_err(|error| Problem::reading(path, &error))?;
        let invalid = |why: String| {
            let what = format!("cannot find the data directory in {}", path.display());
            Problem::bad_input(what, why, "correct the file; only its line `data = \"FOLDER\"` is needed")
        };
        let exists = path.try_exists().map_err(|error| Problem::reading(&path, &error))?;
        let bytes = if exists { read_bounded(&path, FILE_BYTES_MAX)? } else { Vec::new() };
        let text = text::decode(&bytes).map_err(|why| invalid(why.to_string()))?;
        let table = text.parse::<toml::Table>().map_err(|error| invalid(error.message().to_owned()))?;

        let named = |key: &str| Some(parent(&path).join(table.get(key)?.as_str()?));
        let data = match named("data") {
            Some(data) => data,
            None if exists => return Err(invalid("it names none".to_owned())),
            // Purging the package deletes the file, and leaves the rest.
            None if path == Path::new(SYSTEM_PATH) => PathBuf::from(USUAL_DATA),
            // A file is no folder, so nothing is found. A guess could hit the folder of another agent.
            None => path.clone(),
        };
        let socket = named("socket").unwrap_or_else(|| data.join("agent.sock"));
        let bundle = named("fleet").unwrap_or_default();
        Ok(Self { path, data, socket, bundle, text, table })
    }

    /// Whether this is the agent of `groundswell.service`.
    pub(super) fn is_of_system(&self) -> bool {
        let real = |path: &Path| path.canonicalize().unwrap_or_else(|_| path.to_owned());
        real(&self.path) == real(Path::new(SYSTEM_PATH))
    }

    pub(super) fn wants_system_dns(&self) -> bool {
        let Some(text) = self.table.get("dns").and_then(toml::Value::as_str) else { return false };
        Dns::try_from(text.to_owned()) == Ok(Dns::System)
    }

    /// The values of a key in all sections `[[component]]` and `[[maintenance]]`, with the items of lists.
    pub(super) fn values_of(&self, key: &str) -> Vec<&str> {
        let lists =
            ["component", "maintenance"].into_iter().filter_map(|name| self.table.get(name)?.as_array());
        let mut found = Vec::new();
        for value in lists.flatten().filter_map(|section| section.get(key)) {
            match value.as_array() {
                Some(items) => found.extend(items.iter().filter_map(toml::Value::as_str)),
                None => found.extend(value.as_str()),
            }
        }
        found
    }

    /// Refuses unless the agent's own user runs the command, since only that user finds its secrets and its containers.
    pub(super) fn check_rights(&self) -> Result<(), Problem> {
        let own = geteuid();
        if self.is_of_system() && !own.is_root() {
            let todo = "run it with sudo, or name a --config of your own";
            return Err(Problem::local(REFUSED, "only root may remove this machine's agent", todo));
        }
        let Ok(journal) = fs::metadata(self.data.join("journal")) else { return Ok(()) };
        if journal.uid() == own.as_raw() {
            return Ok(());
        }
        let why = format!("the agent of {} runs as another user", self.data.display());
        let todo = format!("run it as that user: sudo -u '#{}' swell leave ...", journal.uid());
        Err(Problem::local(REFUSED, why, todo))
    }

    pub(super) fn fate(&self) -> Fate {
        fate_of(&self.text, self.is_of_system())
    }
}

/// Tells from its text who made the file. Both `swell join` and the package write the default text, and the package
/// puts its setting of `dns` before that.
fn fate_of(text: &str, is_of_system: bool) -> Fate {
    if text.is_empty() {
        return Fate::Untouched;
    }
    let heading = DEFAULT_CONFIG.lines().next().unwrap_or_default();
    let Some((before, _)) = text.split_once(heading) else { return Fate::Stays };
    if before.is_empty() {
        return Fate::Deleted;
    }
    if !is_of_system {
        return Fate::Stays;
    }
    let original = format!("{before}{DEFAULT_CONFIG}");
    if text == original { Fate::Untouched } else { Fate::Reset(original) }
}

/// Refuses to run the agent of a machine that has left. That keeps a supervisor, or a habit, from bringing the services
/// back.
pub(crate) fn refuse_if_left(config: &Path) -> Result<(), Problem> {
    // The agent has better words for a bad file.
    let Ok(settings) = Settings::read(config) else { return Ok(()) };
    if !has_left(&settings.data) {
        return Ok(());
    }
    let enabling =
        if settings.is_of_system() { " and running `systemctl enable --now groundswell`" } else { "" };
    let todo = format!(
        "join a fleet with `swell join TOKEN`; or, unless it was retired, undo the leave by deleting {}{enabling}",
        settings.data.join(MARK).display()
    );
    Err(Problem::refused("cannot run the agent", "this machine has left its fleet", todo))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_purge_undoes_only_what_joining_did_to_the_file() {
        let of_package = format!("dns = \"system\"\n\n{DEFAULT_CONFIG}");
        assert_eq!(fate_of(&of_package, true), Fate::Untouched);
        assert_eq!(fate_of(&format!("{of_package}[allow]\n"), true), Fate::Reset(of_package));
        assert_eq!(fate_of(&format!("{DEFAULT_CONFIG}[allow]\n"), true), Fate::Deleted);
        assert_eq!(fate_of("data = 'd'\n", true), Fate::Stays);
    }

    #[test]
    fn a_file_that_the_agent_would_refuse_is_enough() {
        let folder = tempfile::tempdir().expect("a temporary folder");
        let path = folder.path().join("agent.toml");
        assert!(!Settings::read(&path).expect("no file").data.exists());
        fs::write(&path, "data = 'd'\nnew_key = 1\n[[component]]\nuser = 'swell-web'\n").expect("written");
        let settings = Settings::read(&path).expect("read");
        assert_eq!(settings.data, folder.path().join("d"));
        assert_eq!(settings.values_of("user"), ["swell-web"]);
        fs::write(&path, "fleet = 'f'\n").expect("written");
        assert!(Settings::read(&path).is_err());
    }
}
