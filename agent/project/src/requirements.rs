//! Reads which packages a Python project needs, whichever tool keeps its list.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::Path;

use groundswell_terminal::failure::{CliError, Code};
use toml::{Table, Value};

use super::recognition::{read, read_toml};
use super::tools::Tools;
use super::{UNBUILT, files};

/// As arguments of pip.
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
    let Listed { wanted, locked } = listed(project).map_err(|(name, export)| {
        let why = format!("{name} has no lock file, or names packages by their place");
        let todo = format!("lock it, or write command = \"{export} > requirements.txt\" in [build]");
        CliError::new(Code::BadInput, UNBUILT, why, todo)
    })?;
    files::write(&file, locked.join("\n").as_bytes(), false)?;
    let constraints = (!wanted.is_empty()).then(|| ["-c".into(), file.into()]);
    Ok(wanted.into_iter().map(OsString::from).chain(constraints.into_iter().flatten()).collect())
}

#[derive(Debug, PartialEq)]
struct Listed {
    wanted: Vec<String>,
    /// The versions of all that may be needed.
    locked: Vec<String>,
}

/// Fails with a file, and the command that translates it.
fn listed(project: &Path) -> Result<Listed, (&'static str, &'static str)> {
    if project.join("Pipfile").is_file() {
        let wanted = of_pipfile(&read(project, "Pipfile.lock")).ok_or(("Pipfile", "pipenv requirements"))?;
        return Ok(Listed { wanted, locked: Vec::new() });
    }
    let table = read_toml(project, "pyproject.toml");
    let locks = ["poetry.lock", "pdm.lock"].map(|name| read_toml(project, name));
    let locked: Vec<String> = locks.iter().flat_map(of_lock).collect();
    let standard = table.get("project").and_then(|project| project.get("dependencies")?.as_array());
    let poetry = table.get("tool").and_then(|tool| tool.get("poetry")?.get("dependencies")?.as_table());
    let wanted = match (standard, poetry) {
        (None, Some(poetry)) => of_poetry(poetry)
            .filter(|all| all.is_empty() || !locked.is_empty())
            .ok_or(("pyproject.toml", "poetry export"))?,
        _ => standard.into_iter().flatten().filter_map(|one| Some(one.as_str()?.to_owned())).collect(),
    };
    Ok(Listed { wanted, locked })
}

fn with_extras<'a>(name: &str, extras: impl Iterator<Item = &'a str>) -> String {
    let extras: Vec<_> = extras.collect();
    if extras.is_empty() { name.to_owned() } else { format!("{name}[{}]", extras.join(",")) }
}

fn of_pipfile(lock: &str) -> Option<Vec<String>> {
    let lock: serde_json::Value = serde_json::from_str(lock).ok()?;
    let line = |(name, one): (&String, &serde_json::Value)| {
        let extras = one["extras"].as_array().into_iter().flatten().filter_map(serde_json::Value::as_str);
        let markers = one["markers"].as_str().map(|markers| format!("; {markers}")).unwrap_or_default();
        Some(with_extras(name, extras) + one["version"].as_str()? + &markers)
    };
    lock["default"].as_object()?.iter().map(line).collect()
}

/// Without versions, since Poetry has its own way to write them.
fn of_poetry(dependencies: &Table) -> Option<Vec<String>> {
    let line = |(name, one): (&String, &Value)| {
        let extras =
            one.get("extras").and_then(Value::as_array).into_iter().flatten().filter_map(Value::as_str);
        let markers = one.get("markers").and_then(Value::as_str).map(|markers| format!("; {markers}"));
        let is_indexed = ["git", "path", "url"].iter().all(|place| one.get(place).is_none());
        is_indexed.then(|| with_extras(name, extras) + &markers.unwrap_or_default())
    };
    let is_needed =
        |(name, one): &(&String, &Value)| *name != "python" && one.get("optional") != Some(&true.into());
    dependencies.iter().filter(is_needed).map(line).collect()
}

/// A package that has a version for each Python gets their range.
fn of_lock(lock: &Table) -> Vec<String> {
    let mut all = BTreeMap::<&str, Vec<&str>>::new();
    for one in lock.get("package").and_then(Value::as_array).into_iter().flatten() {
        if let [Some(name), Some(version)] = ["name", "version"].map(|key| one.get(key)?.as_str()) {
            all.entry(name).or_default().push(version);
        }
    }
    let numbers =
        |version: &&str| version.split('.').map(|part| part.parse().unwrap_or(0)).collect::<Vec<u64>>();
    let line = |(name, mut versions): (&str, Vec<&str>)| {
        versions.sort_by_key(numbers);
        versions.dedup();
        match versions[..] {
            [first, .., last] => format!("{name}>={first},<={last}"),
            _ => format!("{name}=={}", versions[0]),
        }
    };
    all.into_iter().map(line).collect()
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
