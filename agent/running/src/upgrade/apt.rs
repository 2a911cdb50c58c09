//! Asks apt what is pending and what signed versions would change, and downloads those. Nothing is installed here.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use groundswell_api::upgrades::{PackageUpdate, Pending};
use groundswell_protocol::digest::Digest;
use groundswell_storage::listing::paths_in;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

use super::apt_output::{self, Policy};
use super::{UpgradeError, room, run};
use crate::service::package;
use crate::service::tool::{QUICK, SLOW};

/// It adds no package that no other needs, removes none, and leaves the marks for `apt autoremove` as they are.
pub(super) const INSTALL: [&str; 6] =
    ["apt-get", "install", "--yes", "--only-upgrade", "--no-remove", "--fix-broken"];
const REFRESH_TIMEOUT: Duration = Duration::from_secs(150);
/// The distribution's own timer may have the lists locked, and apt does not wait for that lock.
const REFRESH_RETRY_PAUSE: Duration = Duration::from_secs(10);
/// A refused upgrade is tried again twice a minute, which must not reach the mirror each time.
const REFRESH_LASTS: Duration = Duration::from_secs(600);

/// It holds the time of the last refresh.
static TURN: Mutex<Option<Instant>> = Mutex::const_new(None);

/// This agent's turn at apt.
pub struct Apt {
    refreshed_at: MutexGuard<'static, Option<Instant>>,
    /// The packages that are held, or that releases have installed.
    untouchable: BTreeSet<String>,
}

pub fn is_present() -> bool {
    Path::new("/usr/bin/apt-get").exists() && Path::new("/etc/debian_version").exists()
}

/// Returns something else whenever the installed or the available packages have changed.
pub fn changed_at() -> Vec<Option<SystemTime>> {
    let mut paths =
        Vec::from(["/var/lib/apt/lists", "/etc/apt/sources.list", "/etc/apt/preferences"].map(PathBuf::from));
    for folder in ["/etc/apt/sources.list.d", "/etc/apt/preferences.d"] {
        paths.extend(paths_in(Path::new(folder)));
    }
    let mut times = vec![package::database_changed_at()];
    for path in paths {
        times.push(fs::metadata(path).and_then(|found| found.modified()).ok());
    }
    times
}

impl Apt {
    /// `released` has the package files of this machine's components.
    pub async fn open(released: &[PathBuf]) -> Result<Self, UpgradeError> {
        if !is_present() {
            return Err(UpgradeError::NoApt);
        }
        let refreshed_at = TURN.lock().await;
        let mut untouchable =
            BTreeSet::from_iter(package::names_in(released).await.map_err(UpgradeError::Tool)?);
        untouchable.extend(run(&["apt-mark", "showhold"], &[], QUICK).await?.lines().map(str::to_owned));
        Ok(Self { refreshed_at, untouchable })
    }

    pub async fn refresh(&mut self) -> Result<(), UpgradeError> {
        // By default a mirror that cannot be reached is only a warning, and nothing would seem to be pending.
        let update =
            || run(&["apt-get", "update", "-o", "APT::Update::Error-Mode=any"], &[], REFRESH_TIMEOUT);
        *self.refreshed_at = Some(Instant::now());
        if update().await.is_err() {
            sleep(REFRESH_RETRY_PAUSE).await;
            update().await?;
        }
        Ok(())
    }

    pub async fn pending(&self) -> Result<Pending, UpgradeError> {
        let system = system().await?;
        let output =
            run(&["apt-get", "--simulate", "upgrade", "--with-new-pkgs", "--fix-broken"], &[], SLOW).await?;
        let mut kept_back = apt_output::kept_back(&output);
        let mut packages = apt_output::installs(&output);
        let released =
            Vec::from_iter(packages.extract_if(.., |package| self.untouchable.contains(&package.name)));
        if !released.is_empty() {
            kept_back.extend(released.into_iter().map(|package| package.name));
            packages = self.simulate(&operands(&packages)).await?;
        }

        let policies = policies(packages.iter().map(|package| &package.name)).await?;
        let mut fixes = packages.clone();
        fixes.retain(|fix| {
            policies.get(&fix.name).is_some_and(|policy| policy.has_security_fix_up_to(&fix.to))
        });
        let needed =
            BTreeSet::from_iter(self.simulate(&operands(&fixes)).await?.into_iter().map(|fix| fix.name));
        for package in &mut packages {
            package.is_security = needed.contains(&package.name);
        }
        Ok(Pending { system, packages, kept_back })
    }

    /// Returns what the signed versions change on this machine.
    pub async fn changes_for(
        &mut self,
        signed: &BTreeMap<String, BTreeMap<String, String>>,
    ) -> Result<Vec<PackageUpdate>, UpgradeError> {
        let changes = self.changes_by_lists(signed).await;
        if changes.is_err() && self.may_have_old_lists() {
            self.refresh().await?;
            return self.changes_by_lists(signed).await;
        }
        changes
    }

    fn may_have_old_lists(&self) -> bool {
        self.refreshed_at.is_none_or(|at| at.elapsed() >= REFRESH_LASTS)
    }

    async fn changes_by_lists(
        &self,
        signed: &BTreeMap<String, BTreeMap<String, String>>,
    ) -> Result<Vec<PackageUpdate>, UpgradeError> {
        let Some(versions) = signed.get(&system().await?) else { return Ok(Vec::new()) };
        let mut upgrades = Vec::new();
        let mut possible_dependencies = Vec::new();
        for (name, policy) in
            policies(versions.keys().filter(|name| !self.untouchable.contains(*name))).await?
        {
            let Some(version) = versions.get(&name) else { continue };
            match &policy.installed {
                Some(installed) if !is_older(installed, version).await => {}
                Some(_) if policy.offers(version) => upgrades.push(format!("{name}={version}")),
                Some(_) => return Err(UpgradeError::Gone(format!("{name} {version}"))),
                None if policy.offers(version) => possible_dependencies.push(format!("{name}={version}")),
                None => {}
            }
        }
        if upgrades.is_empty() {
            return Ok(Vec::new());
        }

        let changes = self.simulate(&[upgrades, possible_dependencies].concat()).await?;
        match changes.iter().find(|change| versions.get(&change.name) != Some(&change.to)) {
            Some(other) => Err(UpgradeError::Unsigned(other.to_string())),
            None => Ok(changes),
        }
    }

    async fn simulate(&self, operands: &[String]) -> Result<Vec<PackageUpdate>, UpgradeError> {
        if operands.is_empty() {
            return Ok(Vec::new());
        }
        let changes =
            apt_output::installs(&run(&[&INSTALL[..], &["--simulate"]].concat(), operands, SLOW).await?);
        match changes.iter().find(|change| self.untouchable.contains(&change.name)) {
            Some(held) => Err(UpgradeError::Held(held.name.clone())),
            None => Ok(changes),
        }
    }

    pub async fn download(&mut self, changes: &[PackageUpdate]) -> Result<(), UpgradeError> {
        let downloaded = run(&[&INSTALL[..], &["--download-only"]].concat(), &operands(changes), SLOW).await;
        if downloaded.is_err() && self.may_have_old_lists() {
            // The next attempt can then say which version has left the mirror.
            self.refresh().await?;
        }
        downloaded?;
        room::check(changes)
    }
}

/// Checks that apt could install these now. An upgrade that `repairs` an earlier one may find that unfinished.
pub async fn check_ready(changes: &[PackageUpdate], repairs: bool) -> Result<(), UpgradeError> {
    if package::is_busy() {
        return Err(UpgradeError::Locked);
    }
    if !repairs {
        check_finished().await?;
    }
    room::check(changes)
}

pub async fn check_finished() -> Result<(), UpgradeError> {
    let states =
        run(&["dpkg-query", "--show", "--showformat", "${db:Status-Status} ${Package}\n"], &[], QUICK)
            .await?;
    let mut packages = states.lines().filter_map(|line| line.split_once(' '));
    match packages.find(|(state, _)| ["half-installed", "unpacked", "half-configured"].contains(state)) {
        Some((_, name)) => Err(UpgradeError::Unfinished(name.to_owned())),
        None => Ok(()),
    }
}

pub(super) fn operands(changes: &[PackageUpdate]) -> Vec<String> {
    changes.iter().map(|change| format!("{}={}", change.name, change.to)).collect()
}

async fn policies(names: impl Iterator<Item = &String>) -> Result<BTreeMap<String, Policy>, UpgradeError> {
    let names = Vec::from_iter(names.cloned());
    if names.is_empty() {
        return Ok(BTreeMap::new());
    }
    Ok(apt_output::policies(&run(&["apt-cache", "policy"], &names, SLOW).await?))
}

async fn is_older(installed: &str, signed: &str) -> bool {
    // If dpkg fails, the package must not pass for up to date. apt refuses a downgrade in any case.
    installed != signed
        && run(&["dpkg", "--compare-versions", installed, "ge", signed], &[], QUICK).await.is_err()
}

/// Names the machines to which apt offers the same versions, whichever mirror they use.
async fn system() -> Result<String, UpgradeError> {
    const FORMAT: &str = "$(ORIGIN) $(LABEL) $(CODENAME) $(COMPONENT)";
    let targets =
        run(&["apt-get", "indextargets", "--format", FORMAT, "Identifier: Packages"], &[], QUICK).await?;
    if targets.is_empty() {
        return Err(UpgradeError::NoLists);
    }
    let mut sources = BTreeSet::from_iter(targets.lines().map(str::to_owned));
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

/// What can be had of the packages from before an upgrade.
#[derive(Default)]
pub struct OldPackages {
    /// These are operands for `apt-get install`.
    pub found: Vec<String>,
    pub missing: Vec<String>,
}

pub async fn find_old(changes: &[PackageUpdate]) -> OldPackages {
    let policies = policies(changes.iter().map(|change| &change.name)).await.unwrap_or_default();
    let cached = Vec::from_iter(paths_in(Path::new("/var/cache/apt/archives")));
    let mut old = OldPackages::default();
    for PackageUpdate { name, from, .. } in changes {
        let Some(version) = from else { continue };
        let stem = format!("/{name}_{}_", version.replace(':', "%3a"));
        if policies.get(name).is_some_and(|policy| policy.offers(version)) {
            old.found.push(format!("{name}={version}"));
        } else if let Some(file) =
            cached.iter().filter_map(|path| path.to_str()).find(|path| path.contains(&stem))
        {
            old.found.push(file.to_owned());
        } else {
            old.missing.push(name.clone());
        }
    }
    old
}

/// Whether the distribution installs updates by itself.
pub async fn upgrades_unattended() -> bool {
    if !Path::new("/usr/bin/unattended-upgrade").exists() {
        return false;
    }
    let words = ["apt-config", "dump", "--format", "%v", "APT::Periodic::Unattended-Upgrade"];
    let is_configured = run(&words, &[], QUICK).await.is_ok_and(|days| !matches!(days.trim(), "" | "0"));
    is_configured && run(&["systemctl", "is-enabled", "apt-daily-upgrade.timer"], &[], QUICK).await.is_ok()
}
