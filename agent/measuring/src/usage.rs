//! What a version's instances use of the machine: memory, CPU, connections and disk.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use groundswell_protocol::measure::{Metric, Missing, ONE, Sample, Value};
use groundswell_release::definition::{LoadKind, Scaling};
use groundswell_running::service::proc::{open_sockets, proportional, resident};
use groundswell_running::service::runner::{InstanceState, RunnerKind};
use groundswell_running::service::{Overview, image};
use rustix::fs::statvfs;
use rustix::process::Pid;
use tokio::time::Instant;

use crate::cgroup::Cgroup;
use crate::cpu::CpuMeter;
use crate::machine::Scan;
use crate::shared_memory::{Footprint, SharedMemory};
use crate::source::{Findings, Outcome, failure, share};
use crate::{Machine, Subject};

const METRICS: [Metric; 4] = [Metric::Memory, Metric::MemoryBytes, Metric::Cpu, Metric::Connections];
/// Open sockets that are looked at to tell whose a connection is.
const DESCRIPTORS_MAX: usize = 200_000;

/// What is remembered between two readings.
#[derive(Default)]
pub(super) struct Usage {
    cpu: CpuMeter,
    /// The shared memory of each instance, by its id.
    shared: BTreeMap<String, SharedMemory>,
    /// The id of the process that stands for the container, and that of the first process inside it.
    container: Option<(u32, u32)>,
}

/// The memory that a version's instances use.
struct MemoryUse {
    total_bytes: u64,
    largest_bytes: u64,
    /// The highest share of a limit: an instance's of its own, or that of all of the machine's memory.
    fullness: Value,
}

/// One running copy of the program, with all its processes.
struct Instance {
    id: String,
    processes: BTreeSet<u32>,
    cgroup: Option<Cgroup>,
}

impl Usage {
    /// Samples memory, CPU and connections, and hands the state back for the next round.
    pub(super) async fn read(
        mut self,
        machine: Arc<Machine>,
        subject: Arc<Subject>,
        overview: Overview,
        due: Instant,
    ) -> (Self, Findings) {
        let mut mains = main_processes(&overview);
        if mains.is_empty() && !subject.is_agent {
            return (self, no_process("no process of it runs"));
        }

        // A container is measured by its first process, not by the one that stands for it.
        if let (Some(program), Some((_, Some(pid)))) = (&subject.container, mains.first_mut()) {
            let first = match self.container.filter(|(wrapper, _)| wrapper == pid) {
                Some((_, first)) => first,
                None => match image::container_pid(program, *pid).await {
                    Ok(first) => first,
                    Err(error) => return (self, no_process(&error.to_string())),
                },
            };
            self.container = Some((*pid, first));
            *pid = first;
        }

        let Some(scan) = machine.scan(due).await else { return (self, Findings::default()) };
        let summed = machine.errands.run(move || {
            let instances = find_instances(&subject, &overview, mains, &scan);
            let findings = self.sum_up(&subject, &instances, overview.has_two_versions(), &scan);
            (self, findings)
        });
        summed.await.unwrap_or_default()
    }

    /// Adds up the instances' use: a sample for each of [`METRICS`], and the totals for scaling.
    fn sum_up(
        &mut self,
        subject: &Subject,
        instances: &[Instance],
        has_two_versions: bool,
        scan: &Scan,
    ) -> Findings {
        if instances.is_empty() {
            return no_process("its processes are not to be seen in /proc");
        }

        let memory = self.memory_use(subject, instances, scan);

        let cores_max = cpu_limit(subject, instances, scan);
        let cores =
            self.cpu.cores(scan.at, pids_of(instances).map(|pid| (pid, scan.processes[&pid])).collect());
        let cpu = match cores {
            Some(cores) => Sample::Level(share(cores.unsigned_abs(), cores_max.unsigned_abs())),
            None => Sample::Missing(Missing::NotMeasured),
        };

        let addresses: Vec<SocketAddr> = subject.ports.iter().map(|port| port.address).collect();
        // Where the port does not tell whose a connection is, the processes' open files do.
        let owned = (has_two_versions || addresses.is_empty()).then(|| sockets_of(pids_of(instances)));
        let connections = count_connections(scan, &addresses, owned.as_ref());

        let samples = vec![
            (Metric::Memory, Ok(Sample::Level(memory.fullness))),
            (Metric::MemoryBytes, Ok(Sample::Level(in_millionths(memory.largest_bytes)))),
            (Metric::Cpu, Ok(cpu)),
            (Metric::Connections, Ok(Sample::Level(in_millionths(connections as u64)))),
        ];

        let mut totals = vec![(LoadKind::Memory, in_millionths(memory.total_bytes))];
        let warm_up = subject.definition.load_targets().map_or(Duration::ZERO, Scaling::warm_up);
        let is_warm = instances.iter().all(|instance| age_of(instance, scan) >= warm_up);
        if is_warm && let Some(cores) = cores {
            totals.push((LoadKind::Cpu, cores));
        }
        Findings { samples, totals }
    }

    fn memory_use(&mut self, subject: &Subject, instances: &[Instance], scan: &Scan) -> MemoryUse {
        let resources = subject.definition.resources;
        self.shared.retain(|id, _| instances.iter().any(|instance| instance.id == *id));
        let mut total = 0_u64;
        let mut largest = 0;
        let mut fullest = 0;
        for instance in instances {
            let bytes = self.memory_of(instance, scan);
            let cgroup = instance.cgroup.as_ref();
            let limit = resources.memory_max.or_else(|| cgroup?.memory_max()).unwrap_or(u64::MAX);
            total = total.saturating_add(bytes);
            largest = largest.max(bytes);
            fullest = fullest.max(share(bytes, limit));
        }

        let fullness = fullest.max(share(total, scan.memory_bytes));
        MemoryUse { total_bytes: total, largest_bytes: largest, fullness }
    }

    /// Returns the bytes that an instance uses. Without a control group, its processes are added up. Finding the
    /// pages that they share takes a walk of page tables, so that part is cached.
    fn memory_of(&mut self, instance: &Instance, scan: &Scan) -> u64 {
        if let Some(bytes) = instance.cgroup.as_ref().and_then(Cgroup::memory_bytes) {
            return bytes;
        }
        let own = instance.processes.iter().filter(|pid| !scan.processes[pid].is_keeper);
        let pids: Vec<i32> = own.clone().map(|pid| pid.cast_signed()).collect();
        let sum = |measure: fn(i32) -> Option<u64>| pids.iter().copied().filter_map(measure).sum::<u64>();
        let bytes = sum(resident);
        if pids.len() == 1 {
            return bytes;
        }
        let now = Footprint {
            bytes,
            processes: pids.len(),
            page_faults: own.map(|pid| scan.processes[pid].page_faults).sum(),
        };
        if let Some(shared) = self.shared.get(&instance.id)
            && shared.holds_for(now)
        {
            return bytes.saturating_sub(shared.bytes);
        }

        let began = Instant::now();
        let exact = sum(proportional);
        self.shared.insert(instance.id.clone(), SharedMemory::new(now, exact, began.elapsed()));
        exact
    }
}

/// Converts a count to the unit of all samples.
fn in_millionths(count: u64) -> Value {
    share(count, 1)
}

fn pids_of(instances: &[Instance]) -> impl Iterator<Item = u32> {
    instances.iter().flat_map(|instance| instance.processes.iter().copied())
}

/// Lists the ids of the instances that run, each with its main process if it has one.
fn main_processes(overview: &Overview) -> Vec<(String, Option<u32>)> {
    let mut mains = Vec::new();
    for instance in overview.serving() {
        let status = instance.status.borrow();
        if status.pid.is_some() || status.state == InstanceState::Running {
            mains.push((instance.id.clone(), status.pid));
        }
    }
    mains
}

/// Returns the millionths of a core that the instances may use together.
fn cpu_limit(subject: &Subject, instances: &[Instance], scan: &Scan) -> Value {
    let machine_cores = Value::from(scan.cores) * ONE;
    let defined = subject.definition.resources.cpu_max.map(|millicores| Value::from(millicores) * 1_000);
    let mut total: Value = 0;
    for instance in instances {
        let limit = defined.or_else(|| instance.cgroup.as_ref()?.cpu_max());
        total = total.saturating_add(limit.unwrap_or(machine_cores)).min(machine_cores);
    }
    total
}

/// Finds all processes of each instance. Leaves out instances that have none.
fn find_instances(
    subject: &Subject,
    overview: &Overview,
    mains: Vec<(String, Option<u32>)>,
    scan: &Scan,
) -> Vec<Instance> {
    if subject.is_agent {
        // Its descendants are other components.
        let pid = std::process::id();
        if !scan.processes.contains_key(&pid) {
            return Vec::new();
        }
        return vec![Instance { id: String::new(), processes: [pid].into(), cgroup: None }];
    }

    let find = |(id, main): (String, Option<u32>)| {
        let cgroup = match overview.runner {
            _ if subject.container.is_some() => main.and_then(Cgroup::of_container),
            Some(RunnerKind::Systemd) => Cgroup::of_unit(&id, main),
            _ => None,
        };
        // What has left its parent is the keeper's child.
        let keeper =
            main.and_then(|pid| scan.processes.get(&pid)).map(|process| process.parent.cast_unsigned());
        let keeper = keeper.filter(|pid| scan.processes.get(pid).is_some_and(|parent| parent.is_keeper));
        let roots = cgroup.iter().flat_map(Cgroup::members).chain(main).chain(keeper).collect();
        Instance { id, processes: scan.with_descendants(roots), cgroup }
    };
    mains.into_iter().map(find).filter(|instance| !instance.processes.is_empty()).collect()
}

fn age_of(instance: &Instance, scan: &Scan) -> Duration {
    let started = instance.processes.iter().map(|pid| scan.processes[pid].started_ticks).min().unwrap_or(0);
    scan.uptime.saturating_sub(Duration::from_secs(started / rustix::param::clock_ticks_per_second().max(1)))
}

fn no_process(why: &str) -> Findings {
    Findings::failed(METRICS, &failure(Missing::NoProcess, why))
}

/// Counts the connections to `addresses`, or to any port if there are none. With `owned`, only those sockets count.
fn count_connections(scan: &Scan, addresses: &[SocketAddr], owned: Option<&BTreeSet<u32>>) -> usize {
    let reaches = |local: &SocketAddr, port: &SocketAddr| {
        local.port() == port.port() && (port.ip().is_unspecified() || port.ip().to_canonical() == local.ip())
    };
    scan.sockets
        .connections
        .iter()
        .filter(|(local, _)| addresses.is_empty() || addresses.iter().any(|port| reaches(local, port)))
        .flat_map(|(_, inodes)| inodes)
        .filter(|inode| owned.is_none_or(|owned| owned.contains(inode)))
        .count()
}

/// Returns the inodes of the sockets that the processes have open.
fn sockets_of(pids: impl Iterator<Item = u32>) -> BTreeSet<u32> {
    let pids = pids.filter_map(|pid| Pid::from_raw(pid.cast_signed()));
    pids.flat_map(open_sockets).take(DESCRIPTORS_MAX).collect()
}

/// The fullest file system, as `df` shows it. A folder that does not exist yet counts as its parent.
pub(super) fn disk(folders: &[PathBuf]) -> Outcome {
    let fullness = |folder: &Path| {
        let disk = folder.ancestors().find_map(|folder| statvfs(folder).ok())?;
        let used = disk.f_blocks.saturating_sub(disk.f_bfree);
        Some(share(used, used.saturating_add(disk.f_bavail)))
    };
    let fullest = folders.iter().filter_map(|folder| fullness(folder)).max();
    fullest.map(Sample::Level).ok_or_else(|| failure(Missing::NotMeasured, "its disk cannot be asked"))
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn only_accepted_connections_to_the_address_count() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let _both_ends = [(); 3].map(|()| (TcpStream::connect(address).unwrap(), listener.accept().unwrap()));
        let scan = Scan::take();
        let own = sockets_of([std::process::id()].into_iter());
        let count = |ip: [u8; 4], owned| count_connections(&scan, &[(ip, address.port()).into()], owned);
        assert_eq!(
            [count([127, 0, 0, 1], None), count([0; 4], Some(&own)), count([127, 0, 0, 2], None)],
            [3, 3, 0]
        );
        assert_eq!(count([0; 4], Some(&BTreeSet::new())), 0, "they are another version's");
    }
}
