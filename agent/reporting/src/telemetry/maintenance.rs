//! Prometheus metrics of maintenance jobs, and of what runs out. Labels are configured jobs and folders.

use groundswell_api::maintenance::{JobView, MaintenanceView, Outcome, Resource};
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;

use super::series::{Gauges, Labels, Series};

const OK: &str = "maintenance_last_run_ok";
const SUCCEEDED: &str = "maintenance_last_success_timestamp_seconds";
const DURATION: &str = "maintenance_last_run_duration_seconds";
const NEXT: &str = "maintenance_next_run_timestamp_seconds";
const FREE: &str = "disk_free_bytes";
const FULL_IN: &str = "disk_full_in_seconds";
const TOKEN: &str = "token_expires_timestamp_seconds";
const RUNNING_OUT: &str = "running_out";
const UPDATES: &str = "os_updates_pending";
const SECURITY_UPDATES: &str = "os_security_updates_pending";
const WITHHELD_UPDATES: &str = "os_security_updates_kept_back";
const REBOOT: &str = "os_reboot_required";
const UPDATES_KNOWN: &str = "os_updates_known";

const HELP: [(&str, &str); 13] = [
    (UPDATES, "How many packages an upgrade of the operating system would install"),
    (SECURITY_UPDATES, "How many packages of security updates are pending or kept back"),
    (WITHHELD_UPDATES, "How many packages have a security update that an upgrade would not install"),
    (REBOOT, "1 if installed updates take effect only after a reboot"),
    (UPDATES_KNOWN, "0 if the package manager has failed, so that more updates may be pending"),
    (OK, "1 if a job's last run succeeded, 0 if it failed or was missed"),
    (SUCCEEDED, "When a job last succeeded"),
    (DURATION, "How long a job's last run took"),
    (NEXT, "When a job is next due"),
    (FREE, "Free space on a disk that the agent, a component or a job uses"),
    (FULL_IN, "When a disk will be full at its pace; absent if not soon"),
    (TOKEN, "When this guest's token expires"),
    (RUNNING_OUT, "How many warnings there are about the policy, the token, or disks"),
];

#[derive(Default)]
pub struct MaintenanceMetrics {
    runs: Family<Labels, Counter>,
    gauges: Gauges,
}

impl MaintenanceMetrics {
    pub(super) fn registered_in(registry: &mut Registry) -> Self {
        let runs = Family::<Labels, Counter>::default();
        registry.register("maintenance_runs", "Runs of maintenance jobs, by outcome", runs.clone());
        Self { runs, gauges: Gauges::registered_in(registry, &HELP) }
    }

    pub fn count_run(&self, job: &str, outcome: Outcome) {
        // Prometheus keeps the label `job` for itself.
        let labels = vec![("name", job.to_owned()), ("outcome", outcome.as_str().to_owned())];
        self.runs.get_or_create(&labels).inc();
    }

    /// Sets all gauges. `token_expires` is in Unix seconds.
    pub fn set(&self, view: &MaintenanceView, token_expires: Option<u64>) {
        let mut series = Series::new();
        for job in &view.jobs {
            add_job(&mut series, job);
        }
        for disk in &view.disks {
            let labels = vec![("path", disk.path.clone())];
            series.insert((FREE, labels.clone()), disk.free_bytes as f64);
            if let Some(seconds) = disk.full_in_s {
                series.insert((FULL_IN, labels), seconds as f64);
            }
        }
        if let Some(expires) = token_expires {
            series.insert((TOKEN, Vec::new()), expires as f64);
        }
        if let Some(updates) = &view.updates {
            series.insert((UPDATES, Vec::new()), updates.pending as f64);
            let withheld = updates.withheld.len();
            series.insert((SECURITY_UPDATES, Vec::new()), (updates.security.len() + withheld) as f64);
            series.insert((WITHHELD_UPDATES, Vec::new()), withheld as f64);
            series.insert((REBOOT, Vec::new()), f64::from(updates.reboot.is_some()));
            series.insert((UPDATES_KNOWN, Vec::new()), f64::from(updates.problem.is_none()));
        }
        for resource in Resource::ALL {
            let warnings = view.warnings.iter().filter(|warning| warning.of == resource).count();
            series.insert((RUNNING_OUT, vec![("what", resource.as_str().to_owned())]), warnings as f64);
        }
        self.gauges.replace(series);
    }
}

fn add_job(series: &mut Series, job: &JobView) {
    let labels = vec![("name", job.name.clone())];
    if let Some(last_run) = job.runs.first() {
        series.insert((OK, labels.clone()), f64::from(last_run.outcome == Outcome::Ok));
        series.insert((DURATION, labels.clone()), last_run.took_ms as f64 / 1_000.0);
    }
    if let Some(succeeded) = job.succeeded {
        series.insert((SUCCEEDED, labels.clone()), succeeded as f64);
    }
    if let Some(slot) = job.next {
        series.insert((NEXT, labels), slot.at as f64);
    }
}
