use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use groundswell_api::calls::Platform;
use groundswell_release::observer::Unobserved;
use groundswell_release::problem::Problem;
use tempfile::TempDir;

use super::installer::Installer;
use super::layout;
use super::listing::{Kind, Listing};
use super::packages::Packages;
use super::programs::Programs;
use super::requirements::Requirements;
use super::target::Target;
use super::uv_settings::UvSettings;
use super::versions::Wishes;
use crate::cache;
use crate::tools::Tools;

const MAKE_WHEELS: &str = r#"
import os, zipfile
os.mkdir("wheels")
wheels = ("tiny", 1, "base"), ("tiny", 2, "base"), ("base", 1, ""), ("server", 1, "tiny"), ("server", 2, "tiny>1")
for name, version, needs in wheels:
    info = f"{name}-{version}.dist-info"
    with zipfile.ZipFile(f"wheels/{name}-{version}-py3-none-any.whl", "w") as wheel:
        wheel.writestr(f"{name}.py", "def main(): pass")
        needs = needs and f"Requires-Dist: {needs}\n"
        wheel.writestr(f"{info}/METADATA", f"Metadata-Version: 2.1\nName: {name}\nVersion: {version}\n{needs}")
        wheel.writestr(f"{info}/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        wheel.writestr(f"{info}/entry_points.txt", f"[console_scripts]\n{name} = {name}:main\n")
        wheel.writestr(f"{info}/RECORD", "")
"#;
/// A build backend for the package `extra`, which needs nothing from an index.
const BACKEND: &str = r#"
import zipfile
def build_wheel(folder, *others):
    name = "extra-1-py3-none-any.whl"
    with zipfile.ZipFile(f"{folder}/{name}", "w") as wheel:
        wheel.write("extra.py")
        wheel.writestr("extra-1.dist-info/METADATA", "Metadata-Version: 2.1\nName: extra\nVersion: 1\n")
        wheel.writestr("extra-1.dist-info/WHEEL", "Wheel-Version: 1.0\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
        wheel.writestr("extra-1.dist-info/RECORD", "")
    return name
"#;
const OFFLINE: &str = "--no-index\n--find-links wheels\n";
const PROJECT: &str =
    "[project]\nname = 'shop'\nversion = '1'\nrequires-python = '>=3.8'\ndependencies = ['tiny<2']\n";

struct Project {
    folder: PathBuf,
    uv: &'static str,
    _scratch: TempDir,
}

impl Project {
    fn new() -> Self {
        let scratch = tempfile::tempdir().unwrap();
        Self { folder: scratch.path().canonicalize().unwrap(), uv: "uv", _scratch: scratch }
    }

    fn with_wheels() -> Self {
        let project = Self::new();
        project.run(Command::new("python3").args(["-c", MAKE_WHEELS]));
        project
    }

    /// Fills `folder` with new wheels, whose modules end with `statement`.
    fn build_wheels(&self, folder: &str, statement: &str) {
        let _ = fs::remove_dir_all(self.folder.join(folder));
        let script = MAKE_WHEELS.replace("wheels", folder).replace("pass", statement);
        self.run(Command::new("python3").arg("-c").arg(script));
    }

    fn lock_with_uv(&self, wheels: &str) {
        self.write(
            "pyproject.toml",
            &format!("{PROJECT}[tool.uv]\nno-index = true\nfind-links = ['{wheels}']"),
        );
        self.run(Command::new("uv").args(["lock", "--offline"]));
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.folder.join(name)).unwrap()
    }

    fn write(&self, name: &str, text: &str) {
        let file = self.folder.join(name);
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, text).unwrap();
    }

    fn run(&self, command: &mut Command) {
        let output = command.current_dir(&self.folder).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }

    /// Installs into `site` for Python 3.13 on `processor`, or without uv for this computer. Returns the versions.
    fn install(&self, processor: Option<&str>, add: &[&str]) -> Result<String, Problem> {
        let tools = Tools::new(std::sync::Arc::new(Unobserved));
        let listing = Listing::find(&self.folder)?;
        let mut programs = Programs::without_uv(&self.folder, &tools)?;
        programs.pip_settings = Requirements::parse(OFFLINE, &self.folder)?.indexes;
        let mut target = Target::this_computer(&programs.python);
        if let Some(processor) = processor {
            programs.uv = Some(self.uv.into());
            let machine =
                Platform { processor: processor.into(), python: Some("3.13".into()), ..Platform::default() };
            target = Target::of_machines(&[machine], &Wishes::read(&listing)?)?.into_values().next().unwrap();
        }
        let installer = Installer { programs: &programs, python: &programs.python, target: &target };
        let add: Vec<String> = add.iter().map(ToString::to_string).collect();
        let site = self.folder.join("site");
        let _ = fs::remove_dir_all(&site);
        let packages = Packages {
            listing: &listing,
            add: &add,
            installer: &installer,
            copy_folder: Some(&cache::copy_out),
        };
        packages.install(&site, Path::new(".."))?;
        Ok(layout::pins(&site).join(" "))
    }
}

#[test]
fn a_python_list_that_cannot_be_read_is_an_error() {
    for name in ["pyproject.toml", "poetry.lock", "uv.lock", "pdm.lock", "Pipfile.lock", "pylock.toml"] {
        let project = Project::new();
        project.write(name, "<<<<<<< HEAD");
        assert!(Listing::find(&project.folder).is_err_and(|error| error.why.contains(name)), "{name}");
    }
}

#[test]
fn only_a_member_has_the_lock_file_of_a_uv_workspace() {
    let project = Project::new();
    project.write("pyproject.toml", "tool.uv.workspace = { members = ['apps/*'], exclude = ['apps/old'] }");
    project.write("uv.lock", "");
    for (folder, kind) in [("apps/web", Kind::Uv), ("apps/old", Kind::Pyproject), ("other", Kind::Pyproject)]
    {
        project.write(&format!("{folder}/pyproject.toml"), PROJECT);
        assert_eq!(Listing::find(&project.folder.join(folder)).unwrap().kind, kind);
    }
}

#[test]
fn requirements_are_followed_into_other_files_and_folders() {
    let project = Project::new();
    project.write("lib/setup.py", "");
    project.write("lists/base.txt", "-c limits.txt\nlib==1 \\\n --hash=sha256:0 # why\n");
    project.write("lists/limits.txt", "six<2");
    let list =
        Requirements::parse("-r lists/base.txt\n-e lib[fast]\n-i https://a.test", &project.folder).unwrap();
    assert_eq!(list.packages, ["lib==1  --hash=sha256:0"]);
    assert_eq!(list.constraints, ["six<2"]);
    assert_eq!(list.local[0].folder, project.folder.join("lib"));
    assert_eq!(list.indexes.main.as_deref(), Some("https://a.test"));

    project.write("loop.txt", "-r loop.txt");
    assert!(Requirements::parse("-r loop.txt", &project.folder).is_err());
    assert!(Requirements::parse("-r missing.txt", &project.folder).is_err());
}

#[test]
fn a_machine_keeps_the_bytecode_of_the_releases_that_it_has() {
    let project = Project::new();
    let packages = project.folder.join("slots/new/.packages");
    layout::write_start_files(&packages).unwrap();
    project.write("slots/new/.packages/tiny.py", "");
    let removed = format!("cache/swell.bytecode{}/slots/old/tiny.pyc", project.folder.display());
    project.write(&removed, "");

    let mut python = Command::new("python3");
    python.env("PYTHONPATH", &packages).env("PYTHONDONTWRITEBYTECODE", "1");
    python.env("CACHE_DIRECTORY", project.folder.join("cache"));
    project.run(python.args(["-c", "import os, tiny; assert os.path.exists(tiny.__spec__.cached)"]));
    assert!(!packages.join("__pycache__").exists());
    assert!(!project.folder.join(removed).exists());
}

#[test]
fn only_the_machines_own_programs_find_its_packages() {
    let project = Project::new();
    let packages = project.folder.join("release/.packages");
    layout::write_start_files(&packages).unwrap();
    let finds_them = "import site, sys; found = bool(set(site.getsitepackages()) & set(sys.path))";
    project.write("release/server.py", &format!("{finds_them}; assert not found"));
    project.write("usr/bin/tool", &format!("{finds_them}; assert found"));

    for script in ["release/server.py", "usr/bin/tool"] {
        project.run(Command::new("python3").env("PYTHONPATH", &packages).arg(project.folder.join(script)));
    }
}

#[test]
#[ignore = "needs package managers"]
fn pip_alone_installs_from_a_folder_of_wheels() {
    let project = Project::with_wheels();
    project.write("requirements.txt", &format!("{OFFLINE}tiny==1"));
    assert_eq!(project.install(None, &["server"]).unwrap(), "base==1 server==1 tiny==1");
    let script = fs::read_to_string(project.folder.join("site/.scripts/server")).unwrap();
    assert!(script.starts_with("#!/usr/bin/env python3\n"));
}

#[test]
#[ignore = "needs package managers"]
fn conditions_and_hashes_of_python_packages_hold_for_other_machines() {
    let project = Project::with_wheels();
    let arm = "tiny==1; platform_machine == 'armv7l'\ntiny==2; platform_machine == 'aarch64' and python_version == '3.13'";
    project.write("requirements.txt", &format!("{OFFLINE}{arm}"));
    assert_eq!(project.install(Some("armv7l"), &[]).unwrap(), "base==1 tiny==1");
    assert_eq!(project.install(Some("aarch64"), &[]).unwrap(), "base==1 tiny==2");
    project.write("requirements.txt", &format!("base==1 --hash=sha256:{}", "0".repeat(64)));
    assert!(project.install(Some("aarch64"), &[]).is_err());
}

#[test]
#[ignore = "needs package managers"]
fn a_uv_lock_holds_against_add_and_is_installed_once() {
    let mut project = Project::with_wheels();
    project.lock_with_uv("wheels");
    assert_eq!(project.install(Some("aarch64"), &["server"]).unwrap(), "base==1 server==1 tiny==1");
    assert!(project.install(Some("aarch64"), &["server==2"]).is_err());
    project.uv = "false";
    assert!(project.install(Some("aarch64"), &["server"]).is_ok());
}

#[test]
#[ignore = "needs package managers"]
fn each_python_manager_exports_its_lock_file_and_refuses_a_stale_one() {
    let pyproject = PROJECT.replace("tiny<2", "base @ file://WHEEL");
    let pipfile = "[packages]\nbase = { file = 'file://WHEEL' }\n".to_owned();
    for manager in ["uv", "poetry", "pdm", "pipenv"] {
        let project = Project::with_wheels();
        let name = if manager == "pipenv" { "Pipfile" } else { "pyproject.toml" };
        let template = if manager == "pipenv" { &pipfile } else { &pyproject };
        let text = template
            .replace("WHEEL", project.folder.join("wheels/base-1-py3-none-any.whl").to_str().unwrap());
        project.write(name, &text);
        let mut lock = Command::new(manager);
        lock.env("POETRY_VIRTUALENVS_CREATE", "false").env("PIPENV_VENV_IN_PROJECT", "1");
        project.run(lock.env("PDM_USE_VENV", "false").env("PDM_CHECK_UPDATE", "false").arg("lock"));
        assert_eq!(project.install(Some("aarch64"), &[]).unwrap(), "base==1", "{manager}");

        let without: Vec<&str> = text.lines().filter(|line| !line.contains("base")).collect();
        project.write(name, &without.join("\n"));
        assert!(project.install(Some("aarch64"), &[]).is_err(), "{manager}");
    }
}

#[test]
#[ignore = "needs package managers"]
fn a_lock_file_that_poetry_cannot_export_still_fixes_the_versions() {
    let project = Project::with_wheels();
    project.write("pyproject.toml", &PROJECT.replace("tiny<2", "tiny"));
    project.write("poetry.lock", "[[package]]\nname = 'tiny'\nversion = '1'");
    assert_eq!(project.install(Some("aarch64"), &[]).unwrap(), "base==1 tiny==1");
}

#[test]
#[ignore = "needs package managers"]
fn split_lists_give_the_packages_for_production() {
    let project = Project::with_wheels();
    project.write("pyproject.toml", "tool.ruff.line-length = 100");
    project.write("requirements/base.txt", "tiny==1");
    project.write("requirements/production.txt", "-r base.txt");
    assert_eq!(project.install(Some("aarch64"), &[]).unwrap(), "base==1 tiny==1");
}

#[test]
#[ignore = "needs package managers"]
fn a_wheel_that_is_built_again_under_its_name_is_installed_again() {
    let project = Project::with_wheels();
    project.write("requirements.txt", &format!("{OFFLINE}base==1"));
    project.install(Some("aarch64"), &[]).unwrap();

    project.build_wheels("wheels", "return 2");
    project.write("wheels/my notes-1.txt", "");
    project.install(Some("aarch64"), &[]).unwrap();
    assert_eq!(fs::read_to_string(project.folder.join("site/base.py")).unwrap(), "def main(): return 2");
}

#[test]
fn packages_are_chosen_for_an_early_patch_level_unless_the_project_excludes_it() {
    for (range, patch) in [(">=3.8", 2), (">=3.11.4", 4), ("==3.11.0", 0)] {
        let project = Project::new();
        project.write("pyproject.toml", &PROJECT.replace(">=3.8", range));
        let wishes = Wishes::read(&Listing::find(&project.folder).unwrap()).unwrap();
        assert_eq!(wishes.complete(3, 11), [3, 11, patch], "{range}");
    }
}

#[test]
fn a_name_in_add_is_no_local_path_even_beside_a_folder_of_that_name() {
    let project = Project::new();
    project.write("lib/setup.py", "");
    project.write("lib-1.tar.gz", "");
    let is_local = |entry: &str| Requirements::of_add(&[entry.to_owned()], &project.folder).has_local_paths();
    for entry in ["./lib", "./lib[fast]", "lib @ ./lib", "lib-1.tar.gz", "./lib-1.tar.gz"] {
        assert!(is_local(entry), "{entry}");
    }
    for entry in ["lib", "lib[fast]==1", "https://a.test/lib-1.tar.gz"] {
        assert!(!is_local(entry), "{entry}");
    }
}

#[test]
#[ignore = "needs package managers"]
fn a_change_to_a_local_path_in_add_is_installed() {
    let listed = Project::with_wheels();
    listed.write("requirements.txt", "tiny==1");
    let locked = Project::with_wheels();
    locked.lock_with_uv("wheels");
    for project in [listed, locked] {
        let manifest = "build-system = { requires = [], build-backend = 'backend', backend-path = ['.'] }";
        project.write("extra/pyproject.toml", manifest);
        project.write("extra/backend.py", BACKEND);
        for statement in ["print(1)", "print(2)"] {
            project.write("extra/extra.py", statement);
            project.install(Some("aarch64"), &["./extra"]).unwrap();
            assert_eq!(project.read("site/extra.py"), statement);

            project.build_wheels("vendor", statement);
            project.install(Some("aarch64"), &["vendor/server-1-py3-none-any.whl"]).unwrap();
            assert!(project.read("site/server.py").ends_with(statement));
        }
    }
}

#[test]
fn folders_of_wheels_are_found_in_uvs_settings() {
    for (name, text) in [
        ("app/uv.toml", "find-links = ['../vendor']"),
        ("uv.toml", "pip.find-links = ['vendor']"),
        ("pyproject.toml", "tool.uv.index = [{ url = 'vendor', format = 'flat' }]"),
    ] {
        let project = Project::new();
        project.write("vendor/base-1-py3-none-any.whl", "");
        project.write(name, text);
        let settings = UvSettings::read(&project.folder.join("app"));
        assert!(settings.wheels.local_packages().contains("base"), "{name}");
    }
}

#[test]
#[ignore = "needs package managers"]
fn a_new_wheel_in_a_folder_of_uvs_settings_is_installed() {
    let listed = Project::new();
    listed.write("requirements.txt", "base==1");
    listed.write("uv.toml", "offline = true\nfind-links = ['vendor']");
    let locked = Project::new();
    locked.build_wheels("vendor", "pass");
    locked.lock_with_uv("vendor");
    for project in [listed, locked] {
        for statement in ["return 1", "return 2"] {
            project.build_wheels("vendor", statement);
            project.install(Some("aarch64"), &[]).unwrap();
            assert!(project.read("site/base.py").ends_with(statement));
        }
    }
}

#[test]
#[ignore = "needs package managers"]
fn a_new_wheel_for_add_is_installed_beside_an_unchanged_lock_file() {
    let project = Project::new();
    project.write("pylock.toml", "lock-version = '1.0'\ncreated-by = 'test'\npackages = []");
    for statement in ["return 1", "return 2"] {
        project.build_wheels("wheels", statement);
        project.install(Some("aarch64"), &["base"]).unwrap();
        assert!(project.read("site/base.py").ends_with(statement));
    }
}
