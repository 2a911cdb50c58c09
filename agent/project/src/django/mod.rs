//! Keeps Django from going online in debug mode, or with a key that its source contains.
//!
//! A release with Django gets a *guard*, `swell_django.py`, which Python loads at its start. That corrects the settings
//! after Django has read them, so it needs no change to the project. Where no guard can be put, the settings are read
//! here, and must be safe as they are written.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};

use groundswell_release::definition::{Definition, PYTHON_PACKAGES, Source, Volume};
use groundswell_release::problem::Problem;
use toml_edit::DocumentMut;

use crate::image::defaults;
use crate::recognition::{DjangoExposure, django_exposure};
use crate::{UNBUILT, files};

/// The guard reads the key that replaces a committed one from this variable.
pub const KEY_VARIABLE: &str = "GENERATED_SECRET_KEY";
/// The guard's folder in a release.
pub const FOLDER: &str = ".swell-django";
/// The folder of installed packages that has this file has Django.
pub const MARK: &str = "django/conf/__init__.py";
const GUARD: [(&str, &[u8]); 2] = [
    ("swell_django.py", include_bytes!("swell_django.py")),
    ("swell_django.pth", include_bytes!("swell_django.pth")),
];
/// This file in the guard's folder holds a [`WantedKey`].
const WANTED_KEY: &str = "wanted-key";
const SETTINGS_VARIABLE: &str = "DJANGO_SETTINGS_MODULE";
const DEBUG_CONSENT: &str = "ALLOW_DJANGO_DEBUG";
const SERVERS: [&str; 7] = ["daphne", "granian", "gunicorn", "hypercorn", "python", "uvicorn", "uwsgi"];

/// A release's need for [`KEY_VARIABLE`].
pub struct WantedKey {
    /// The settings have no key of their own, and take it from this variable.
    pub unless_set: Option<String>,
}

impl WantedKey {
    pub fn of(tree: &Path) -> Option<Self> {
        let name = fs::read_to_string(tree.join(FOLDER).join(WANTED_KEY)).ok()?;
        Some(Self { unless_set: if name.is_empty() { None } else { Some(name) } })
    }
}

fn exposure_of(tree: &Path, definition: &Definition) -> Option<DjangoExposure> {
    django_exposure(tree, definition.environment.get(SETTINGS_VARIABLE).map(String::as_str))
}

/// Adds the guard to a tree whose Python packages are installed, if it uses Django.
pub(crate) fn guard_program(tree: &Path, definition: &Definition) -> Result<(), Problem> {
    let sites = files::readable_entries(&tree.join(PYTHON_PACKAGES));
    let is_installed = sites.iter().any(|site| site.path().join(MARK).exists());
    let exposure = exposure_of(tree, definition);
    if !is_installed && exposure.is_none() {
        return Ok(());
    }
    let unless_set = exposure.and_then(|exposure| exposure.key_variable);
    let is_given = unless_set.as_ref().is_some_and(|name| definition.environment.contains_key(name));
    write_guard(tree, if is_given { None } else { Some(WantedKey { unless_set }) })
}

/// Adds the guard to a container's tree, and returns a definition that mounts it into each of `sites`: the folders of
/// packages in which its image has Django.
pub(crate) fn guard_container(
    tree: &Path,
    definition: &str,
    sites: &BTreeSet<PathBuf>,
) -> Result<String, Problem> {
    let mut document: DocumentMut = definition
        .parse()
        .map_err(|error| Problem::bad_input(UNBUILT, format!("{error}"), "correct the definition"))?;
    for site in sites {
        for (name, _) in GUARD {
            let source = Source::Files(Path::new(FOLDER).join(name));
            defaults::add_unless_covered(
                &mut document,
                &Volume::new(source, &site.join(name).to_string_lossy(), true),
            );
        }
    }
    // An image chooses its settings itself, so nothing is known of their key.
    write_guard(tree, Some(WantedKey { unless_set: None }))?;
    Ok(document.to_string())
}

fn write_guard(tree: &Path, wanted: Option<WantedKey>) -> Result<(), Problem> {
    let folder = tree.join(FOLDER);
    fs::create_dir_all(&folder).map_err(|error| Problem::writing(&folder, &error))?;
    for (name, content) in GUARD {
        files::write(&folder.join(name), content)?;
    }
    let Some(wanted) = wanted else { return Ok(()) };
    files::write(&folder.join(WANTED_KEY), wanted.unless_set.unwrap_or_default().as_bytes())
}

/// Refuses a Django project without a guard, unless its settings are known to be safe.
pub fn refuse_unguarded(tree: &Path, definition: &Definition) -> Result<(), Problem> {
    let Some(command) = definition.runs.command().map(|words| words.join(" ")) else { return Ok(()) };
    let may_run_django = tree.join("manage.py").exists() || SERVERS.iter().any(|name| command.contains(name));
    if !may_run_django || definition.container().is_some() || tree.join(FOLDER).exists() {
        return Ok(());
    }
    let Some(exposure) = exposure_of(tree, definition) else { return Ok(()) };
    let allows_debug = definition.environment.get(DEBUG_CONSENT).is_some_and(|value| value == "1");

    let (why, todo) = if let Some(path) = exposure.debug_file
        && !allows_debug
    {
        (
            format!("{path} may turn DEBUG on, and then error pages show code and secrets to anyone"),
            "end the settings with `DEBUG = False`".to_owned(),
        )
    } else if let Some(path) = exposure.key_file {
        (
            format!("{path} contains a SECRET_KEY, with which its readers can forge sessions"),
            "write `SECRET_KEY = os.environ[\"SECRET_KEY\"]` instead, and give it with `swell env set`"
                .to_owned(),
        )
    } else if let Some(why) = exposure.unread {
        (
            format!("{why}, so DEBUG may be on, or SECRET_KEY a committed one"),
            format!("name a module as {SETTINGS_VARIABLE} in [environment], and set both in its last lines"),
        )
    } else {
        return Ok(());
    };
    let todo =
        format!("{todo}; or build it with `swell deploy` and dependencies = \"python\", which sees to that");
    Err(Problem::refused("cannot put this Django project online", why, todo))
}

#[cfg(test)]
mod tests;
