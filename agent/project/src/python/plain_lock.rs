//! Holds a project to the versions in a lock file that its tool cannot export, as on a computer without a network.

use std::collections::BTreeMap;

use super::listing::{Listing, entries};

/// Returns `NAME==VERSION` for each package, or `None` unless each has one version, no hashes, and the default index.
pub(super) fn pins(listing: &Listing) -> Option<Vec<String>> {
    listing.setting("project.dependencies")?;
    let tool_settings = ["tool.poetry.source", "tool.poetry.dependencies", "tool.pdm.source"];
    if tool_settings.into_iter().any(|path| listing.setting(path).is_some()) {
        return None;
    }
    let mut versions = BTreeMap::new();
    for package in entries(&listing.lock, "package") {
        if ["source", "git", "path", "url"].into_iter().any(|place| package.get(place).is_some()) {
            return None;
        }
        // Hashes must hold, and only the lock file's own tool may pass them on.
        if package.get("files").and_then(toml::Value::as_array).is_some_and(|files| !files.is_empty()) {
            return None;
        }
        let version = package.get("version")?.as_str()?;
        let earlier = versions.insert(package.get("name")?.as_str()?, version);
        if earlier.is_some_and(|earlier| earlier != version) {
            return None;
        }
    }
    if versions.is_empty() {
        return None;
    }
    Some(versions.iter().map(|(name, version)| format!("{name}=={version}")).collect())
}
