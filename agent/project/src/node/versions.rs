//! Compares the version of Node that a project asks for with the machines'.

use std::collections::BTreeSet;

use groundswell_api::calls::Platform;
use groundswell_release::problem::Problem;
use semver::{Version, VersionReq};

use super::refusal;
use super::workspace::Workspace;
use crate::files::read_or_empty;
use crate::missing_on_machines;
use crate::runtime::HOW_TO_SHIP;

/// The names of the releases with long-term support, from Node 4 in steps of two.
const LTS_NAMES: [&str; 12] = [
    "argon", "boron", "carbon", "dubnium", "erbium", "fermium", "gallium", "hydrogen", "iron", "jod",
    "krypton", "lithium",
];

/// What a file says of Node's version.
struct Wish {
    source: &'static str,
    range: String,
    /// `engines` says what the program needs. The other files say what its developers use.
    is_binding: bool,
}

/// Refuses machines whose Node the project excludes. Returns warnings.
pub(super) fn check(
    workspace: &Workspace,
    machines: &[Platform],
    holder: &str,
) -> Result<Vec<String>, Problem> {
    if machines.is_empty() || machines.iter().any(|machine| machine.node.is_none()) {
        return Err(missing_on_machines("node"));
    }
    let versions: BTreeSet<&str> = machines.iter().filter_map(|machine| machine.node.as_deref()).collect();
    let mut warnings = Vec::new();
    for Wish { source, range, is_binding } in engines(workspace).into_iter().chain(version_file(workspace)) {
        for &version in &versions {
            let fits = satisfies(version, &range);
            if fits == Some(true) {
                continue;
            }
            let why = format!("{source} asks for Node {range}, and {holder} has {version}");
            if fits.is_none() {
                warnings.push(format!("{why}, which cannot be compared: write a version's number"));
                continue;
            }
            let todo = format!(
                "{HOW_TO_SHIP}, install it on the machines, choose others with --class, deploy with a Dockerfile, or change {source}"
            );
            // Hosts that install Node take an exact version as an order, so it seldom means that no other works.
            let is_near_pin = Version::parse(&range).is_ok() && major(&range) == major(version);
            if is_binding && !is_near_pin {
                return Err(refusal(why, todo));
            }
            warnings.push(format!("{why}: {todo}"));
        }
    }
    Ok(warnings)
}

fn engines(workspace: &Workspace) -> Option<Wish> {
    let packages = [&workspace.application, &workspace.top];
    let range = packages.into_iter().find_map(|package| package.manifest["engines"]["node"].as_str())?;
    Some(Wish { source: "`engines` in package.json", range: range.to_owned(), is_binding: true })
}

fn version_file(workspace: &Workspace) -> Option<Wish> {
    for package in [&workspace.application, &workspace.top] {
        for (source, prefix) in [(".nvmrc", ""), (".node-version", ""), (".tool-versions", "nodejs ")] {
            let text = read_or_empty(&package.folder, source);
            let mut words =
                text.lines().filter_map(|line| line.strip_prefix(prefix)?.split_whitespace().next());
            if let Some(word) = words.find(|word| !word.starts_with('#')) {
                return Some(Wish { source, range: alias_range(&word.to_lowercase()), is_binding: false });
            }
        }
        if let Some(version) = package.manifest["volta"]["node"].as_str() {
            return Some(Wish {
                source: "`volta` in package.json",
                range: version.to_owned(),
                is_binding: false,
            });
        }
    }
    None
}

/// Returns the range that a version manager means by `word`.
fn alias_range(word: &str) -> String {
    let name = word.trim_start_matches("lts/");
    if let Some(index) = LTS_NAMES.iter().position(|known| *known == name) {
        return (4 + 2 * index).to_string();
    }
    if ["node", "stable", "latest", "lts", "system"].contains(&name) {
        return "*".to_owned();
    }
    name.to_owned()
}

/// Returns the first number in a version or range.
pub(super) fn major(version: &str) -> Option<u32> {
    version.split(|letter: char| !letter.is_ascii_digit()).find(|part| !part.is_empty())?.parse().ok()
}

pub(super) fn is_range(range: &str) -> bool {
    satisfies("0.0.0", range).is_some()
}

/// Returns whether a version is in a range as npm writes it, or `None` if either cannot be read.
pub(super) fn satisfies(version: &str, range: &str) -> Option<bool> {
    let version = Version::parse(version.trim().trim_start_matches('v')).ok()?;
    let alternatives: Vec<VersionReq> = range.split("||").map(requirement).collect::<Option<_>>()?;
    Some(alternatives.iter().any(|alternative| alternative.matches(&version)))
}

/// Reads a range without alternatives. Unlike Cargo, npm has no commas, and takes a bare version as exact.
fn requirement(range: &str) -> Option<VersionReq> {
    if let Some((lowest, highest)) = range.split_once(" - ") {
        return requirement(&format!(">={lowest} <={highest}"));
    }
    let mut comparators = Vec::new();
    let mut operator = "=";
    for word in range.split_whitespace() {
        let number = word.trim_start_matches(['<', '>', '=', '~', '^']);
        if number != word {
            operator = word.strip_suffix(number)?;
        }
        if number.is_empty() {
            continue;
        }
        let parts: Vec<&str> = number
            .trim_start_matches('v')
            .split('.')
            .take_while(|part| !["x", "X", "*"].contains(part))
            .collect();
        if !parts.is_empty() {
            comparators.push(format!("{operator}{}", parts.join(".")).parse().ok()?);
        }
        operator = "=";
    }
    Some(VersionReq { comparators })
}
