//! A folder and its `package.json`.

use std::path::{Path, PathBuf};

use groundswell_release::problem::Problem;
use groundswell_units::text;
use serde_json::Value;

use super::refusal;
use crate::files;

pub(super) const MANIFEST: &str = "package.json";
pub(super) const REQUIRED: &str = "dependencies";
pub(super) const OPTIONAL: &str = "optionalDependencies";
pub(super) const DEVELOPMENT: &str = "devDependencies";
pub(super) const PEERS: &str = "peerDependencies";

#[derive(Clone)]
pub(super) struct Package {
    pub folder: PathBuf,
    /// An object, or null if the folder has no manifest.
    pub manifest: Value,
}

impl Package {
    pub(super) fn read(folder: &Path) -> Result<Self, Problem> {
        let path = folder.join(MANIFEST);
        if !path.exists() {
            return Ok(Self { folder: folder.to_owned(), manifest: Value::Null });
        }
        let bytes = std::fs::read(&path).map_err(|error| Problem::reading(&path, &error))?;
        // npm, too, reads a manifest with a malformed letter.
        let fields = serde_json::from_str(&text::decode_lossy(&bytes))
            .map_err(|error| refusal(format!("{} cannot be read: {error}", path.display()), "correct it"))?;
        Ok(Self { folder: folder.to_owned(), manifest: Value::Object(fields) })
    }

    pub(super) fn write(&self) -> Result<(), Problem> {
        files::write(&self.folder.join(MANIFEST), format!("{:#}\n", self.manifest).as_bytes())
    }

    pub(super) fn name(&self) -> &str {
        self.manifest["name"].as_str().unwrap_or("the project")
    }

    pub(super) fn script(&self, name: &str) -> Option<&str> {
        self.manifest["scripts"][name].as_str()
    }

    /// Returns the names and texts in a table such as `dependencies`.
    pub(super) fn table(&self, key: &str) -> Vec<(&str, &str)> {
        let entries = self.manifest[key].as_object().into_iter().flatten();
        entries.filter_map(|(name, text)| Some((name.as_str(), text.as_str()?))).collect()
    }

    /// Returns all that is installed for it where it is developed, as names and ranges.
    pub(super) fn all_dependencies(&self) -> Vec<(&str, &str)> {
        [REQUIRED, OPTIONAL, DEVELOPMENT].into_iter().flat_map(|key| self.table(key)).collect()
    }

    /// Returns its programs, as names and files.
    pub(super) fn programs(&self) -> Vec<(String, PathBuf)> {
        let mut listed = self.table("bin");
        if let Some(file) = self.manifest["bin"].as_str() {
            listed.push((self.name(), file));
        }
        let mut found = Vec::new();
        for (name, file) in listed {
            found.push((name.rsplit('/').next().unwrap_or(name).to_owned(), self.folder.join(file)));
        }
        if let Some(folder) = self.manifest["directories"]["bin"].as_str()
            && found.is_empty()
        {
            for entry in files::readable_entries(&self.folder.join(folder)) {
                found.push((entry.file_name().to_string_lossy().into_owned(), entry.path()));
            }
        }
        found
    }
}

/// Returns all strings in a value, however deep.
pub(super) fn strings(value: &Value) -> Vec<&str> {
    match value {
        Value::String(text) => vec![text.as_str()],
        Value::Array(items) => items.iter().flat_map(strings).collect(),
        Value::Object(fields) => fields.values().flat_map(strings).collect(),
        _ => Vec::new(),
    }
}
