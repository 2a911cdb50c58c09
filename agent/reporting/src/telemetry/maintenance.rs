//! Prometheus metrics of maintenance jobs, and of what runs out. Labels are configured jobs and folders.

use std::sync::atomic::AtomicU64;
use std::sync::{Mutex, PoisonError};

use groundswell_api::maintenance::{MaintenanceView, Outcome, Resource};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

const OK: usize = 0;
const SUCCEEDED: usize = 1;
const DURATION: usize = 2;
const NEXT: usize = 3;
const FREE: usize = 4;
const FULL_IN: usize = 5;
const TOKEN: usize = 6;
const RUNNING_OUT: usize = 7;

const GAUGES: [(&str, &str); 8] = [
    ("maintenance_last_run_ok", "1 if a job's last run succeeded, 0 if it failed or was missed"),
    ("maintenance_last_success_timestamp_seconds", "When a job last succeeded"),
    ("maintenance_last_run_duration_seconds", "How long a job's last run took"),
    ("maintenance_next_run_timestamp_seconds", "When a job is next due"),
    ("disk_free_bytes", "Free space on a disk that the agent, a component or a job uses"),
    ("disk_full_in_seconds", "When a disk will be full at its pace; absent if not soon"),
    ("token_expires_timestamp_seconds", "When this guest's token expires"),
    ("running_out", "How many warnings there are about the policy, the token, or disks"),
];

type Labels = Vec<(&'static str, String)>;

#[derive(Default)]
pub struct MaintenanceMetrics {
    runs: Family<Labels, Counter>,
    gauges: [Family<Labels, Gauge<f64, AtomicU64>>; GAUGES.len()],
    exported: Mutex<Vec<(usize, Labels)>>,
}

impl MaintenanceMetrics {
    pub(super) fn registered_in(registry: &mut Registry) -> Self {
        let metrics = Self::default();
        registry.register("maintenance_runs", "Runs of maintenance jobs, by outcome", metrics.runs.clone());
        for ((name, help), family) in GAUGES.into_iter().zip(&metrics.gauges) {
            registry.register(name, help, family.clone());
        }
        metrics
    }

    /// Prometheus keeps the label `job` for itself.
    pub fn count_run(&self, job: &str, outcome: Outcome) {
        self.runs
            .get_or_create(&vec![("name", job.to_owned()), ("outcome", outcome.as_str().to_owned())])
            .inc();
    }

    pub fn set(&self, view: &MaintenanceView, token_expires: Option<u64>) {
        let mut now: Vec<(usize, Labels, f64)> = Vec::new();
        let mut add = |gauge, labels: &Labels, value: Option<f64>| {
            now.extend(value.map(|value| (gauge, labels.clone(), value)));
        };
        let whole = |number: Option<u64>| number.map(|number| number as f64);
        for job in &view.jobs {
            let of = vec![("name", job.name.clone())];
            let last = job.runs.first();
            add(OK, &of, last.map(|run| f64::from(run.outcome == Outcome::Ok)));
            add(SUCCEEDED, &of, whole(job.succeeded));
            add(DURATION, &of, last.map(|run| run.took_ms as f64 / 1_000.0));
            add(NEXT, &of, whole(job.next.map(|slot| slot.at)));
        }
        for disk in &view.disks {
            let of = vec![("path", disk.path.clone())];
            add(FREE, &of, whole(Some(disk.free_bytes)));
            add(FULL_IN, &of, whole(disk.full_in_s));
        }
        add(TOKEN, &Vec::new(), whole(token_expires));
        for resource in Resource::ALL {
            let warnings = view.warnings.iter().filter(|warning| warning.of == resource).count();
            add(RUNNING_OUT, &vec![("what", resource.as_str().to_owned())], Some(warnings as f64));
        }
        let mut exported = self.exported.lock().unwrap_or_else(PoisonError::into_inner);
        for (gauge, labels) in exported.drain(..) {
            if !now.iter().any(|(other, of, _)| *other == gauge && *of == labels) {
                self.gauges[gauge].remove(&labels);
            }
        }
        for (gauge, labels, value) in now {
            self.gauges[gauge].get_or_create(&labels).set(value);
            exported.push((gauge, labels));
        }
    }
}
