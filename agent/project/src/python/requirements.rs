//! A list of packages in pip's notation. Its lines are sorted into settings, local folders and the rest, which is
//! passed on as it is written.

use std::path::{Path, PathBuf};

use groundswell_release::problem::Problem;
use serde::{Deserialize, Serialize};
use url::Url;

use super::indexes::Indexes;
use super::listing::read;
use super::refusal;

const INCLUDES_DEPTH_MAX: usize = 32;

#[derive(Clone, Default)]
pub(super) struct Requirements {
    pub packages: Vec<String>,
    pub constraints: Vec<String>,
    /// Lines like `--no-binary NAME`.
    pub options: Vec<String>,
    pub indexes: Indexes,
    pub local: Vec<LocalPackage>,
    /// A pyproject.toml whose dependencies are wanted too.
    pub pyproject: Option<PathBuf>,
    /// The text of a pylock.toml, which stands in for `packages`.
    pub pylock: Option<String>,
    /// Whether it names all that is needed, so that nothing may be added.
    pub is_complete: bool,
    pub warnings: Vec<String>,
}

/// A package in a folder of this computer, which changes without the list.
#[derive(Clone, Serialize, Deserialize)]
pub(super) struct LocalPackage {
    pub folder: PathBuf,
    /// Its extras and its condition, like `[fast] ; os_name == 'posix'`.
    pub suffix: String,
}

impl Requirements {
    /// Reads the text of a list whose paths begin at `base`.
    pub(super) fn parse(text: &str, base: &Path) -> Result<Self, Problem> {
        let mut list = Self::default();
        list.add_text(text, base, base, 0)?;
        Ok(list)
    }

    /// Reads the `add` of a definition in the folder `project`.
    pub(super) fn of_add(add: &[String], project: &Path) -> Self {
        let mut list = Self::default();
        for entry in add {
            let is_archive = [".whl", ".tar.gz", ".zip"].iter().any(|ending| entry.ends_with(ending));
            if is_archive && !entry.contains(['/', ':', '@']) {
                list.add_package(&format!("./{entry}"), project);
            } else {
                list.add_package(entry, project);
            }
        }
        list
    }

    /// Whether it names a folder or a file of this computer.
    pub(super) fn has_local_paths(&self) -> bool {
        !self.local.is_empty() || self.packages.iter().any(|line| line.contains("file://"))
    }

    pub(super) fn is_empty(&self) -> bool {
        self.packages.is_empty() && self.pyproject.is_none() && self.pylock.is_none()
    }

    /// Whether each line names one version, so that it means the same tomorrow.
    pub(super) fn is_pinned(&self) -> bool {
        let names_version = |line: &String| {
            let package = line.split(';').next().unwrap_or_default();
            package.contains("==") && !package.contains(['*', '/'])
        };
        self.local.is_empty() && self.pyproject.is_none() && self.packages.iter().all(names_version)
    }

    pub(super) fn has_hashes(&self) -> bool {
        self.packages.iter().any(|line| line.contains("--hash"))
    }

    /// `folder` is that of the list itself, where the lists that it includes are looked for.
    fn add_text(&mut self, text: &str, base: &Path, folder: &Path, depth: usize) -> Result<(), Problem> {
        for line in logical_lines(text) {
            if !line.starts_with('-') {
                self.add_package(&line, base);
                continue;
            }
            for option in line.replace(" --", "\n--").lines() {
                self.add_option(option, base, folder, depth)?;
            }
        }
        Ok(())
    }

    fn add_option(&mut self, option: &str, base: &Path, folder: &Path, depth: usize) -> Result<(), Problem> {
        let name_end =
            if option.starts_with("--") { option.find([' ', '=']).unwrap_or(option.len()) } else { 2 };
        let name = option.get(..name_end).unwrap_or_default().trim_start_matches('-');
        let written = option.get(name_end..).unwrap_or_default().trim_start_matches([' ', '=']).trim_end();
        let value =
            if written.starts_with(['"', '\'']) { written.trim_matches(['"', '\'']) } else { written };
        match name {
            // An editable package would only point to this computer.
            "e" | "editable" if value.contains(['/', ':']) || value.starts_with('.') => {
                self.add_package(value, base);
            }
            // A bare word is a folder here, and must not be taken for a name in an index.
            "e" | "editable" => self.add_package(&format!("./{value}"), base),
            "r" | "requirement" | "c" | "constraint" if value.contains("://") => {
                self.packages.push(option.to_owned());
            }
            "r" | "requirement" => self.include(&folder.join(value), base, depth)?,
            "c" | "constraint" => {
                let count_before = self.packages.len();
                self.include(&folder.join(value), base, depth)?;
                self.constraints.extend(self.packages.drain(count_before..));
            }
            // It is about pip's own workings.
            "use-feature" => {}
            _ => {
                let is_setting = self.indexes.set(name, value, &[folder, base]);
                if !is_setting {
                    self.options.push(option.to_owned());
                }
            }
        }
        Ok(())
    }

    fn include(&mut self, file: &Path, base: &Path, depth: usize) -> Result<(), Problem> {
        if depth == INCLUDES_DEPTH_MAX {
            return Err(refusal(format!("{} includes itself", file.display()), "correct it"));
        }
        self.add_text(&read(file)?, base, file.parent().unwrap_or(base), depth + 1)
    }

    fn add_package(&mut self, line: &str, base: &Path) {
        let end = [";", " --"].into_iter().filter_map(|mark| line.find(mark)).min().unwrap_or(line.len());
        let package = &line[..end];
        let extras =
            package.find('[').and_then(|start| package.get(start..=package.find(']')?)).unwrap_or_default();
        let Some(path) = local_path(&package.replacen(extras, "", 1), base) else {
            self.packages.push(line.to_owned());
            return;
        };
        let suffix = format!("{extras} {}", &line[end..]);
        if path.is_dir() {
            self.local.push(LocalPackage { folder: path, suffix });
        } else if package.contains("file:///") {
            self.packages.push(line.to_owned());
        } else {
            self.packages.push(file_url(&path) + &suffix);
        }
    }
}

/// Returns what a requirement like `../lib` or `lib @ file:///lib` names, if that is on this computer.
fn local_path(package: &str, base: &Path) -> Option<PathBuf> {
    let place = match package.split_once('@') {
        Some((name, place)) if !name.contains(['/', ':']) => place.trim(),
        _ => package.trim(),
    };
    // PDM and uv both write this for the project's folder.
    let place = place.replace("file:///${PROJECT_ROOT}", &file_url(base));
    if place.starts_with("file://") {
        let url = Url::parse(&place).ok()?;
        let mut fragments = url.fragment().unwrap_or_default().split('&');
        let mut path = url.to_file_path().ok()?;
        path.extend(fragments.find_map(|fragment| fragment.strip_prefix("subdirectory=")));
        return path.canonicalize().ok();
    }
    if !place.starts_with('.') && !place.starts_with("file:") && !place.contains('/') {
        return None;
    }
    base.join(place.trim_start_matches("file:").split('#').next()?).canonicalize().ok()
}

pub(super) fn file_url(path: &Path) -> String {
    Url::from_file_path(path).map_or_else(|()| path.display().to_string(), String::from)
}

/// Drops comments, joins continued lines, and fills in variables.
fn logical_lines(text: &str) -> Vec<String> {
    let text = text.replace('\t', " ");
    let mut joined = String::new();
    for line in text.lines() {
        let code = if line.starts_with('#') { "" } else { line.split(" #").next().unwrap_or_default() };
        match code.strip_suffix('\\') {
            Some(start) => joined.push_str(start),
            None => joined.extend([code, "\n"]),
        }
    }
    joined.lines().map(str::trim).filter(|line| !line.is_empty()).map(with_variables).collect()
}

/// Replaces each `${NAME}` that is set, as pip does.
fn with_variables(line: &str) -> String {
    let mut filled = line.to_owned();
    for (name, _) in line.split("${").skip(1).filter_map(|rest| rest.split_once('}')) {
        if let Ok(value) = std::env::var(name) {
            filled = filled.replace(&format!("${{{name}}}"), &value);
        }
    }
    filled
}
