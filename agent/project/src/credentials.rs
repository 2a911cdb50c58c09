//! Decides which of a project's files hold credentials, and so stay out of its release.
//!
//! A file that a program is likely to need, such as a lock file or a key for TLS, goes along. The release's build warns of it.

use std::path::Path;

use groundswell_release::contents::credentials::{is_credentials_file, is_of_installed_package};
use groundswell_release::disk::read_bounded;
use groundswell_units::text;

use crate::files::readable_entries;

const BYTES_MAX: usize = 1 << 20;

/// Returns whether the absolute `path` is a `.env` file or the like, an SSH key, or a tool's settings with a login.
pub(crate) fn stays_here(path: &Path) -> bool {
    !is_of_installed_package(path) && is_credentials_file(path, || read(path))
}

fn read(path: &Path) -> String {
    let bytes = read_bounded(path, BYTES_MAX).unwrap_or_default();
    // One letter in an old encoding must not hide a password.
    text::decode_lossy(&bytes).into_owned()
}

/// Returns the files below `folder` that stay here, sorted and relative to it.
pub(crate) fn below(folder: &Path) -> Vec<String> {
    let mut found = Vec::new();
    for entry in readable_entries(folder) {
        let path = entry.path();
        let name = entry.file_name().to_string_lossy().into_owned();
        if name == ".git" || is_of_installed_package(&path) {
            continue;
        }
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            found.extend(below(&path).iter().map(|inner| format!("{name}/{inner}")));
        } else if stays_here(&path) {
            found.push(name);
        }
    }
    found.sort();
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_stay_and_what_a_program_needs_goes() {
        let key = format!("-----BEGIN PRIVATE KEY-----\n{}", "A".repeat(64));
        let staying = [
            (".env-prod", ""),
            (".envrc", ""),
            (".flaskenv", "FLASK_APP=shop\nSTRIPE=hunter2"),
            (".npmrc", "//index.test/:_authToken=hunter2"),
            (".streamlit/secrets.toml", ""),
            ("deploy/id_ed25519", key.as_str()),
            ("prod.env", "DATABASE_URL=postgres://shop:hunter2@db"),
        ];
        let going = [
            (".env-example", "PASSWORD=change-me"),
            (".environment", ""),
            ("app.env", "PORT=1"),
            ("node_modules/a/.env", ""),
            ("tls.key", key.as_str()),
            ("web/.flaskenv", "# For flask run\nFLASK_APP=shop\n"),
            ("web/.npmrc", "always-auth=true\n//index.test/:_authToken=${TOKEN}"),
        ];
        let project = tempfile::tempdir().unwrap();
        for (path, content) in staying.into_iter().chain(going) {
            let path = project.path().join(path);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, content).unwrap();
        }
        assert_eq!(below(project.path()), staying.map(|(path, _)| path));
    }
}
