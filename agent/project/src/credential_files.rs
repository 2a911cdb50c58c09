//! Finds the files in a project's folder that have credentials.

use std::path::Path;

use groundswell_release::contents::credentials::{
    Credential, is_credentials_file, is_of_installed_package, read_searched,
};
use groundswell_release::disk::open_regular;
use groundswell_units::text;

use crate::files::readable_entries;

/// Returns whether the absolute `path` is a `.env` file or the like, an SSH key, or a tool's settings with a login.
pub(crate) fn stays_here(path: &Path) -> bool {
    !is_of_installed_package(path)
        && is_credentials_file(path, || text::decode_lossy(&read(path)).into_owned())
}

/// Returns the credential that the file at the absolute `path` has.
pub(crate) fn in_file(path: &Path) -> Option<Credential> {
    Credential::of(path, &read(path))
}

/// What cannot be read here is reported when it is copied.
fn read(path: &Path) -> Vec<u8> {
    let Ok(file) = open_regular(path) else { return Vec::new() };
    let bytes = file.metadata().map_or(0, |metadata| metadata.len());
    read_searched(file, bytes).unwrap_or_default()
}

/// Returns the files below `folder` for which `counts` holds, sorted and relative to it.
pub(crate) fn below(folder: &Path, counts: &dyn Fn(&Path) -> bool) -> Vec<String> {
    let mut found = Vec::new();
    for entry in readable_entries(folder) {
        let path = entry.path();
        let name = entry.file_name().to_string_lossy().into_owned();
        if name == ".git" || is_of_installed_package(&path) {
            continue;
        }
        if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
            found.extend(below(&path, counts).iter().map(|inner| format!("{name}/{inner}")));
        } else if counts(&path) {
            found.push(name);
        }
    }
    found.sort();
    found
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_the_customary_files_stay_before_a_build() {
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
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, content).unwrap();
        }
        assert_eq!(below(project.path(), &stays_here), staying.map(|(path, _)| path));
    }
}
