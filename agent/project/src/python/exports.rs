//! Has a lock file's own tool check that it is up to date, and say what is in it.

use std::path::Path;

use groundswell_release::problem::Problem;
use toml::{Table, Value};

use super::indexes::is_pypi;
use super::installer::Installer;
use super::listing::{Kind, Listing, entries, read, unreadable};
use super::programs::{Manager, Programs};
use super::requirements::{LocalPackage, Requirements};
use super::{plain_lock, refusal};

struct Exporter {
    manager: Manager,
    /// The arguments that fail for a stale lock file, unless the export does so itself.
    check: Option<&'static [&'static str]>,
    export: &'static [&'static str],
}

const POETRY: Exporter = Exporter {
    manager: Manager {
        name: "poetry",
        probe: &["help", "export"],
        packages: &["poetry>=2,<3", "poetry-plugin-export"],
    },
    check: None,
    export: &["export", "--with-credentials", "--no-interaction", "--no-ansi"],
};
const PDM: Exporter = Exporter {
    // The extra pins PDM's own dependencies, whose newest versions can break it.
    manager: Manager { name: "pdm", probe: &["--version"], packages: &["pdm[locked]>=2.29,<3"] },
    check: Some(&["lock", "--check"]),
    export: &["export", "--prod"],
};
const PIPENV: Exporter = Exporter {
    manager: Manager { name: "pipenv", probe: &["requirements", "--help"], packages: &["pipenv>=2024"] },
    check: Some(&["verify"]),
    export: &["requirements", "--hash"],
};

/// Returns the project's packages, without those for development, in a form that `installer` can take.
pub(super) fn requirements(listing: &Listing, installer: &Installer<'_>) -> Result<Requirements, Problem> {
    let programs = installer.programs;
    if let Some(constraints) = pins_without_export(listing, programs) {
        let warning = format!(
            "{} gives only versions, since its tool is missing or it has no [metadata]: nobody has checked \
             that it is up to date",
            listing.kind.file_name()
        );
        return Ok(Requirements { constraints, warnings: vec![warning], ..declared(listing)? });
    }
    let mut list = match listing.kind {
        Kind::Nothing => Requirements::default(),
        Kind::Split(name) => Requirements::parse(&format!("-r {name}"), &listing.root)?,
        Kind::Requirements => Requirements::parse(&read(&listing.file())?, &listing.root)?,
        Kind::Pipfile => return Err(needs_lock(listing, "pipenv")),
        Kind::Pyproject => of_pyproject(listing, programs)?,
        Kind::Pylock => of_pylock(listing.lock.clone(), &listing.root),
        Kind::Uv => of_uv(listing, installer)?,
        Kind::Poetry => POETRY.run(listing, programs)?,
        Kind::Pdm => of_pdm(listing, programs)?,
        Kind::Pipenv => PIPENV.run(listing, programs)?,
    };
    list.is_complete = listing.kind.is_lock();
    Ok(list)
}

/// Returns the versions of a simple lock file, but only if its tool cannot be asked.
fn pins_without_export(listing: &Listing, programs: &Programs<'_>) -> Option<Vec<String>> {
    let exporter = match listing.kind {
        Kind::Poetry => POETRY,
        Kind::Pdm => PDM,
        _ => return None,
    };
    let pins = plain_lock::pins(listing)?;
    if listing.lock.contains_key("metadata")
        && programs.provide(&exporter.manager, listing.kind.file_name()).is_ok()
    {
        return None;
    }
    Some(pins)
}

impl Exporter {
    fn print(&self, listing: &Listing, programs: &Programs<'_>) -> Result<String, Problem> {
        let lock = listing.kind.file_name();
        let fetched = programs.provide(&self.manager, lock)?;
        let run = |arguments: &[&str]| {
            let mut command = programs.manager(&self.manager, fetched.as_deref());
            command.args(arguments).env("POETRY_VIRTUALENVS_CREATE", "false");
            command.env("PDM_CHECK_UPDATE", "false").env("PIPENV_QUIET", "1");
            // PDM would make a virtual environment in the project.
            command.env("PDM_USE_VENV", "false").env("PDM_PYTHON", &programs.python.path);
            programs.tools.output(&format!("reading {lock}"), &mut command, &lock_again(self.manager.name))
        };
        if let Some(check) = self.check {
            run(check)?;
        }
        Ok(String::from_utf8_lossy_owned(run(self.export)?))
    }

    fn run(&self, listing: &Listing, programs: &Programs<'_>) -> Result<Requirements, Problem> {
        let mut lines = Vec::new();
        for line in self.print(listing, programs)?.lines() {
            // Pipenv writes a folder as the Pipfile does, which may look like a name in an index.
            let package = line.split(';').next().unwrap_or_default().trim();
            let name = package.split('[').next().unwrap_or_default();
            let is_folder = name.starts_with(char::is_alphanumeric)
                && !package.contains(['=', '@'])
                && listing.root.join(name).is_dir();
            lines.push(if is_folder { format!("./{line}") } else { line.to_owned() });
        }
        let mut list = Requirements::parse(&lines.join("\n"), &listing.root)?;
        // Exports name PyPI unasked. The user's mirror has the same files, as their hashes will show.
        list.indexes.main.take_if(|address| is_pypi(address));
        Ok(list)
    }
}

fn of_pdm(listing: &Listing, programs: &Programs<'_>) -> Result<Requirements, Problem> {
    // In pip's notation PDM exports no hashes beside a folder or a repository, nor which index a package is from.
    let all_have_hashes =
        entries(&listing.lock, "package").iter().all(|package| package.get("files").is_some());
    if all_have_hashes && listing.setting("tool.pdm.source").is_none() {
        return PDM.run(listing, programs);
    }
    let exporter = Exporter { export: &["export", "--prod", "--format=pylock"], ..PDM };
    of_exported_pylock(&exporter.print(listing, programs)?, listing)
}

fn of_uv(listing: &Listing, installer: &Installer<'_>) -> Result<Requirements, Problem> {
    let programs = installer.programs;
    let mut uv = programs.uv_for("uv.lock")?;
    uv.args(["export", "--no-dev", "--no-emit-project", "--no-header", "--color=never"]);
    programs.pip_settings.configure_uv(&mut uv);
    uv.env_remove("UV_PRERELEASE");

    let mut warnings = Vec::new();
    let range = listing.lock.get("requires-python").and_then(Value::as_str).unwrap_or("3");
    if let Some(python) = programs.find_python(range) {
        uv.args(["--locked", "--python"]).arg(python.path);
    } else {
        uv.arg("--frozen");
        warnings.push(format!(
            "uv.lock is used as it is: to check that it is up to date, uv needs Python {range} here (`uv python install`)"
        ));
    }

    // A pylock.toml has each file's address. That keeps a private package apart from its namesakes, but passes by a mirror.
    let packages = entries(&listing.lock, "package").iter();
    let is_all_public =
        packages.filter_map(|package| package.get("source")?.get("registry")?.as_str()).all(is_pypi);
    let needs_names = programs.pip_settings.replaces_pypi() || installer.target.uv_options().is_none();
    let by_name = is_all_public && needs_names;
    if !by_name {
        uv.arg("--format=pylock.toml");
    }
    let printed = programs.tools.output("reading uv.lock", &mut uv, &lock_again("uv"))?;
    let text = String::from_utf8_lossy(&printed);
    let list = if by_name {
        Requirements::parse(&text, &listing.root)?
    } else {
        of_exported_pylock(&text, listing)?
    };
    Ok(Requirements { warnings, ..list })
}

/// Its paths begin where the tool has run, also in a workspace.
fn of_exported_pylock(text: &str, listing: &Listing) -> Result<Requirements, Problem> {
    let lock = text.parse::<Table>().map_err(|error| unreadable(&listing.file(), &error))?;
    Ok(of_pylock(lock, &listing.project))
}

/// Sets the local folders of a pylock.toml apart, and makes the rest usable from any folder.
fn of_pylock(mut lock: Table, base: &Path) -> Requirements {
    // uv would compare it with this computer's Python. `check` has compared it with the machines'.
    lock.remove("requires-python");
    let mut local = Vec::new();
    if let Some(packages) = lock.get_mut("packages").and_then(Value::as_array_mut) {
        for mut package in std::mem::take(packages) {
            make_paths_absolute(&mut package, base);
            match as_local(&package) {
                Some(found) => local.push(found),
                None => packages.push(package),
            }
        }
    }
    Requirements { pylock: Some(lock.to_string()), local, ..Requirements::default() }
}

fn as_local(package: &Value) -> Option<LocalPackage> {
    let directory = package.get("directory")?;
    let below = directory.get("subdirectory").and_then(Value::as_str).unwrap_or_default();
    let folder = Path::new(directory.get("path")?.as_str()?).join(below).canonicalize().ok()?;
    let suffix = package.get("marker").and_then(Value::as_str).map(|marker| format!(" ; {marker}"));
    Some(LocalPackage { folder, suffix: suffix.unwrap_or_default() })
}

fn make_paths_absolute(value: &mut Value, base: &Path) {
    match value {
        Value::Array(values) => {
            for inner in values {
                make_paths_absolute(inner, base);
            }
        }
        Value::Table(table) => {
            if let Some(Value::String(path)) = table.get_mut("path") {
                *path = base.join(path.as_str()).display().to_string();
            }
            for (_, inner) in table {
                make_paths_absolute(inner, base);
            }
        }
        _ => {}
    }
}

fn of_pyproject(listing: &Listing, programs: &Programs<'_>) -> Result<Requirements, Problem> {
    // uv reads none of these, and would take a private package's namesake.
    let of_poetry = listing.setting("tool.poetry.dependencies").and_then(Value::as_table);
    let has_poetry_packages = of_poetry.is_some_and(|packages| packages.keys().any(|name| name != "python"));
    if has_poetry_packages || listing.setting("tool.poetry.source").is_some() {
        return Err(needs_lock(listing, "poetry"));
    }
    if listing.setting("tool.pdm.source").is_some() {
        return Err(needs_lock(listing, "pdm"));
    }
    if listing.setting("project").is_none() {
        return Ok(Requirements::default());
    }

    let is_dynamic = entries(&listing.pyproject, "project.dynamic").contains(&Value::from("dependencies"));
    let may_be_member =
        listing.project.ancestors().skip(1).any(|folder| folder.join(listing.kind.file_name()).exists());
    let has_uv_settings = listing.setting("tool.uv").is_some() || listing.project.join("uv.toml").exists();
    if is_dynamic || may_be_member || has_uv_settings {
        programs.uv_for("this pyproject.toml")?;
        return Ok(Requirements { pyproject: Some(listing.file()), ..Requirements::default() });
    }
    declared(listing)
}

/// Returns the `dependencies` of pyproject.toml.
fn declared(listing: &Listing) -> Result<Requirements, Problem> {
    let Some(dependencies) = listing.setting("project.dependencies") else {
        return Ok(Requirements::default());
    };
    let lines: Vec<String> =
        dependencies.clone().try_into().map_err(|error| unreadable(&listing.file(), &error))?;
    Requirements::parse(&lines.join("\n"), &listing.project)
}

fn needs_lock(listing: &Listing, manager: &str) -> Problem {
    refusal(format!("{} has no lock file", listing.kind.file_name()), lock_again(manager))
}

fn lock_again(manager: &str) -> String {
    format!("run `{manager} lock`, and commit the lock file")
}
