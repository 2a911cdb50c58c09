//! Asks apt what is pending and what signed versions would change, and downloads those. Nothing is installed here.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use groundswell_api::upgrades::{Hindrance, PackageUpdate, Pending, Withheld};
use groundswell_protocol::identity::NodeId;
use groundswell_release::definition::Upgrade;
use groundswell_storage::listing::paths_in;
use tokio::sync::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};

use super::apt_output::{self, Failures, Policy};
use super::{UpgradeError, kernels, room, run, sources};
use crate::service::package;
use crate::service::tool::{QUICK, SLOW};

/// It adds no package that no other needs, removes none, and leaves the marks for `apt autoremove` as they are.
pub(super) const INSTALL: [&str; 6] =
    ["apt-get", "install", "--yes", "--only-upgrade", "--no-remove", "--fix-broken"];
/// The distribution's own timer may have the lists locked, and apt does not wait for that lock.
const REFRESH_RETRY_PAUSE: Duration = Duration::from_secs(10);
/// A refused upgrade is tried again twice a minute, which must not reach the mirror each time.
const REFRESH_LASTS: Duration = Duration::from_secs(600);

static TURN: Mutex<Lists> = Mutex::const_new(Lists {
    refreshed_at: None,
    failures: Failures { sources: BTreeSet::new(), errors: Vec::new() },
});

/// How the last refresh went.
struct Lists {
    refreshed_at: Option<Instant>,
    failures: Failures,
}

/// This agent's turn at apt.
pub struct Apt {
    lists: MutexGuard<'static, Lists>,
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
        let lists = TURN.lock().await;
        let mut untouchable = BTreeSet::from_iter(
            package::names_in(released).await.map_err(|error| UpgradeError::Tool(error.to_string()))?,
        );
        untouchable.extend(run(&["apt-mark", "showhold"], &[], QUICK).await?.lines().map(str::to_owned));
        Ok(Self { lists, untouchable })
    }

    /// A repository that fails keeps its old list, and does not hold the others up.
    pub async fn refresh(&mut self) {
        self.lists.refreshed_at = Some(Instant::now());
        self.lists.failures = sources::update().await;
        if !self.list_errors().is_empty() {
            sleep(REFRESH_RETRY_PAUSE).await;
            self.lists.failures = sources::update().await;
        }
    }

    /// Says what the last refresh could not do.
    pub fn list_errors(&self) -> &[String] {
        &self.lists.failures.errors
    }

    pub async fn pending(&self) -> Result<Pending, UpgradeError> {
        let system = sources::system().await?;
        let former_system = Some(sources::former_system().await?);
        let output =
            run(&["apt-get", "--simulate", "upgrade", "--with-new-pkgs", "--fix-broken"], &[], SLOW).await?;
        let offered = apt_output::installs(&output);
        // apt says nothing of a fix that a pin keeps away, so all installed packages are looked at.
        let names = installed_packages().await?;
        let policies = policies(names.iter().chain(offered.iter().map(|package| &package.name))).await?;
        let old_kernels = kernels_to_remove(&offered).await;

        let mut hindrances = BTreeMap::new();
        hindrances.extend(apt_output::kept_back(&output).into_iter().map(|name| {
            let why =
                if self.untouchable.contains(&name) { Hindrance::Held } else { Hindrance::Dependencies };
            (name, why)
        }));
        hindrances.extend(apt_output::phased(&output).into_iter().map(|name| (name, Hindrance::Phased)));
        let hinders = |change: &PackageUpdate| self.hindrance(change, &policies, &old_kernels);
        let mut packages = offered;
        if packages.iter().any(|change| hinders(change).is_some()) {
            let wanted =
                Vec::from_iter(packages.iter().filter_map(|package| self.reachable(package, &policies)));
            packages = leave_out_hindered(wanted, hinders, &mut hindrances).await?;
        }
        mark_security(&mut packages, &policies).await?;

        let withheld = find_withheld(&policies, &packages, &hindrances);
        let is_kept_back = |one: &&Withheld| matches!(one.why, Hindrance::Held | Hindrance::Dependencies);
        let kept_back = withheld.iter().filter(is_kept_back).map(|update| update.name.clone()).collect();
        let list_errors = self.list_errors().to_vec();
        let installed =
            policies.into_iter().filter_map(|(name, policy)| Some((name, policy.installed?))).collect();
        Ok(Pending {
            system,
            former_system,
            packages,
            kept_back,
            withheld,
            list_errors,
            old_kernels,
            installed,
        })
    }

    fn hindrance(
        &self,
        change: &PackageUpdate,
        policies: &BTreeMap<String, Policy>,
        old_kernels: &[String],
    ) -> Option<Hindrance> {
        if self.untouchable.contains(&change.name) {
            return Some(Hindrance::Held);
        }
        if policies
            .get(&change.name)
            .is_some_and(|policy| policy.is_cut_off(&change.to, &self.lists.failures))
        {
            return Some(Hindrance::BrokenRepository);
        }
        room::check_boot(&change.name, old_kernels).is_err().then_some(Hindrance::FullBoot)
    }

    /// Returns the upgrade of an installed package. If its repository fails, another may have the security fix.
    fn reachable(
        &self,
        change: &PackageUpdate,
        policies: &BTreeMap<String, Policy>,
    ) -> Option<PackageUpdate> {
        change.from.as_ref()?;
        let failures = &self.lists.failures;
        let cut_off = policies.get(&change.name).filter(|policy| policy.is_cut_off(&change.to, failures));
        let fix = cut_off.and_then(|policy| policy.reachable_fix_up_to(&change.to, failures));
        Some(PackageUpdate { to: fix.unwrap_or(&change.to).to_owned(), ..change.clone() })
    }

    /// Returns the versions that are signed for this machine.
    pub async fn signed_versions(
        &self,
        upgrade: &Upgrade,
        own: &NodeId,
    ) -> Result<BTreeMap<String, String>, UpgradeError> {
        if let Some(versions) = upgrade.versions_for(own, &sources::system().await?) {
            return Ok(versions);
        }
        let former = sources::former_system().await.ok();
        match former.and_then(|system| upgrade.versions_for(own, &system)) {
            Some(versions) => Ok(versions),
            None if upgrade.names(own) => Err(UpgradeError::NotListed),
            // A release that is for all machines has no list for those that had nothing to do.
            None => Ok(BTreeMap::new()),
        }
    }

    /// Returns what the signed versions change on this machine.
    pub async fn changes_for(
        &mut self,
        versions: &BTreeMap<String, String>,
    ) -> Result<Vec<PackageUpdate>, UpgradeError> {
        let changes = self.changes_by_lists(versions).await;
        if changes.is_err() && self.may_have_old_lists() {
            self.refresh().await;
            return self.changes_by_lists(versions).await;
        }
        changes
    }

    fn may_have_old_lists(&self) -> bool {
        self.lists.refreshed_at.is_none_or(|at| at.elapsed() >= REFRESH_LASTS)
    }

    async fn changes_by_lists(
        &self,
        versions: &BTreeMap<String, String>,
    ) -> Result<Vec<PackageUpdate>, UpgradeError> {
        let mut upgrades = Vec::new();
        let mut possible_dependencies = Vec::new();
        let mut held = None;
        for (name, policy) in policies(versions.keys()).await? {
            let Some(version) = versions.get(&name) else { continue };
            let is_held = self.untouchable.contains(&name);
            match &policy.installed {
                Some(installed) if !is_older(installed, version).await => {}
                Some(_) if is_held => held = Some(name),
                Some(_) if policy.offers(version) => upgrades.push(format!("{name}={version}")),
                Some(_) => return Err(self.explain_absence(format!("{name} {version}"))),
                None if policy.offers(version) && !is_held => {
                    possible_dependencies.push(format!("{name}={version}"));
                }
                None => {}
            }
        }
        if upgrades.is_empty() {
            // A machine that lacks a signed version must not pass for one with nothing to do.
            return held.map_or(Ok(Vec::new()), |name| Err(UpgradeError::Held(name)));
        }

        let changes = simulate(&[upgrades, possible_dependencies].concat()).await?;
        if let Some(held) = changes.iter().find(|change| self.untouchable.contains(&change.name)) {
            return Err(UpgradeError::Held(held.name.clone()));
        }
        match changes.iter().find(|change| versions.get(&change.name) != Some(&change.to)) {
            Some(other) => Err(UpgradeError::Unsigned(other.to_string())),
            None => Ok(changes),
        }
    }

    fn explain_absence(&self, version: String) -> UpgradeError {
        match self.list_errors().first() {
            Some(error) => UpgradeError::Unlisted { version, error: error.clone() },
            None => UpgradeError::Gone(version),
        }
    }

    pub async fn download(&mut self, changes: &[PackageUpdate]) -> Result<(), UpgradeError> {
        let downloaded = run(&[&INSTALL[..], &["--download-only"]].concat(), &operands(changes), SLOW).await;
        if downloaded.is_err() && self.may_have_old_lists() {
            // The next attempt can then say which version has left the mirror.
            self.refresh().await;
        }
        downloaded?;
        room::check(changes, &kernels_to_remove(changes).await)
    }
}

async fn simulate(operands: &[String]) -> Result<Vec<PackageUpdate>, UpgradeError> {
    if operands.is_empty() {
        return Ok(Vec::new());
    }
    Ok(apt_output::installs(&run(&[&INSTALL[..], &["--simulate"]].concat(), operands, SLOW).await?))
}

/// Returns what apt would install for those of `wanted` that neither are hindered nor need a package that is.
/// The others are added to `hindrances`.
async fn leave_out_hindered(
    mut wanted: Vec<PackageUpdate>,
    hinders: impl Fn(&PackageUpdate) -> Option<Hindrance>,
    hindrances: &mut BTreeMap<String, Hindrance>,
) -> Result<Vec<PackageUpdate>, UpgradeError> {
    wanted.retain(|change| {
        let Some(why) = hinders(change) else { return true };
        hindrances.insert(change.name.clone(), why);
        false
    });

    // Only apt knows who needs what, so a group that it cannot install freely is halved until the cause is alone.
    let mut free = Vec::new();
    let mut groups = vec![wanted];
    while let Some(mut group) = groups.pop() {
        let why = match simulate(&operands(&group)).await {
            Ok(changes) => changes.iter().find_map(&hinders),
            Err(_) => Some(Hindrance::Dependencies),
        };
        match why {
            None => free.append(&mut group),
            Some(_) if group.len() > 1 => {
                let half = group.split_off(group.len() / 2);
                groups.extend([group, half]);
            }
            Some(why) => {
                let why = if why.is_fault() { why } else { Hindrance::Dependencies };
                hindrances.extend(group.into_iter().map(|change| (change.name, why)));
            }
        }
    }
    simulate(&operands(&free)).await
}

async fn mark_security(
    packages: &mut [PackageUpdate],
    policies: &BTreeMap<String, Policy>,
) -> Result<(), UpgradeError> {
    let mut fixes = packages.to_vec();
    fixes.retain(|fix| policies.get(&fix.name).is_some_and(|policy| policy.has_security_fix_up_to(&fix.to)));
    let needed = BTreeSet::from_iter(simulate(&operands(&fixes)).await?.into_iter().map(|fix| fix.name));
    for package in packages {
        package.is_security = needed.contains(&package.name);
    }
    Ok(())
}

/// Returns the installed packages that would still have a hindered update, or a security fix, after `changes`.
fn find_withheld(
    policies: &BTreeMap<String, Policy>,
    changes: &[PackageUpdate],
    hindrances: &BTreeMap<String, Hindrance>,
) -> Vec<Withheld> {
    let mut withheld = Vec::new();
    for (name, policy) in policies {
        let Some(installed) = &policy.installed else { continue };
        let change = changes.iter().find(|change| change.name == *name);
        let reached = change.map_or(installed, |change| &change.to);
        let is_security = policy.has_security_fix_after(reached);
        let why = match hindrances.get(name) {
            Some(why) if change.is_none() => *why,
            _ if !is_security => continue,
            _ if policy.candidate.as_ref().is_none_or(|candidate| candidate == reached) => Hindrance::Pinned,
            _ if change.is_some() => Hindrance::BrokenRepository,
            _ => Hindrance::Dependencies,
        };
        withheld.push(Withheld { name: name.clone(), why, is_security });
    }
    withheld
}

/// Old kernels go when a new one comes, or when their room is needed.
pub(super) async fn kernels_to_remove(changes: &[PackageUpdate]) -> Vec<String> {
    let needs_room = |name: &str| name.starts_with(kernels::IMAGE) || room::check_boot(name, &[]).is_err();
    if !changes.iter().any(|change| needs_room(&change.name)) {
        return Vec::new();
    }
    kernels::removable().await
}

/// Checks that apt could install these now. An upgrade that `repairs` an earlier one may find that unfinished.
pub async fn check_ready(changes: &[PackageUpdate], repairs: bool) -> Result<(), UpgradeError> {
    if package::is_busy() {
        return Err(UpgradeError::Locked);
    }
    if !repairs {
        check_finished().await?;
    }
    room::check(changes, &kernels_to_remove(changes).await)
}

/// Returns a line for each package that dpkg knows: its state, and its name.
async fn package_states() -> Result<String, UpgradeError> {
    run(&["dpkg-query", "--show", "--showformat", "${db:Status-Status} ${binary:Package}\n"], &[], QUICK)
        .await
}

async fn installed_packages() -> Result<Vec<String>, UpgradeError> {
    let states = package_states().await?;
    let packages = states.lines().filter_map(|line| line.split_once(' '));
    let installed = packages.filter(|(state, _)| !["not-installed", "config-files"].contains(state));
    Ok(installed.map(|(_, name)| name.to_owned()).collect())
}

pub async fn check_finished() -> Result<(), UpgradeError> {
    let states = package_states().await?;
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

#[cfg(test)]
mod tests {
    use super::*;

    /// Version 1 is installed, and version 2 is a security fix.
    fn withheld(candidate: &str, hindrance: Option<Hindrance>, changes: &[PackageUpdate]) -> Vec<Withheld> {
        let policies = apt_output::policies(&format!(
            "curl:
  Installed: 1
  Candidate: {candidate}
  Version table:
     2 500
        500 http://mirror.test/debian trixie-security/main amd64 Packages
 *** 1 100
        100 /var/lib/dpkg/status
"
        ));
        find_withheld(&policies, changes, &BTreeMap::from_iter(hindrance.map(|why| ("curl".to_owned(), why))))
    }

    #[test]
    fn a_fix_that_would_not_be_installed_is_found_whatever_apt_says() {
        let because = |why| [Withheld { name: "curl".to_owned(), why, is_security: true }];
        assert_eq!(withheld("2", Some(Hindrance::Held), &[]), because(Hindrance::Held));
        assert_eq!(withheld("2", None, &[]), because(Hindrance::Dependencies));
        assert_eq!(withheld("1", None, &[]), because(Hindrance::Pinned));

        let fix =
            PackageUpdate { name: "curl".to_owned(), from: None, to: "2".to_owned(), is_security: true };
        assert_eq!(withheld("2", None, &[fix]), []);
    }
}
