//! Reads those of uv's own settings that decide whether a cache is still good.
//!
//! All files that uv may read count, whichever wins there: a folder too many costs only an installation.

use std::env;
use std::path::{Path, PathBuf};

use toml::{Table, Value};

use super::indexes::Indexes;
use super::listing::{PYPROJECT, entries, lookup, read_table};

#[derive(Default)]
pub(super) struct UvSettings {
    /// The folders of wheels. They are not passed on, since uv finds them itself.
    pub wheels: Indexes,
    pub is_offline: bool,
}

impl UvSettings {
    pub(super) fn read(project: &Path) -> Self {
        let mut settings = Self { is_offline: env::var_os("UV_OFFLINE").is_some(), ..Self::default() };
        for place in env::var("UV_FIND_LINKS").unwrap_or_default().split_terminator(',') {
            settings.wheels.set("find-links", place, &[project]);
        }
        for file in settings_files(project) {
            // uv itself reports a file that it needs and cannot read.
            let Ok(table) = read_table(&file) else { continue };
            let folder = file.parent().unwrap_or(project);
            if !file.ends_with(PYPROJECT) {
                settings.add(&table, folder);
            } else if let Some(inner) = lookup(&table, "tool.uv").and_then(Value::as_table) {
                settings.add(inner, folder);
            }
        }
        settings
    }

    /// Takes the settings of a file in `folder`.
    fn add(&mut self, table: &Table, folder: &Path) {
        self.is_offline |= table.get("offline").and_then(Value::as_bool) == Some(true);
        let links = entries(table, "find-links").iter().chain(entries(table, "pip.find-links"));
        let indexes = entries(table, "index").iter().filter_map(|index| index.get("url"));
        for place in links.chain(indexes).filter_map(Value::as_str) {
            self.wheels.set("find-links", place, &[folder]);
        }
    }
}

fn settings_files(project: &Path) -> Vec<PathBuf> {
    let mut files = vec![PathBuf::from("/etc/uv/uv.toml")];
    let of_system = env::var_os("XDG_CONFIG_DIRS").unwrap_or_else(|| "/etc/xdg".into());
    files.extend(env::split_paths(&of_system).map(|folder| folder.join("uv/uv.toml")));
    files.extend(env::var_os("XDG_CONFIG_HOME").map(|folder| Path::new(&folder).join("uv/uv.toml")));
    files.extend(env::var_os("HOME").map(|home| Path::new(&home).join(".config/uv/uv.toml")));
    files.extend(env::var_os("UV_CONFIG_FILE").map(|file| project.join(file)));
    for folder in project.ancestors() {
        files.extend([folder.join("uv.toml"), folder.join(PYPROJECT)]);
    }
    files
}
