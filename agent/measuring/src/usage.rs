//! What a version's instances use of the machine: memory, CPU, connections and disk.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use groundswell_protocol::measure::{Metric, Missing, ONE, Sample, Value};
use groundswell_release::definition::{LoadKind, Scaling};
use groundswell_running::service::proc::{proportional, resident};
use groundswell_running::service::runner::{InstanceState, RunnerKind};
use groundswell_running::service::{Overview, image};
use rustix::fs::statvfs;
use tokio::time::Instant;

use crate::cgroup::Cgroup;
use crate::machine::{Process, Scan};
use crate::source::{Findings, Outcome, failure};
use crate::{Machine, Subject};

const METRICS: [Metric; 4] = [Metric::Memory, Metric::MemoryBytes, Metric::Cpu, Metric::Connections];
/// The kernel counts CPU time in steps of 10 ms, so a shorter interval says nothing.
const CPU_INTERVAL_MIN: Duration = Duration::from_millis(250);
/// The pause after a walk of page tables is at least this multiple of its duration.
const PAUSE_FACTOR: u32 = 200;
/// Open files that are looked at to tell whose a connection is.
const DESCRIPTORS_MAX: usize = 200_000;

/// What is remembered between two readings.
#[derive(Default)]
pub(super) struct Usage {
    cpu: CpuMeter,
    /// By instance.
    shared: BTreeMap<String, SharedMemory>,
    /// The process that stands for the container, and the container's first.
    container: Option<(u32, u32)>,
}

/// Pages that several processes of an instance count as theirs.
struct SharedMemory {
    bytes: u64,
    processes: usize,
    valid_until: Instant,
}

struct Instance {
    id: String,
    processes: BTreeSet<u32>,
    cgroup: Option<Cgroup>,
}

impl Usage {
    pub(super) async fn read(
        mut self,
        machine: Arc<Machine>,
        subject: Arc<Subject>,
        overview: Overview,
        due: Instant,
    ) -> (Self, Findings) {
        let running = overview.serving().filter_map(|instance| {
            let status = instance.status.borrow();
            (status.pid.is_some() || status.state == InstanceState::Running)
                .then(|| (instance.id.clone(), status.pid))
        });
        let mut mains: Vec<(String, Option<u32>)> = running.collect();
        if mains.is_empty() && !subject.is_agent {
            return (self, no_process("no process of it runs"));
        }
        if let (Some(program), Some((_, Some(pid)))) = (&subject.container, mains.first_mut()) {
            let first = match self.container.filter(|(wrapper, _)| wrapper == pid) {
                Some((_, first)) => first,
                None => match image::container_pid(program, *pid).await {
                    Ok(first) => first,
                    Err(why) => return (self, no_process(&why)),
                },
            };
            self.container = Some((*pid, first));
            *pid = first;
        }
        let Some(scan) = machine.scan(due).await else { return (self, Findings::default()) };
        let summed = tokio::task::spawn_blocking(move || {
            let instances = find_instances(&subject, &overview, mains, &scan);
            let findings = self.sum_up(&subject, &instances, overview.has_two_versions(), &scan);
            (self, findings)
        });
        summed.await.unwrap_or_default()
    }

    fn sum_up(
        &mut self,
        subject: &Subject,
        instances: &[Instance],
        is_shared: bool,
        scan: &Scan,
    ) -> Findings {
        if instances.is_empty() {
            return no_process("its processes are not to be seen in /proc");
        }
        let resources = subject.definition.resources;
        self.shared.retain(|id, _| instances.iter().any(|instance| instance.id == *id));
        let mut total = 0_u64;
        let mut largest = 0;
        let mut fullest = 0;
        let mut cores_max = 0 as Value;
        let all_cores = Value::from(scan.cores) * ONE;
        for instance in instances {
            let bytes = self.memory_of(instance, scan);
            let cgroup = instance.cgroup.as_ref();
            let limit = resources.memory_max.or_else(|| cgroup?.memory_max()).unwrap_or(u64::MAX);
            total = total.saturating_add(bytes);
            largest = largest.max(bytes);
            fullest = fullest.max(share(bytes, limit));
            let limit = resources.cpu_max.map(|cpu| Value::from(cpu) * 1_000).or_else(|| cgroup?.cpu_max());
            cores_max = cores_max.saturating_add(limit.unwrap_or(all_cores)).min(all_cores);
        }
        let pids = || instances.iter().flat_map(|instance| instance.processes.iter().copied());
        let cores = self.cpu.cores(scan.at, pids().map(|pid| (pid, scan.processes[&pid])).collect());
        let addresses: Vec<SocketAddr> = subject.ports.iter().map(|port| port.address).collect();
        let owned = (is_shared || addresses.is_empty()).then(|| sockets_of(pids()));
        let cpu = cores.map(|cores| share(cores.unsigned_abs(), cores_max.unsigned_abs()));
        let samples = [
            Sample::Level(fullest.max(share(total, scan.memory_bytes))),
            Sample::Level(share(largest, 1)),
            cpu.map_or(Sample::Missing(Missing::NotMeasured), Sample::Level),
            Sample::Level(share(count_connections(scan, &addresses, owned.as_ref()) as u64, 1)),
        ];
        let mut totals = vec![(LoadKind::Memory, share(total, 1))];
        let warm_up = subject.definition.load_targets().map_or(Duration::ZERO, Scaling::warm_up);
        let is_warm = instances.iter().all(|instance| age_of(instance, scan) >= warm_up);
        totals.extend(cores.filter(|_| is_warm).map(|cores| (LoadKind::Cpu, cores)));
        Findings { samples: METRICS.into_iter().zip(samples.map(Ok)).collect(), totals }
    }

    fn memory_of(&mut self, instance: &Instance, scan: &Scan) -> u64 {
        if let Some(bytes) = instance.cgroup.as_ref().and_then(Cgroup::memory_bytes) {
            return bytes;
        }
        let own = instance.processes.iter().filter(|pid| !scan.processes[pid].is_keeper);
        let pids: Vec<i32> = own.map(|pid| pid.cast_signed()).collect();
        let sum = |measure: fn(i32) -> Option<u64>| pids.iter().copied().filter_map(measure).sum::<u64>();
        let bytes = sum(resident);
        let began = Instant::now();
        if pids.len() == 1 {
            return bytes;
        }
        if let Some(shared) = self.shared.get(&instance.id)
            && began < shared.valid_until
            && shared.processes == pids.len()
        {
            return bytes.saturating_sub(shared.bytes);
        }
        let exact = sum(proportional);
        let valid_until = began + began.elapsed() * PAUSE_FACTOR;
        let shared = SharedMemory { bytes: bytes.saturating_sub(exact), processes: pids.len(), valid_until };
        self.shared.insert(instance.id.clone(), shared);
        exact
    }
}

fn find_instances(
    subject: &Subject,
    overview: &Overview,
    mains: Vec<(String, Option<u32>)>,
    scan: &Scan,
) -> Vec<Instance> {
    if subject.is_agent {
        // Its descendants are other components.
        let own = Some(std::process::id()).filter(|pid| scan.processes.contains_key(pid));
        return Vec::from_iter(own.map(|pid| Instance {
            id: String::new(),
            processes: [pid].into(),
            cgroup: None,
        }));
    }
    let find = |(id, main): (String, Option<u32>)| {
        let cgroup = match overview.runner {
            _ if subject.container.is_some() => main.and_then(Cgroup::of_container),
            Some(RunnerKind::Systemd) => Cgroup::of_unit(&id, main),
            _ => None,
        };
        // What has left its parent is the keeper's child.
        let keeper = main.and_then(|pid| scan.processes.get(&pid)).map(|process| process.parent);
        let keeper = keeper.filter(|pid| scan.processes.get(pid).is_some_and(|parent| parent.is_keeper));
        let roots = cgroup.iter().flat_map(Cgroup::members).chain(main).chain(keeper).collect();
        Instance { id, processes: scan.with_descendants(roots), cgroup }
    };
    mains.into_iter().map(find).filter(|instance| !instance.processes.is_empty()).collect()
}

fn age_of(instance: &Instance, scan: &Scan) -> Duration {
    let started = instance.processes.iter().map(|pid| scan.processes[pid].started).min().unwrap_or(0);
    scan.uptime.saturating_sub(Duration::from_secs(started / rustix::param::clock_ticks_per_second().max(1)))
}

fn no_process(why: &str) -> Findings {
    Findings::failed(METRICS, &failure(Missing::NoProcess, why))
}

/// In millionths.
pub(super) fn share(part: u64, whole: u64) -> Value {
    Value::try_from(i128::from(part) * i128::from(ONE) / i128::from(whole.max(1))).unwrap_or(Value::MAX)
}

/// Without `addresses`, on whichever port. With `owned`, only those sockets.
fn count_connections(scan: &Scan, addresses: &[SocketAddr], owned: Option<&BTreeSet<u64>>) -> usize {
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

fn sockets_of(pids: impl Iterator<Item = u32>) -> BTreeSet<u64> {
    let entries =
        pids.flat_map(|pid| std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten());
    let inode = |target: PathBuf| target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok();
    entries.take(DESCRIPTORS_MAX).filter_map(|entry| inode(entry.path().read_link().ok()?)).collect()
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

/// Follows the CPU time of a set of processes that come and go.
#[derive(Default)]
struct CpuMeter {
    last: Option<(Instant, BTreeMap<u32, Process>)>,
    /// Time of ended processes that was counted, and has not shown up in a parent yet.
    counted: u64,
    cores: Option<Value>,
}

impl CpuMeter {
    /// Millionths of a core since the last call.
    fn cores(&mut self, at: Instant, now: BTreeMap<u32, Process>) -> Option<Value> {
        if let Some((since, before)) = &self.last {
            if at - *since < CPU_INTERVAL_MIN {
                return self.cores;
            }
            let same = |among: &BTreeMap<u32, Process>, pid: &u32, process: &Process| {
                among.get(pid).copied().filter(|other| other.started == process.started)
            };
            let mut own = 0;
            let mut reaped = 0;
            for (pid, process) in &now {
                let earlier = same(before, pid, process).unwrap_or_default();
                own += if process.is_keeper { 0 } else { process.own_time.saturating_sub(earlier.own_time) };
                reaped += process.reaped_time.saturating_sub(earlier.reaped_time);
            }
            // A parent inherits a child's whole time. A scan may pass between the two, and some parents never do.
            let ended = before.iter().filter(|(pid, process)| same(&now, pid, process).is_none());
            let ended: u64 = ended.map(|(_, process)| process.own_time + process.reaped_time).sum();
            let reaped = reaped.saturating_sub(self.counted);
            self.counted = ended.saturating_sub(reaped);
            let micros = share(own + reaped.saturating_sub(ended), rustix::param::clock_ticks_per_second());
            let elapsed = u64::try_from((at - *since).as_micros()).unwrap_or(u64::MAX);
            self.cores = Some(share(micros.unsigned_abs(), elapsed));
        }
        self.last = Some((at, now));
        self.cores
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn cpu_time_counts_once_however_processes_end() {
        let second = rustix::param::clock_ticks_per_second();
        let mut meter = CpuMeter::default();
        let mut at = Instant::now();
        let mut next = |processes: &[(u32, u64, u64)]| {
            at += Duration::from_secs(1);
            let process = |(pid, own, reaped): &(u32, u64, u64)| {
                (*pid, Process { own_time: own * second, reaped_time: reaped * second, ..Process::default() })
            };
            meter.cores(at, processes.iter().map(process).collect()).map(|cores| cores / ONE)
        };
        assert_eq!(next(&[(1, 50, 0), (2, 100, 0), (3, 100, 0), (4, 100, 0)]), None);
        assert_eq!(next(&[(1, 51, 0), (2, 101, 0), (3, 100, 0), (4, 100, 0)]), Some(2));
        assert_eq!(next(&[(1, 51, 102), (3, 100, 0), (4, 100, 0)]), Some(1), "reaped");
        assert_eq!(next(&[(1, 51, 105), (3, 100, 0), (4, 100, 0)]), Some(3), "lived between two scans");
        assert_eq!(next(&[(1, 51, 105), (4, 100, 0)]), Some(0));
        assert_eq!(next(&[(1, 52, 205), (4, 100, 0)]), Some(1), "reaped during the scan");
        assert_eq!(next(&[(1, 53, 205)]), Some(1), "never reaped");
        assert_eq!(next(&[(1, 54, 205)]), Some(1));
    }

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
