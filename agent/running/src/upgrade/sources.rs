//! Names the machine's system by its sources, and updates their package lists.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use groundswell_protocol::digest::Digest;
use groundswell_secrets::mask::mask_cut;
use groundswell_storage::listing::paths_in;
use tokio::time::timeout;

use super::apt_output::{self, Failures};
use super::{UpgradeError, command, run};
use crate::service::tool::QUICK;

const UPDATE_TIMEOUT: Duration = Duration::from_secs(150);
/// By default a mirror that cannot be reached is only a warning, and one that hangs takes longer than the timeout.
const UPDATE: [&str; 5] = [
    "apt-get",
    "update",
    "--option=APT::Update::Error-Mode=any",
    "--option=Acquire::http::Timeout=20",
    "--option=Acquire::Retries=1",
];

/// Updates the lists of all repositories that work, and returns what has failed.
pub(super) async fn update() -> Failures {
    let mut update = command(&UPDATE, &[]);
    update.stdin(Stdio::null()).kill_on_drop(true);
    let output = match timeout(UPDATE_TIMEOUT, update.output()).await {
        Ok(Ok(output)) => output,
        Ok(Err(error)) => return Failures::other(format!("cannot run apt-get: {error}")),
        Err(_) => return Failures::other(format!("it did not finish within {UPDATE_TIMEOUT:?}")),
    };
    if output.status.success() {
        return Failures::default();
    }
    let text = [output.stdout, output.stderr].join(&b'\n');
    apt_output::failures(&mask_cut(&String::from_utf8_lossy(&text), false))
}

/// Names the machines to which apt offers the same versions, whichever mirror they use. It depends on the configuration
/// alone, since what the repositories say of themselves changes, and Ubuntu's suites all say the same.
pub(super) async fn system() -> Result<String, UpgradeError> {
    let targets = targets(&["--no-release-info", "--format", "$(REPO_URI) $(RELEASE) $(COMPONENT)"]).await?;
    name_of(targets.lines().map(|target| format!("{}\n", without_host(target))).collect()).await
}

/// Returns the name under which agent 0.5.0 looks for its list. Releases that were signed for that agent have it.
pub(super) async fn former_system() -> Result<String, UpgradeError> {
    let targets = targets(&["--format", "$(ORIGIN) $(LABEL) $(CODENAME) $(COMPONENT)"]).await?;
    name_of(targets.lines().map(str::to_owned).collect()).await
}

async fn targets(options: &[&str]) -> Result<String, UpgradeError> {
    let words = [&["apt-get", "indextargets"], options, &["Identifier: Packages"]].concat();
    let targets = run(&words, &[], QUICK).await?;
    if targets.is_empty() {
        return Err(UpgradeError::NoLists);
    }
    Ok(targets)
}

/// The path stays, since some vendors tell their major versions apart by nothing else.
fn without_host(target: &str) -> &str {
    let Some((_, rest)) = target.split_once("://") else { return target };
    rest.find('/').map_or(rest, |path| &rest[path..])
}

async fn name_of(mut sources: BTreeSet<String>) -> Result<String, UpgradeError> {
    sources.extend(fs::read_to_string("/etc/apt/preferences"));
    for path in paths_in(Path::new("/etc/apt/preferences.d")) {
        sources.extend(fs::read_to_string(path));
    }
    let digest = Digest::of(String::from_iter(sources).as_bytes());

    let release = fs::read_to_string("/etc/os-release").unwrap_or_default();
    let field =
        |key| release.lines().find_map(|line| line.strip_prefix(key)).unwrap_or("-").trim_matches('"');
    let architecture = run(&["dpkg", "--print-architecture"], &[], QUICK).await?;
    Ok(format!("{} {} {} {}", field("ID="), field("VERSION_ID="), architecture.trim(), digest.short()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirrors_are_one_source_but_paths_and_suites_are_not() {
        let source = without_host("http://a.test/ubuntu/ noble main");
        assert_eq!(source, without_host("https://me:secret@b.test:8443/ubuntu/ noble main"));
        assert_ne!(source, without_host("http://a.test/ubuntu/ noble-updates main"));
        assert_ne!(source, without_host("http://a.test/ubuntu-ports/ noble main"));
        assert_eq!(without_host("file:/srv/debs/ ./"), "file:/srv/debs/ ./");
    }
}
