//! Finds all processes of some components: their instances, tasks, hooks and probes, and operators' commands.

use std::collections::HashSet;
use std::path::{Path, PathBuf};

use groundswell_release::definition::Definition;
use rustix::process::{Pid, getpid};

use crate::service::identity::identity;
use crate::service::shim::SHIM_COMMAND;
use crate::service::{OWN_BINARY, image, proc, record, systemd};

/// The verbs of `swell` that stand beside a program. They write no state, and must go on accepting clients and
/// enforcing leases.
const HELPER_VERBS: [&str; 3] = [SHIM_COMMAND, "proxy", "model-proxy"];

/// Tells where to look for processes, which come and go until they are frozen.
#[derive(Default)]
pub struct Writers {
    /// The folders in which keepers are recorded.
    folders: Vec<PathBuf>,
    /// Slices and units of systemd.
    units: Vec<String>,
    /// The first process of each container, with its identity.
    containers: Vec<(Pid, String)>,
}

impl Writers {
    /// Adds a component. Fails if its engine does not say what runs.
    pub async fn add(
        &mut self,
        component: &str,
        definition: &Definition,
        data: &Path,
    ) -> Result<(), image::EngineError> {
        // An engine's client is left alone, since it would pass SIGCONT on as an order to the engine.
        if definition.image().is_some() {
            let first = image::first_processes(component, data).await?;
            self.containers.extend(first.into_iter().filter_map(|pid| Some((pid, identity(pid)?))));
            return Ok(());
        }
        self.folders.push(data.join("services").join(component));
        self.units.push(systemd::slice_of(component, data));
        self.units.extend(definition.runs.existing_unit().map(str::to_owned));
        Ok(())
    }

    pub(super) fn processes(&self) -> HashSet<Pid> {
        let living = self.containers.iter().filter(|(pid, first)| identity(*pid).as_ref() == Some(first));
        let mut found: HashSet<Pid> = living.map(|(pid, _)| *pid).collect();

        // What `exec` starts in a container does not descend from its first process.
        let mut namespaces: HashSet<PathBuf> = found.iter().copied().filter_map(mount_namespace).collect();
        if let Some(own) = mount_namespace(getpid()) {
            namespaces.remove(&own);
        }
        found.extend(self.folders.iter().flat_map(|folder| record::keepers_in(folder)));

        let mut others = Vec::new();
        for pid in proc::all_processes() {
            let is_in_container =
                !namespaces.is_empty() && mount_namespace(pid).is_some_and(|name| namespaces.contains(&name));
            if is_in_container || self.is_in_unit(pid) {
                found.insert(pid);
            } else if let Some(parent) = proc::parent(pid) {
                others.push((pid, parent));
            }
        }
        while let Some(index) = others.iter().position(|(_, parent)| found.contains(parent)) {
            found.insert(others.swap_remove(index).0);
        }

        found.retain(|pid| *pid != getpid() && !is_helper(&proc::command_line(*pid)));
        found
    }

    fn is_in_unit(&self, pid: Pid) -> bool {
        if self.units.is_empty() {
            return false;
        }
        let groups = proc::read(pid, "cgroup").unwrap_or_default();
        // A machine that is nested in this one may have units of the same names.
        self.units.iter().any(|unit| names_unit(&groups, unit)) && proc::shares_namespace(pid)
    }
}

/// Whether the text of /proc/PID/cgroup has this unit of the system, and not just a user's of the same name.
fn names_unit(groups: &str, unit: &str) -> bool {
    groups
        .lines()
        .any(|line| line.split('/').take_while(|name| !name.starts_with("user@")).any(|name| name == unit))
}

fn mount_namespace(pid: Pid) -> Option<PathBuf> {
    std::fs::read_link(format!("/proc/{}/ns/mnt", pid.as_raw_nonzero())).ok()
}

fn is_helper(words: &[String]) -> bool {
    let [program, verb, ..] = words else { return false };
    let is_swell =
        program == OWN_BINARY || program.rsplit('/').next().is_some_and(|name| name.starts_with("swell"));
    is_swell && HELPER_VERBS.contains(&verb.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_is_known_by_its_whole_name() {
        assert!(names_unit("0::/swell.slice/swell-db.slice/swell-db-1-1.service\n", "swell-db.slice"));
        assert!(!names_unit("0::/system.slice/my-redis.service\n", "redis.service"));
        assert!(!names_unit("0::/user.slice/user@1000.service/redis.service\n", "redis.service"));
    }

    #[test]
    fn only_our_own_proxy_goes_on() {
        let goes_on = |program: &str| is_helper(&[program.to_owned(), "proxy".to_owned()]);
        assert!(goes_on("/var/lib/groundswell/swell-for-units"));
        assert!(!goes_on("/var/lib/groundswell/components/web/server"));
    }
}
