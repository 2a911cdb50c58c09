//! Reads which packages a Python project needs, whichever tool keeps its list.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use groundswell_terminal::failure::{CliError, Code};
use toml::{Table, Value};

use super::files::{read_or_empty, read_toml};
use super::tools::Tools;
use super::{UNBUILT, files};

/// Returns the project's packages as arguments of pip. Files that those name may be written into `scratch`.
pub(super) fn requirements(project: &Path, scratch: &Path, tools: &Tools) -> Result<Vec<OsString>, CliError> {
    let has = |name: &str| project.join(name).is_file();
    let file = scratch.join("requirements.txt");
    if has("requirements.txt") {
        return Ok(vec!["-r".into(), "requirements.txt".into()]);
    }
    if has("uv.lock") {
        let mut uv = Tools::command("uv", project);
        uv.args(["export", "--frozen", "--no-dev", "--no-hashes", "--no-emit-project", "--output-file"])
            .arg(&file);
        tools.run("reading uv.lock", &mut uv, "see whether `uv export` works")?;
        return Ok(vec!["-r".into(), file.into()]);
    }

    let Listed { wanted, locked } = listed(project).map_err(|NeedsExport { name, export }| {
        let why = format!("{name} has no lock file, or names packages by their place");
        let todo = format!("lock it, or write command = \"{export} > requirements.txt\" in [build]");
        CliError::new(Code::BadInput, UNBUILT, why, todo)
    })?;
    files::write(&file, locked.join("\n").as_bytes())?;
    let mut arguments: Vec<OsString> = wanted.into_iter().map(OsString::from).collect();
    if !arguments.is_empty() {
        // As constraints, the locked versions add no package.
        arguments.extend(["-c".into(), file.into()]);
    }
    Ok(arguments)
}

/// The packages of a project, as pip writes requirements.
#[derive(Debug, PartialEq)]
struct Listed {
    wanted: Vec<String>,
    /// The versions of all that may be needed.
    locked: Vec<String>,
}

/// A list of packages that only its own tool can translate.
struct NeedsExport {
    /// The name of the file.
    name: &'static str,
    /// The command that translates it.
    export: &'static str,
}

/// Reads the packages from a `Pipfile` or a `pyproject.toml`, and their lock files.
fn listed(project: &Path) -> Result<Listed, NeedsExport> {
    if project.join("Pipfile").is_file() {
        let wanted = pipfile_requirements(&read_or_empty(project, "Pipfile.lock"))
            .ok_or(NeedsExport { name: "Pipfile", export: "pipenv requirements" })?;
        return Ok(Listed { wanted, locked: Vec::new() });
    }

    let table = read_toml(project, "pyproject.toml");
    let locks = ["poetry.lock", "pdm.lock"].map(|name| read_toml(project, name));
    let locked: Vec<String> = locks.iter().flat_map(locked_versions).collect();
    let standard = table.get("project").and_then(|project| project.get("dependencies")?.as_array());
    let poetry = table.get("tool").and_then(|tool| tool.get("poetry")?.get("dependencies")?.as_table());
    let wanted = match (standard, poetry) {
        (Some(standard), _) => standard.iter().filter_map(Value::as_str).map(str::to_owned).collect(),
        (None, Some(poetry)) => match poetry_requirements(poetry) {
            Some(wanted) if wanted.is_empty() || !locked.is_empty() => wanted,
            _ => return Err(NeedsExport { name: "pyproject.toml", export: "poetry export" }),
        },
        (None, None) => Vec::new(),
    };
    Ok(Listed { wanted, locked })
}

fn with_extras<'a>(name: &str, extras: impl Iterator<Item = &'a str>) -> String {
    let extras: Vec<_> = extras.collect();
    if extras.is_empty() { name.to_owned() } else { format!("{name}[{}]", extras.join(",")) }
}

/// Reads a `Pipfile.lock`. Returns `None` if it is invalid, or has a package without a version.
fn pipfile_requirements(lock: &str) -> Option<Vec<String>> {
    let lock: serde_json::Value = serde_json::from_str(lock).ok()?;
    let mut requirements = Vec::new();
    for (name, package) in lock["default"].as_object()? {
        let version = package["version"].as_str()?;
        let extras = package["extras"].as_array().into_iter().flatten().filter_map(serde_json::Value::as_str);
        let markers = package["markers"].as_str().map(|markers| format!("; {markers}")).unwrap_or_default();
        requirements.push(with_extras(name, extras) + version + &markers);
    }
    Some(requirements)
}

/// Reads Poetry's dependencies without their versions, which it has its own way to write. Returns `None` if a package
/// does not come from an index.
fn poetry_requirements(dependencies: &Table) -> Option<Vec<String>> {
    let mut requirements = Vec::new();
    for (name, package) in dependencies {
        let is_optional = package.get("optional") == Some(&true.into());
        if name == "python" || is_optional {
            continue;
        }
        if ["git", "path", "url"].iter().any(|place| package.get(place).is_some()) {
            return None;
        }
        let extras =
            package.get("extras").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
        let markers = package.get("markers").and_then(Value::as_str).map(|markers| format!("; {markers}"));
        requirements.push(with_extras(name, extras) + &markers.unwrap_or_default());
    }
    Some(requirements)
}

/// Returns a constraint for each package in a lock file of Poetry or PDM.
fn locked_versions(lock: &Table) -> Vec<String> {
    let mut versions_by_name = BTreeMap::<&str, Vec<&str>>::new();
    for package in lock.get("package").and_then(Value::as_array).into_iter().flatten() {
        if let [Some(name), Some(version)] = ["name", "version"].map(|key| package.get(key)?.as_str()) {
            versions_by_name.entry(name).or_default().push(version);
        }
    }
    versions_by_name.into_iter().map(|(name, versions)| constraint(name, versions)).collect()
}

/// Pins a package to its version. One that has a version for each Python gets their range.
fn constraint(name: &str, mut versions: Vec<&str>) -> String {
    let numbers =
        |version: &&str| version.split('.').map(|part| part.parse().unwrap_or(0)).collect::<Vec<u64>>();
    versions.sort_by_key(numbers);
    versions.dedup();
    match versions[..] {
        [first, .., last] => format!("{name}>={first},<={last}"),
        _ => format!("{name}=={}", versions[0]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(files: &[(&str, &str)]) -> Option<String> {
        let folder = tempfile::tempdir().unwrap();
        for (name, text) in files {
            std::fs::write(folder.path().join(name), text).unwrap();
        }
        listed(folder.path())
            .ok()
            .map(|listed| format!("{} | {}", listed.wanted.join(" "), listed.locked.join(" ")))
    }

    #[test]
    fn lock_files_of_other_tools_fix_the_versions() {
        let poetry = (
            "pyproject.toml",
            "[tool.poetry.dependencies]\npython = '^3.9'\nflask = { version = '^3', extras = ['async'] }",
        );
        let lock = (
            "poetry.lock",
            "package = [{ name = 'flask', version = '3.0.1' }, { name = 'n', version = '2.10' }, { name = 'n', version = '2.9' }]",
        );
        assert_eq!(of(&[poetry, lock]).unwrap(), "flask[async] | flask==3.0.1 n>=2.9,<=2.10");
        assert_eq!(of(&[poetry]), None);
        let standard = ("pyproject.toml", "project.dependencies = ['flask>=3']");
        assert!(of(&[standard, lock]).unwrap().starts_with("flask>=3 | flask==3.0.1"));
        let pipfile = (
            "Pipfile.lock",
            r#"{"default":{"flask":{"version":"==3.0.1","markers":"os_name=='posix'"}},"develop":{"a":{}}}"#,
        );
        assert_eq!(of(&[("Pipfile", ""), pipfile]).unwrap(), "flask==3.0.1; os_name=='posix' | ");
    }
}
