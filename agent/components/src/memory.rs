//! Whether a version fits into this machine's memory, and that of its GPUs.

use groundswell_measuring::container_memory;
use groundswell_measuring::kernel_files::{field, read};
use groundswell_release::definition::Definition;
use groundswell_running::gpu;

const NO_GPU: &str = "it wants GPU memory, and neither `nvidia-smi` nor AMD's driver shows a GPU here";

/// A line of /proc/meminfo.
pub(crate) fn memory_mib(key: &str) -> Option<u64> {
    field(&read("/proc/meminfo"), key).map(|kib| kib >> 10)
}

/// Of the machine, or of the container that the agent runs in.
pub fn total_memory_bytes() -> Option<u64> {
    memory_mib("MemTotal:")
        .map(|mib| mib << 20)
        .into_iter()
        .chain(container_memory().map(|(limit, _)| limit))
        .min()
}

/// Whether too little is free for the running version to grow while the old one stays.
pub(crate) fn is_short(definition: &Definition) -> bool {
    let free = memory_mib("MemAvailable:").map(|mib| mib << 20);
    let free = free.into_iter().chain(container_memory().map(|(_, free)| free)).min();
    let reserve = total_memory_bytes().map(|total| total / 10).max(definition.resources.memory);
    free.zip(reserve).is_some_and(|(free, reserve)| free < reserve)
}

/// What loads its release, such as a model, wants at least as much as that has.
fn wanted_mib(definition: &Definition, release_bytes: u64, instances: u16) -> Option<u64> {
    let each = definition.resources.memory.or(definition.runs.loads_release().then_some(release_bytes))?;
    Some(each.saturating_mul(instances.into()) >> 20)
}

pub(crate) fn check_total(definition: &Definition, release_bytes: u64, instances: u16) -> Result<(), String> {
    if definition.resources.gpu_memory.is_some() && !gpu::may_exist() {
        return Err(NO_GPU.to_owned());
    }
    let total = total_memory_bytes().map(|bytes| bytes >> 20);
    match wanted_mib(definition, release_bytes, instances).zip(total).filter(|(wanted, total)| wanted > total)
    {
        None => Ok(()),
        Some((wanted, total)) if definition.resources.memory.is_some() => Err(format!(
            "it wants {wanted} MiB of memory, and this machine has {total} MiB: lower `memory` in its resources"
        )),
        Some((wanted, total)) => Err(format!(
            "its weights take {wanted} MiB, and this machine has {total} MiB of memory: if it needs less, set `memory` in its resources"
        )),
    }
}

/// `replaces`: a running version ends first and frees its memory, so only the totals can be checked.
pub(crate) async fn check_free(
    definition: &Definition,
    release_bytes: u64,
    instances: u16,
    replaces: bool,
) -> Result<(), String> {
    let too_little = |what: &str, wanted: u64, free: u64| {
        format!(
            "it wants {wanted} MiB of {what}, and {free} MiB are free: free some, or write switch = \"in_turn\""
        )
    };
    if definition.runs.loads_release() && !replaces {
        // Weights that the old version has mapped count as available, but it would have to read them again.
        let mapped = memory_mib("Mapped:").unwrap_or(0).saturating_sub(memory_mib("Shmem:").unwrap_or(0));
        let free = memory_mib("MemAvailable:").map(|free| free.saturating_sub(mapped));
        let free = free.into_iter().chain(container_memory().map(|(_, free)| free >> 20)).min();
        if let Some((wanted, free)) = wanted_mib(definition, release_bytes, instances).zip(free)
            && wanted > free
        {
            return Err(too_little("memory", wanted, free));
        }
    }
    let Some(each) = definition.resources.gpu_memory else { return Ok(()) };
    let wanted = each.saturating_mul(instances.into()) >> 20;
    let gpus = gpu::all().await?;
    let memories = || gpus.iter().filter_map(|gpu| gpu.memory);
    let total = memories().map(|(_, total)| total >> 20).sum::<u64>();
    let free = memories().map(|(used, total)| total.saturating_sub(used) >> 20).sum();
    match () {
        () if gpus.is_empty() => Err(NO_GPU.to_owned()),
        // They share the machine's memory.
        () if total == 0 => Ok(()),
        () if wanted > total => {
            Err(format!("it wants {wanted} MiB of GPU memory, and this machine has {total} MiB"))
        }
        () if wanted > free && !replaces => Err(too_little("GPU memory", wanted, free)),
        () => Ok(()),
    }
}
