//! Installs a Node project's packages into its release, for the fleet's machines.

use std::io::Read;
use std::path::Path;

use groundswell_api::calls::Platform;
use groundswell_release::problem::Problem;
use groundswell_terminal::failure::{CliError, Code};
use serde_json::Value;

use super::tools::Tools;
use super::{UNBUILT, files, missing_on_machines};

/// The names of a processor.
struct Processor {
    uname: &'static str,
    npm: &'static str,
    elf_machine: u8,
}

const PROCESSORS: [Processor; 5] = [
    Processor { uname: "x86_64", npm: "x64", elf_machine: 62 },
    Processor { uname: "aarch64", npm: "arm64", elf_machine: 183 },
    Processor { uname: "armv7l", npm: "arm", elf_machine: 40 },
    Processor { uname: "ppc64le", npm: "ppc64", elf_machine: 21 },
    Processor { uname: "riscv64", npm: "riscv64", elf_machine: 243 },
];

fn known_processor(machine: &Platform) -> Option<&'static Processor> {
    PROCESSORS.iter().find(|processor| processor.uname == machine.processor)
}

/// Installs the project's packages and those of `add` into `tree`, which has the project's files already. Returns warnings.
pub(super) fn install(
    add: &[String],
    machines: &[Platform],
    tree: &Path,
    tools: &Tools,
) -> Result<Vec<String>, CliError> {
    if machines.is_empty() || machines.iter().any(|machine| machine.node.is_none()) {
        return Err(missing_on_machines("node"));
    }
    let npm = Npm { machine: &machines[0], tree, tools };
    let is_locked = ["package-lock.json", "npm-shrinkwrap.json"].iter().any(|name| tree.join(name).exists());

    let manifest = tree.join("package.json");
    let original =
        std::fs::read(&manifest).map_err(|error| Problem::reading(Path::new("package.json"), &error))?;
    remove_prepare_script(&manifest, &original)?;
    if is_locked {
        npm.run(&["ci"], &[])?;
    } else {
        npm.run(&["install", "--no-package-lock"], &[])?;
    }
    if !add.is_empty() {
        npm.run(&["install", "--no-save"], add)?;
    }
    files::write(&manifest, &original)?;

    check_addons(machines, tree)?;
    if !is_locked && tree.join("node_modules").exists() {
        let warning = "there is no package-lock.json, so each deployment may get other versions: run `npm install`, and commit it";
        return Ok(vec![warning.to_owned()]);
    }
    Ok(Vec::new())
}

/// Rewrites `package.json` without `prepare`. That script is for developers, and needs packages that are left out here.
fn remove_prepare_script(manifest: &Path, original: &[u8]) -> Result<(), Problem> {
    let Ok(Value::Object(mut package)) = serde_json::from_slice(original) else { return Ok(()) };
    if let Some(Value::Object(scripts)) = package.get_mut("scripts") {
        scripts.remove("prepare");
    }
    files::write(manifest, Value::Object(package).to_string().as_bytes())
}

/// Runs npm in a tree, so that it chooses the packages for `machine`.
struct Npm<'a> {
    machine: &'a Platform,
    tree: &'a Path,
    tools: &'a Tools,
}

impl Npm<'_> {
    fn run(&self, words: &[&str], packages: &[String]) -> Result<(), CliError> {
        let cpu =
            known_processor(self.machine).map_or(self.machine.processor.as_str(), |processor| processor.npm);
        let libc = if self.machine.glibc.is_some() { "glibc" } else { "musl" };
        let mut npm = Tools::command("npm", self.tree);
        npm.args(words)
            .args(["--omit=dev", "--no-audit", "--no-fund", "--no-update-notifier"])
            .args(packages);
        npm.args(["--os=linux", &format!("--cpu={cpu}"), &format!("--libc={libc}")]);

        // These variables are for packages that download their binaries.
        npm.envs([("npm_config_platform", "linux"), ("npm_config_arch", cpu)]);
        if let Some(version) = &self.machine.node
            && major(version) != major(&local_node_version())
        {
            npm.env("npm_config_target", version);
        }
        self.tools.run(
            "installing Node packages",
            &mut npm,
            "correct package.json, or run `npm install` and commit its lock file",
        )
    }
}

/// Fails if native code was installed that does not fit all `machines`, of which there is at least one.
fn check_addons(machines: &[Platform], tree: &Path) -> Result<(), CliError> {
    let first = &machines[0];
    let are_alike = machines.iter().all(|machine| take_same_addons(first, machine));
    for Addon { path, elf_machine } in find_addons(tree).map_err(|error| Problem::reading(tree, &error))? {
        let why = if !are_alike {
            "the machines differ in processor, C library or Node version".to_owned()
        } else if let Some(processor) = known_processor(first)
            && elf_machine != Some(processor.elf_machine)
        {
            format!("it was not built for Linux on {}", processor.uname)
        } else {
            continue;
        };
        let todo = "deploy from a machine like those of the fleet, and to each kind by itself with --class";
        return Err(CliError::new(Code::Refused, UNBUILT, format!("{path} is native code, and {why}"), todo));
    }
    Ok(())
}

fn take_same_addons(first: &Platform, second: &Platform) -> bool {
    first.processor == second.processor
        && first.glibc.is_some() == second.glibc.is_some()
        && first.node.as_deref().map(major) == second.node.as_deref().map(major)
}

fn major(version: &str) -> Option<&str> {
    version.trim_start_matches('v').split('.').next()
}

fn local_node_version() -> String {
    let output = std::process::Command::new("node").arg("--version").output();
    output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
}

/// A file of native code.
struct Addon {
    path: String,
    /// The number of its processor, or `None` if it is not for Linux.
    elf_machine: Option<u8>,
}

/// Finds the native code that was chosen or compiled at the installation.
fn find_addons(tree: &Path) -> std::io::Result<Vec<Addon>> {
    let mut found = Vec::new();
    files::walk(tree, &mut |path, _| {
        let inner = path.strip_prefix(tree).unwrap_or(path).display().to_string();
        // A package with `prebuilds` has one for every platform.
        if path.extension().is_some_and(|end| end == "node")
            && path.is_file()
            && inner.contains("/build/Release/")
        {
            let mut head = Vec::new();
            std::fs::File::open(path)?.take(20).read_to_end(&mut head)?;
            let elf_machine = if head.starts_with(b"\x7fELF") { head.get(18).copied() } else { None };
            found.push(Addon { path: inner, elf_machine });
        }
        Ok(())
    })?;
    Ok(found)
}
