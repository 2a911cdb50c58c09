//! Measures the time, CPU and memory that a release of a given size costs, from build to activation, with real agents
//! on loopback.

use std::fs::{self, File};
use std::io::{self, BufWriter, Read, Write};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use groundswell_lab::demo::fleet::Fleet;
use groundswell_lab::demo::machine::ComponentSection;
use groundswell_lab::demo::process::peak_resident_bytes;
use groundswell_lab::demo::publisher::{Draft, build_and_sign, publish_to_agent};
use groundswell_protocol::trust::manifest::ComponentKind;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::plan::{Plan, Rung};
use groundswell_protocol::version::AgentVersion;
use groundswell_release::problem::Problem;
use groundswell_running::own_usage;
use serde::Serialize;

const TIMEOUT: Duration = Duration::from_secs(900);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Wait after the last switch, so that the trial, the end of the rollout and clean-up are included.
const SETTLE_TIME: Duration = Duration::from_secs(12);
const FILES_PER_FOLDER: u64 = 100;

/// The size of a fleet, and of what is released to it.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Workload {
    /// At least two. Releases are published to the first, and the last is measured.
    pub machines: usize,
    /// All are released at once.
    pub components: usize,
    /// How many files each component has.
    pub files: u64,
    pub file_bytes: u64,
}

impl Workload {
    /// Approximate disk usage: the tree and the release, plus pieces and files on each machine.
    #[must_use]
    pub(crate) fn disk_bytes(self) -> u64 {
        /// Agents fetch nothing unless 64 MiB stay free.
        const SPARE_BYTES: u64 = 64 << 20;
        let copy = self.components as u64 * self.files * self.file_bytes.next_multiple_of(4096);
        copy * (2 + 2 * self.machines as u64) + SPARE_BYTES
    }
}

/// What releasing a workload took.
#[derive(Clone, Copy, Debug, Serialize)]
pub(crate) struct Cost {
    pub build_cpu_ms: u128,
    pub publish_ms: u128,
    /// From the end of publishing until every machine has switched.
    pub running_ms: u128,
    /// CPU time of a receiving agent.
    pub agent_cpu_ms: u64,
    /// That agent's peak resident memory.
    pub agent_peak_bytes: u64,
    /// That agent's resident memory after the rollout.
    pub agent_after_bytes: u64,
}

/// Creates a fleet under `directory`, releases the workload to it and cleans up. Setting `stop` aborts it.
pub(crate) async fn measure_cost(
    load: Workload,
    swell: &Path,
    directory: &Path,
    stop: &AtomicBool,
) -> Result<Cost, Problem> {
    let write_error = |error: io::Error| Problem::writing(directory, &error);
    let root = tempfile::Builder::new().prefix("gsw-").tempdir_in(directory).map_err(write_error)?;
    let names: Vec<String> = (0..load.components).map(|number| format!("c{number}")).collect();
    let section = |name: &String| ComponentSection { name: name.clone(), ..ComponentSection::default() };
    let mut fleet =
        Fleet::create(root.path(), swell, load.machines, |_| names.iter().map(section).collect())?;
    let drafts: Vec<Draft> = names.iter().map(|name| draft(name, root.path())).collect();
    drafts.iter().try_for_each(|draft| write_tree(draft, load)).map_err(write_error)?;

    check_stop(stop)?;
    let own_cpu = || own_usage::usage().unwrap_or_default().cpu;
    let before = own_cpu();
    let releases: Result<Vec<_>, _> =
        drafts.iter().map(|draft| build_and_sign(fleet.directory(), draft)).collect();
    let releases = releases?;
    let build_cpu_ms = own_cpu().saturating_sub(before).as_millis();

    check_stop(stop)?;
    fleet.start_all()?;
    fleet.wait_until_ready(TIMEOUT, |_| {}).await?;
    let receiver = fleet.client(load.machines - 1);
    let idle = receiver.status().await?;
    let began = Instant::now();
    for release in &releases {
        publish_to_agent(release, &fleet.client(0)).await?;
    }
    let published = Instant::now();
    wait_until_active(&mut fleet, &names, stop).await?;
    let running_ms = published.elapsed().as_millis();
    tokio::time::sleep(SETTLE_TIME).await;
    let after = receiver.status().await?;
    Ok(Cost {
        build_cpu_ms,
        publish_ms: (published - began).as_millis(),
        running_ms,
        agent_cpu_ms: after.counters.cpu_ms.saturating_sub(idle.counters.cpu_ms),
        agent_peak_bytes: peak_resident_bytes(after.pid).unwrap_or(0),
        agent_after_bytes: after.counters.resident_bytes,
    })
}

fn check_stop(stop: &AtomicBool) -> Result<(), Problem> {
    if stop.load(Ordering::Relaxed) { Err(super::interrupted()) } else { Ok(()) }
}

/// Waits until every machine has switched every component. It polls the disk, because querying the agents would add to
/// their measured cost.
async fn wait_until_active(fleet: &mut Fleet, names: &[String], stop: &AtomicBool) -> Result<(), Problem> {
    let began = Instant::now();
    let folders = fleet.machines().iter().map(|machine| machine.data().join("components"));
    let mut missing_links: Vec<_> =
        folders.flat_map(|folder| names.iter().map(move |name| folder.join(name).join("active"))).collect();
    while !missing_links.is_empty() {
        fleet.check_running()?;
        check_stop(stop)?;
        if began.elapsed() > TIMEOUT {
            let why = format!(
                "{} switches were missing after {} s",
                missing_links.len(),
                began.elapsed().as_secs()
            );
            return Err(Problem::local("the measurement timed out", why, "try a smaller one with --percent"));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
        missing_links.retain(|link| !link.exists());
    }
    Ok(())
}

fn draft(name: &str, root: &Path) -> Draft {
    Draft {
        component: ComponentName::new(name).expect("BUG: a letter and digits are a name"),
        kind: ComponentKind::Application,
        version: "1".to_owned(),
        tree: root.join(format!("tree-{name}")),
        from: Vec::new(),
        sequence: 1,
        plan: Plan { ladder: vec![Rung::Permille(1_000)], trial_s: 1, bake_s: 0, ..Plan::default() },
        needs_agent: AgentVersion::FIRST,
        out: root.join(format!("release-{name}")),
    }
}

/// Writes pseudo-random files, which neither compress nor deduplicate.
fn write_tree(draft: &Draft, load: Workload) -> io::Result<()> {
    let mut noise = blake3::Hasher::new().update(draft.component.as_str().as_bytes()).finalize_xof();
    for number in 0..load.files {
        let folder = draft.tree.join((number / FILES_PER_FOLDER).to_string());
        fs::create_dir_all(&folder)?;
        let mut file = BufWriter::with_capacity(64 << 10, File::create(folder.join(number.to_string()))?);
        io::copy(&mut (&mut noise).take(load.file_bytes), &mut file)?;
        file.flush()?;
    }
    Ok(())
}
