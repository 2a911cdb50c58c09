//! Tells which packages a Python project names for production, so that only a missing server is added.

use std::path::Path;

use toml::Value;

use crate::files::{read_or_empty, read_toml};

const LISTS: [&str; 5] = ["requirements.txt", "pyproject.toml", "Pipfile", "requirements", "setup.py"];
/// Lists may include each other in a circle.
const INCLUDED_MAX: usize = 20;

pub(super) fn has_list(folder: &Path) -> bool {
    LISTS.iter().any(|name| folder.join(name).exists())
}

pub(super) fn is_listed(folder: &Path, package: &str) -> bool {
    requirements(folder).iter().any(|line| {
        let line = line.trim().to_lowercase();
        let brings_uvicorn = line.starts_with("fastapi[standard") || line.starts_with("fastapi[all");
        let name = line.split(|letter: char| !letter.is_alphanumeric() && !"-_".contains(letter)).next();
        name == Some(package) || (package == "uvicorn" && brings_uvicorn)
    })
}

fn requirements(folder: &Path) -> Vec<String> {
    let mut lines = Vec::new();
    let top = ["requirements.txt", "requirements/production.txt", "requirements/prod.txt"]
        .into_iter()
        .find(|name| folder.join(name).is_file());
    let mut files = Vec::from_iter(top.map(str::to_owned));
    for _ in 0..INCLUDED_MAX {
        let Some(file) = files.pop() else { break };
        for line in read_or_empty(folder, &file).lines() {
            match line.strip_prefix("-r").and_then(|rest| rest.split_whitespace().next()) {
                Some(included) => {
                    files.push(Path::new(&file).with_file_name(included).to_string_lossy().into_owned());
                }
                None => lines.push(line.to_owned()),
            }
        }
    }

    let project = read_toml(folder, "pyproject.toml");
    let standard = project.get("project").and_then(|table| table.get("dependencies")?.as_array());
    lines.extend(standard.into_iter().flatten().filter_map(Value::as_str).map(str::to_owned));
    let poetry = project.get("tool").and_then(|tool| tool.get("poetry")?.get("dependencies"));
    let pipfile = read_toml(folder, "Pipfile");
    for table in [poetry, pipfile.get("packages")].into_iter().flatten().filter_map(Value::as_table) {
        lines.extend(table.keys().cloned());
    }
    lines
}
