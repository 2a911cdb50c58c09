//! What all components' measuring shares: one scan of /proc for each round, and the machine's names and size.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use groundswell_config::prometheus::PrometheusServer;
use groundswell_running::service::proc::{self, ProcessStat};
use tokio::sync::{Mutex, watch};
use tokio::time::Instant;

use crate::cgroup::container_memory;
use crate::errands::Errands;
use crate::kernel_files::{field, read};
use crate::sockets::Sockets;

/// The state that the measuring tasks of all components share.
pub struct Machine {
    pub(super) node: String,
    pub(super) prometheus: watch::Sender<Option<PrometheusServer>>,
    pub(super) errands: Errands,
    /// Held during a scan, so that other tasks wait for its result.
    scanning: Mutex<()>,
    was_linked: AtomicBool,
    latest: watch::Sender<Option<Arc<Scan>>>,
}

/// The machine's processes and sockets at one moment.
#[derive(Debug)]
pub(super) struct Scan {
    pub(super) at: Instant,
    pub(super) processes: BTreeMap<u32, ProcessStat>,
    children: BTreeMap<u32, Vec<u32>>,
    pub(super) sockets: Sockets,
    pub(super) memory_bytes: u64,
    pub(super) cores: u32,
    /// The time since the boot, from which the starts of processes count too.
    pub(super) uptime: Duration,
}

impl Machine {
    pub fn new(node: String, prometheus: Option<PrometheusServer>) -> Self {
        Self {
            node,
            prometheus: watch::Sender::new(prometheus),
            errands: Errands::default(),
            scanning: Mutex::new(()),
            was_linked: AtomicBool::new(false),
            latest: watch::Sender::new(None),
        }
    }

    /// Whether this agent has been in touch with its fleet.
    pub fn was_linked(&self) -> bool {
        self.was_linked.load(Ordering::Relaxed)
    }

    pub fn mark_linked(&self) {
        self.was_linked.store(true, Ordering::Relaxed);
    }

    pub fn set_prometheus(&self, server: Option<PrometheusServer>) {
        self.prometheus.send_replace(server);
    }

    /// A scan that began at `due` or later. `None` while the agent shuts down.
    pub(super) async fn scan(&self, due: Instant) -> Option<Arc<Scan>> {
        let _turn = self.scanning.lock().await;
        if let Some(scan) = self.latest_scan().filter(|scan| scan.at >= due) {
            return Some(scan);
        }
        let scan = Arc::new(tokio::task::spawn_blocking(Scan::take).await.ok()?);
        self.latest.send_replace(Some(Arc::clone(&scan)));
        Some(scan)
    }

    pub(super) fn latest_scan(&self) -> Option<Arc<Scan>> {
        self.latest.borrow().clone()
    }
}

impl Scan {
    pub(super) fn take() -> Self {
        let mut scan = Self {
            at: Instant::now(),
            processes: BTreeMap::new(),
            children: BTreeMap::new(),
            sockets: Sockets::list(),
            memory_bytes: memory_bytes(),
            uptime: uptime().unwrap_or(Duration::MAX),
            cores: rustix::thread::sched_getaffinity(None).map_or(1, |cores| cores.count().max(1)),
        };
        for pid in proc::all_processes().map(|pid| pid.as_raw_nonzero().get().unsigned_abs()) {
            if let Some(process) = ProcessStat::parse(&read(format!("/proc/{pid}/stat"))) {
                scan.processes.insert(pid, process);
                scan.children.entry(process.parent.cast_unsigned()).or_default().push(pid);
            }
        }
        scan
    }

    /// Those of `roots` that exist, and their descendants.
    pub(super) fn with_descendants(&self, mut roots: Vec<u32>) -> BTreeSet<u32> {
        let mut found = BTreeSet::new();
        while let Some(pid) = roots.pop() {
            if self.processes.contains_key(&pid) && found.insert(pid) {
                roots.extend(self.children.get(&pid).into_iter().flatten());
            }
        }
        found
    }
}

/// Returns the machine's memory. If the agent itself runs in a container, that is its machine.
fn memory_bytes() -> u64 {
    let total = field(&read("/proc/meminfo"), "MemTotal:").map_or(u64::MAX, |kib| kib.saturating_mul(1024));
    container_memory().map_or(total, |(limit, _)| limit.min(total))
}

fn uptime() -> Option<Duration> {
    let seconds: f64 = read("/proc/uptime").split_ascii_whitespace().next()?.parse().ok()?;
    Duration::try_from_secs_f64(seconds).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn components_share_the_scan_of_a_round() {
        let machine = Machine::new(String::new(), None);
        let due = Instant::now();
        let scans = futures::future::join_all((0..100).map(|_| machine.scan(due))).await;
        let first = scans[0].clone().unwrap();
        assert!(scans.iter().flatten().all(|scan| Arc::ptr_eq(scan, &first)));
        assert!(first.processes.contains_key(&std::process::id()));
        assert!(machine.scan(Instant::now()).await.unwrap().at > first.at);
    }
}
