//! Installs a Node project's packages into its release, for the fleet's machines.

use std::io::Read;
use std::path::Path;

use groundswell_api::calls::Platform;
use groundswell_release::problem::Problem;
use groundswell_terminal::failure::{CliError, Code};

use super::tools::Tools;
use super::{UNBUILT, files, missing_on_machines};

/// What `uname` says, what npm says, and ELF's number.
const PROCESSORS: [(&str, &str, u8); 5] = [
    ("x86_64", "x64", 62),
    ("aarch64", "arm64", 183),
    ("armv7l", "arm", 40),
    ("ppc64le", "ppc64", 21),
    ("riscv64", "riscv64", 243),
];

/// Returns warnings. `tree` has the project's files already.
pub(super) fn install(
    add: &[String],
    platforms: &[Platform],
    tree: &Path,
    tools: &Tools,
) -> Result<Vec<String>, CliError> {
    let versions: Option<Vec<&str>> = platforms.iter().map(|platform| platform.node.as_deref()).collect();
    let (Some(platform), Some(versions)) = (platforms.first(), versions) else {
        return Err(missing_on_machines("node"));
    };
    let known = PROCESSORS.iter().find(|(name, ..)| *name == platform.processor);
    let cpu = known.map_or(platform.processor.as_str(), |known| known.1);
    let libc = platform.glibc.map_or("musl", |_| "glibc");
    let is_locked = ["package-lock.json", "npm-shrinkwrap.json"].iter().any(|name| tree.join(name).exists());
    let npm = |words: &[&str], packages: &[String]| {
        let mut npm = Tools::command("npm", tree);
        npm.args(words)
            .args(["--omit=dev", "--no-audit", "--no-fund", "--no-update-notifier"])
            .args(packages);
        npm.args(["--os=linux", &format!("--cpu={cpu}"), &format!("--libc={libc}")]);
        // For packages that download their binaries.
        npm.envs([("npm_config_platform", "linux"), ("npm_config_arch", cpu)]);
        npm.envs((major(versions[0]) != major(&own_version())).then_some(("npm_config_target", versions[0])));
        tools.run(
            "installing Node packages",
            &mut npm,
            "correct package.json, or run `npm install` and commit its lock file",
        )
    };
    // The project's own scripts are for its developers, and need packages that are left out here.
    let manifest = tree.join("package.json");
    let original =
        std::fs::read(&manifest).map_err(|error| Problem::reading(Path::new("package.json"), &error))?;
    if let Ok(serde_json::Value::Object(mut package)) = serde_json::from_slice(&original) {
        package.get_mut("scripts").and_then(|scripts| scripts.as_object_mut()?.remove("prepare"));
        files::write(&manifest, serde_json::Value::Object(package).to_string().as_bytes(), false)?;
    }
    npm(if is_locked { &["ci"] } else { &["install", "--no-package-lock"] }, &[])?;
    if !add.is_empty() {
        npm(&["install", "--no-save"], add)?;
    }
    files::write(&manifest, &original, false)?;

    let are_alike = platforms.iter().zip(&versions).all(|(one, version)| {
        (&one.processor, one.glibc.is_some(), major(version))
            == (&platform.processor, platform.glibc.is_some(), major(versions[0]))
    });
    for (path, processor) in addons(tree).map_err(|error| Problem::reading(tree, &error))? {
        let why = match known {
            _ if !are_alike => "the machines differ in processor, C library or Node version".to_owned(),
            Some((name, _, number)) if processor != Some(*number) => {
                format!("it was not built for Linux on {name}")
            }
            _ => continue,
        };
        let todo = "deploy from a machine like those of the fleet, and to each kind by itself with --class";
        return Err(CliError::new(Code::Refused, UNBUILT, format!("{path} is native code, and {why}"), todo));
    }
    let warning = "there is no package-lock.json, so each deployment may get other versions: run `npm install`, and commit it";
    Ok((!is_locked && tree.join("node_modules").exists()).then(|| warning.to_owned()).into_iter().collect())
}

fn major(version: &str) -> Option<&str> {
    version.trim_start_matches('v').split('.').next()
}

fn own_version() -> String {
    let output = std::process::Command::new("node").arg("--version").output();
    output.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default()
}

/// The native code that was chosen or compiled at the installation, each with its processor if it is for Linux.
fn addons(tree: &Path) -> std::io::Result<Vec<(String, Option<u8>)>> {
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
            found.push((inner, head.get(18).copied().filter(|_| head.starts_with(b"\x7fELF"))));
        }
        Ok(())
    })?;
    Ok(found)
}
