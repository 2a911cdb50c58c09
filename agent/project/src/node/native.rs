//! Names the machines as packages do, and checks that native code fits them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use groundswell_api::calls::Platform;
use groundswell_release::problem::Problem;

use super::installer::version_of;
use super::package::{MANIFEST, OPTIONAL, Package, strings};
use super::selection::Selection;
use super::versions::major;
use super::{paths, refusal};
use crate::files::readable_entries;
use crate::processors::{elf_machine, known_processor};

const BUILD_ELSEWHERE: &str =
    "deploy from a machine like those of the fleet, and to each kind by itself with --class";

pub(super) fn cpu(machine: &Platform) -> &str {
    known_processor(machine).map_or(machine.processor.as_str(), |processor| processor.npm)
}

pub(super) fn libc(machine: &Platform) -> &'static str {
    if machine.glibc.is_some() { "glibc" } else { "musl" }
}

/// Returns the options by which npm chooses packages for `machine`.
pub(super) fn options(machine: &Platform) -> [String; 3] {
    ["--os=linux".to_owned(), format!("--cpu={}", cpu(machine)), format!("--libc={}", libc(machine))]
}

/// Returns the variables for packages that download or compile their native code in `folder`.
pub(super) fn variables(machine: &Platform, folder: &Path) -> Vec<(&'static str, String)> {
    let mut variables = vec![
        ("npm_config_platform", "linux".to_owned()),
        ("npm_config_target_platform", "linux".to_owned()),
        ("npm_config_arch", cpu(machine).to_owned()),
        ("npm_config_target_arch", cpu(machine).to_owned()),
        ("npm_config_target_libc", libc(machine).to_owned()),
    ];
    if let Some(version) = &machine.node
        && major(version) != version_of(Path::new("node"), folder).as_deref().and_then(major)
    {
        variables.push(("npm_config_target", version.clone()));
    }
    variables
}

pub(super) fn is_like_this_computer(machine: &Platform) -> bool {
    // Where musl is installed, it may or may not be the C library of Node.
    let has_musl = readable_entries(Path::new("/lib"))
        .iter()
        .any(|entry| entry.file_name().as_encoded_bytes().starts_with(b"ld-musl"));
    cfg!(target_os = "linux")
        && machine.processor == std::env::consts::ARCH
        && machine.glibc.is_some()
        && !has_musl
}

/// Returns whether a package's `os`, `cpu` and `libc` allow `machine`.
pub(super) fn is_for(package: &Package, machine: &Platform) -> bool {
    [("os", "linux"), ("cpu", cpu(machine)), ("libc", libc(machine))].into_iter().all(|(key, value)| {
        let listed = strings(&package.manifest[key]);
        if listed.iter().any(|entry| entry.strip_prefix('!') == Some(value)) {
            return false;
        }
        listed.contains(&value)
            || listed.contains(&"any")
            || listed.iter().all(|entry| entry.starts_with('!'))
    })
}

/// Fails if native code cannot run on all `machines`. Returns warnings where a package may do without it.
pub(super) fn check(
    machines: &[Platform],
    selection: &Selection,
    tree: &Path,
) -> Result<Vec<String>, Problem> {
    let mut warnings = check_addons(machines, tree)?;
    for package in selection.packages.values() {
        let name = package.name();
        for machine in machines.iter().filter(|machine| lacks_build_for(package, machine, selection)) {
            warnings.insert(format!(
                "{name} has no build for {} with {} installed: renew the lock file, or {BUILD_ELSEWHERE}",
                machine.processor,
                libc(machine)
            ));
        }
        if is_uncompiled(package)? {
            warnings.insert(format!(
                "the native code of {name} was not built: allow its script, as with `pnpm approve-builds` or `bun pm trust`"
            ));
        }
    }
    Ok(warnings.into_iter().collect())
}

/// Returns whether a package has its builds in packages such as `@esbuild/linux-arm64`, and the machine's is missing.
fn lacks_build_for(package: &Package, machine: &Platform, selection: &Selection) -> bool {
    let mut builds: Vec<&str> = package.table(OPTIONAL).into_iter().map(|(name, _)| name).collect();
    builds.retain(|name| name.contains("linux") && name.contains(cpu(machine)));
    !builds.is_empty()
        && !selection.packages.values().any(|other| builds.contains(&other.name()) && is_for(other, machine))
}

fn is_uncompiled(package: &Package) -> Result<bool, Problem> {
    if !package.folder.join("binding.gyp").exists()
        || package.table(OPTIONAL).iter().any(|(name, _)| name.contains("linux"))
    {
        return Ok(false);
    }
    Ok(!paths::files_below(&package.folder, &paths::is_store)?.iter().any(|path| is_addon(path)))
}

fn is_addon(path: &Path) -> bool {
    path.extension().is_some_and(|ending| ending == "node") && path.is_file()
}

fn check_addons(machines: &[Platform], tree: &Path) -> Result<BTreeSet<String>, Problem> {
    let Some(first) = machines.first() else { return Ok(BTreeSet::new()) };
    let are_alike = machines.iter().all(|machine| take_same_addons(first, machine));
    // A package may have an addon for every platform, and then one that fits is enough.
    let mut has_fitting: BTreeMap<PathBuf, bool> = BTreeMap::new();
    for path in paths::files_below(tree, &|_| false)?.into_iter().filter(|path| is_addon(path)) {
        let built_for = elf_machine(&path).map_err(|error| Problem::reading(&path, &error))?;
        let fits = known_processor(first).is_none_or(|processor| built_for == Some(processor.elf_machine));
        let package =
            path.ancestors().find(|above| *above == tree || above.join(MANIFEST).exists()).unwrap_or(tree);
        *has_fitting.entry(paths::moved(package, tree, Path::new("."))).or_default() |= fits;

        let inner = paths::relative(tree, &path).display().to_string();
        if !inner.contains("build/Release/") {
            continue;
        }
        if !are_alike {
            let why = format!(
                "{inner} is native code, and the machines differ in processor, C library or Node version"
            );
            return Err(refusal(why, BUILD_ELSEWHERE));
        }
        if !fits {
            let why =
                format!("{inner} is native code, and it was not built for Linux on {}", first.processor);
            return Err(refusal(why, BUILD_ELSEWHERE));
        }
    }
    has_fitting.retain(|_, fits| !*fits);
    let processor = &first.processor;
    Ok(has_fitting
        .keys()
        .map(|package| {
            format!(
                "{} has native code, but none for Linux on {processor}: {BUILD_ELSEWHERE}",
                package.display()
            )
        })
        .collect())
}

fn take_same_addons(first: &Platform, second: &Platform) -> bool {
    first.processor == second.processor
        && first.glibc.is_some() == second.glibc.is_some()
        && first.node.as_deref().map(major) == second.node.as_deref().map(major)
}
