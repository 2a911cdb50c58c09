//! Checks that a version fits into this machine's memory, and that of its GPUs.

use groundswell_measuring::container_memory;
use groundswell_measuring::kernel_files::{field, read};
use groundswell_release::definition::Definition;
use groundswell_running::gpu;

const NO_GPU: &str = "it wants GPU memory, and neither `nvidia-smi` nor AMD's driver shows a GPU here";

/// What becomes of the memory that is in use when a version starts.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum UsedMemory {
    /// An old version ends first and frees its part, so only the totals can be checked.
    PartlyFreed,
    StaysUsed,
}

/// Reads a line of /proc/meminfo.
pub(crate) fn memory_mib(key: &str) -> Option<u64> {
    field(&read("/proc/meminfo"), key).map(|kib| kib >> 10)
}

/// Returns the memory of the machine, or the limit of the container that the agent runs in if that is less.
pub fn total_memory_bytes() -> Option<u64> {
    let machine = memory_mib("MemTotal:").map(|mib| mib << 20);
    let container = container_memory().map(|(limit, _)| limit);
    least_known(machine, container)
}

fn least_known(machine: Option<u64>, container: Option<u64>) -> Option<u64> {
    machine.into_iter().chain(container).min()
}

/// Returns whether too little is free for the running version to grow while the old one stays.
pub(crate) fn is_short(definition: &Definition) -> bool {
    let machine = memory_mib("MemAvailable:").map(|mib| mib << 20);
    let container = container_memory().map(|(_, free)| free);
    let Some(free) = least_known(machine, container) else { return false };

    let tenth_of_total = total_memory_bytes().unwrap_or(0) / 10;
    let reserve = tenth_of_total.max(definition.resources.memory.unwrap_or(0));
    free < reserve
}

/// Returns the memory that these instances want together, if that is known.
fn wanted_mib(definition: &Definition, release_bytes: u64, instances: u16) -> Option<u64> {
    let each = match definition.resources.memory {
        Some(bytes) => bytes,
        // What loads its release, such as a model, wants at least as much as that has.
        None if definition.runs.loads_release() => release_bytes,
        None => return None,
    };
    Some(each.saturating_mul(instances.into()) >> 20)
}

/// Checks that the machine is large enough for these instances, whatever else runs on it.
pub(crate) fn check_total(definition: &Definition, release_bytes: u64, instances: u16) -> Result<(), String> {
    if definition.resources.gpu_memory.is_some() && !gpu::may_exist() {
        return Err(NO_GPU.to_owned());
    }
    let Some(wanted) = wanted_mib(definition, release_bytes, instances) else { return Ok(()) };
    let Some(total) = total_memory_bytes().map(|bytes| bytes >> 20) else { return Ok(()) };
    if wanted <= total {
        return Ok(());
    }

    if definition.resources.memory.is_some() {
        return Err(format!(
            "it wants {wanted} MiB of memory, and this machine has {total} MiB: lower `memory` in its resources"
        ));
    }
    Err(format!(
        "its weights take {wanted} MiB, and this machine has {total} MiB of memory: if it needs less, set `memory` in its resources"
    ))
}

/// Checks that enough is free right now for a release that is loaded into memory, or that wants a GPU's.
pub(crate) async fn check_free(
    definition: &Definition,
    release_bytes: u64,
    instances: u16,
    used: UsedMemory,
) -> Result<(), String> {
    if definition.runs.loads_release()
        && used == UsedMemory::StaysUsed
        && let Some(wanted) = wanted_mib(definition, release_bytes, instances)
        && let Some(free) = free_for_weights_mib()
        && wanted > free
    {
        return Err(too_little_free("memory", wanted, free));
    }

    if let Some(each) = definition.resources.gpu_memory {
        let wanted = each.saturating_mul(instances.into()) >> 20;
        check_gpus(wanted, used).await?;
    }
    Ok(())
}

fn free_for_weights_mib() -> Option<u64> {
    // Weights that the old version has mapped count as available, but it would have to read them again.
    let mapped = memory_mib("Mapped:").unwrap_or(0).saturating_sub(memory_mib("Shmem:").unwrap_or(0));
    let machine = memory_mib("MemAvailable:").map(|free| free.saturating_sub(mapped));
    let container = container_memory().map(|(_, free)| free >> 20);
    least_known(machine, container)
}

async fn check_gpus(wanted_mib: u64, used: UsedMemory) -> Result<(), String> {
    let gpus = gpu::all().await?;
    if gpus.is_empty() {
        return Err(NO_GPU.to_owned());
    }

    let mut total_mib = 0;
    let mut free_mib = 0;
    for (used_bytes, total_bytes) in gpus.iter().filter_map(|gpu| gpu.memory) {
        total_mib += total_bytes >> 20;
        free_mib += total_bytes.saturating_sub(used_bytes) >> 20;
    }

    if total_mib == 0 {
        // They share the machine's memory.
        return Ok(());
    }
    if wanted_mib > total_mib {
        return Err(format!("it wants {wanted_mib} MiB of GPU memory, and this machine has {total_mib} MiB"));
    }
    if wanted_mib > free_mib && used == UsedMemory::StaysUsed {
        return Err(too_little_free("GPU memory", wanted_mib, free_mib));
    }
    Ok(())
}

fn too_little_free(what: &str, wanted: u64, free: u64) -> String {
    format!(
        "it wants {wanted} MiB of {what}, and {free} MiB are free: free some, or write switch = \"in_turn\""
    )
}
