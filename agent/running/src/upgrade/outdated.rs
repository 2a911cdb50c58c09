//! Finds the processes that still run code which has been replaced.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use groundswell_storage::listing::paths_in;
use rustix::process::Pid;

use super::room::DPKG_RECORDS;
use super::units::{OWN, is_among};
use crate::service::proc;

const CODE_FOLDERS: [&str; 5] = ["/usr/", "/lib", "/bin/", "/sbin/", "/opt/"];

#[derive(Debug)]
pub(super) struct Process {
    pub(super) pid: Pid,
    /// The service or scope that it runs in.
    pub(super) unit: String,
    pub(super) is_of_system_service: bool,
    /// It has a pid namespace of its own.
    pub(super) is_contained: bool,
}

/// Leaves out the agent's own units. Reads from the disk, and blocks.
pub(super) fn processes() -> Vec<Process> {
    let installed = InstalledFiles::since_boot();
    let mut found = Vec::new();
    for pid in proc::all_processes() {
        let folder = Path::new("/proc").join(pid.as_raw_nonzero().to_string());
        let groups = fs::read_to_string(folder.join("cgroup")).unwrap_or_default();
        let Some((unit, is_of_system_service)) = unit_in(&groups) else { continue };
        if is_among(unit, &OWN) {
            continue;
        }
        let maps = fs::read(folder.join("maps")).unwrap_or_default();
        let maps = String::from_utf8_lossy(&maps);
        let Some(started) = started_at(pid) else { continue };
        // A program may unpack a library, load it and delete it. No restart or reboot would change that.
        let is_replaced = |path: &str| installed.latest > Some(started) || Path::new(path).exists();
        if maps.lines().filter_map(deleted_code).any(is_replaced) || installed.outdate(pid, started, unit) {
            let is_contained = !proc::shares_namespace(pid);
            found.push(Process { pid, unit: unit.to_owned(), is_of_system_service, is_contained });
        }
    }
    found
}

/// Finds a process's unit in its control groups, and whether that is a service of the system.
fn unit_in(groups: &str) -> Option<(&str, bool)> {
    // Where the hierarchies are separate, a controller's may end above the unit.
    groups.lines().rev().find_map(|line| {
        let (_, path) = line.split_once(":/")?;
        let unit = path.split('/').find(|name| !name.ends_with(".slice"))?;
        let is_service = unit.ends_with(".service");
        (is_service || unit.ends_with(".scope"))
            .then_some((unit, is_service && !path.starts_with("user.slice/")))
    })
}

/// Returns the path in a line of `maps`, if that is of installed code which has been deleted.
fn deleted_code(mapping: &str) -> Option<&str> {
    let words = Vec::from_iter(mapping.split_whitespace());
    let [_, permissions, _, _, _, path, .., "(deleted)"] = words[..] else { return None };
    (permissions.contains('x') && is_among(path, &CODE_FOLDERS)).then_some(path)
}

/// When dpkg has installed each file. An interpreter reads its script and closes it, so only the time shows that it was
/// replaced. Files of no package are left out, since a service may write them itself.
struct InstalledFiles {
    times: BTreeMap<String, SystemTime>,
    /// When it has last installed any package.
    latest: Option<SystemTime>,
}

impl InstalledFiles {
    fn since_boot() -> Self {
        let mut times = BTreeMap::new();
        let mut latest = None;
        for record in paths_in(Path::new(DPKG_RECORDS)) {
            if record.extension().is_none_or(|kind| kind != "list") {
                continue;
            }
            let Some(time) = changed_since_boot(&record) else { continue };
            latest = latest.max(Some(time));
            let list = fs::read(&record).unwrap_or_default();
            let list = String::from_utf8_lossy(&list);
            let code = list.lines().filter(|path| is_among(path, &CODE_FOLDERS));
            times.extend(code.map(|path| (without_usr(path).to_owned(), time)));
        }
        Self { times, latest }
    }

    /// Whether the package of its unit, or of a file in its command line, is younger than the process.
    fn outdate(&self, pid: Pid, started: SystemTime, unit: &str) -> bool {
        let is_younger = |path: &Path| {
            let installed = path.to_str().and_then(|path| self.times.get(without_usr(path)));
            installed.is_some_and(|installed| *installed > started) && path.is_file()
        };
        let words = proc::command_line(pid).into_iter().chain([unit_file(unit)]);
        let mut paths = words.filter(|word| word.starts_with('/')).map(PathBuf::from);
        paths.any(|path| is_younger(&path) || fs::canonicalize(&path).is_ok_and(|target| is_younger(&target)))
    }
}

fn started_at(pid: Pid) -> Option<SystemTime> {
    let age = proc::age(pid)?;
    SystemTime::now().checked_sub(age)
}

/// Returns when the file was written, if that was in this boot. A time in the future says nothing.
pub(super) fn changed_since_boot(path: &Path) -> Option<SystemTime> {
    let changed = fs::metadata(path).ok()?.modified().ok()?;
    (started_at(Pid::INIT)?..SystemTime::now()).contains(&changed).then_some(changed)
}

/// `/bin` and `/lib` are links into `/usr`, and packages name their files either way.
fn without_usr(path: &str) -> &str {
    path.strip_prefix("/usr").unwrap_or(path)
}

/// Where a package would keep the unit's definition.
fn unit_file(unit: &str) -> String {
    match unit.split_once('@') {
        Some((template, _instance)) => format!("/lib/systemd/system/{template}@.service"),
        None => format!("/lib/systemd/system/{unit}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn services_of_the_system_are_told_from_sessions_and_containers() {
        let database = "1:cpu:/\n0::/system.slice/system-db.slice/db@1.service/main";
        assert_eq!(unit_in(database), Some(("db@1.service", true)));
        assert_eq!(unit_in("0::/shop.slice/cart.service"), Some(("cart.service", true)));
        let container = "0::/system.slice/docker-1f.scope/system.slice/ssh.service";
        assert_eq!(unit_in(container), Some(("docker-1f.scope", false)));
        assert_eq!(unit_in("0::/user.slice/user-0.slice/user@0.service"), Some(("user@0.service", false)));
        assert_eq!(unit_in("0::/"), None);
    }

    #[test]
    fn only_a_deleted_mapping_of_installed_code_counts() {
        assert_eq!(
            deleted_code("7f-8f r-xp 0 fe:00 12    /usr/lib/libssl.so.3 (deleted)"),
            Some("/usr/lib/libssl.so.3")
        );
        assert_eq!(deleted_code("7f-8f r-xp 0 fe:00 12    /usr/lib/libssl.so.3"), None);
        assert_eq!(deleted_code("7f-8f r--p 0 fe:00 12    /usr/lib/locale/locale-archive (deleted)"), None);
        assert_eq!(deleted_code("7f-8f r-xs 0 00:01 12    /memfd:jit (deleted)"), None);
    }

    #[test]
    fn an_instance_is_defined_by_its_template() {
        assert_eq!(unit_file("db@15-main.service"), "/lib/systemd/system/db@.service");
        assert_eq!(unit_file("cron.service"), without_usr("/usr/lib/systemd/system/cron.service"));
    }
}
