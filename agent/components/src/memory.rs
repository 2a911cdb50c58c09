//! Checks that a version fits into this machine's memory, and that of its GPUs.

use std::collections::BTreeMap;

use groundswell_measuring::container_memory;
use groundswell_measuring::kernel_files::{field, read};
use groundswell_release::definition::{Definition, Runs};
use groundswell_running::gpu::{self, Gpu};
use groundswell_units::formatting::count;

use crate::installation::Installation;
use crate::unfit::Unfit;
use crate::version::Version;

/// The default of llama.cpp's `--cache-ram`.
const PROMPT_CACHE_MIB: u64 = 8192;
/// llama.cpp leaves this much of a GPU free, by the default of its `--fit-target`.
const GPU_MARGIN_MIB: u64 = 1024;
/// A context and its buffers are taken to need this part of the weights' size.
const CONTEXT_DIVISOR: u64 = 8;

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
pub(crate) fn check_total(definition: &Definition, release_bytes: u64, instances: u16) -> Result<(), Unfit> {
    if definition.resources.wants_gpu() && !gpu::may_exist() {
        return Err(Unfit::NoGpu);
    }
    let Some(wanted) = wanted_mib(definition, release_bytes, instances) else { return Ok(()) };
    let Some(total) = total_memory_bytes().map(|bytes| bytes >> 20) else { return Ok(()) };
    if wanted <= total {
        return Ok(());
    }

    if definition.resources.memory.is_some() {
        return Err(Unfit::Memory { wanted, total });
    }
    Err(Unfit::Weights { wanted, total })
}

/// What must be free when a version's instances start.
#[derive(Clone, Copy, Default)]
pub(crate) struct Footprint {
    /// This counts only for a release that is loaded into memory.
    memory_mib: u64,
    gpu_mib: u64,
    gpus: u64,
    /// Its cache of prompts grows to this, on top of `memory_mib`.
    cache_mib: u64,
    /// The weights that it puts on a GPU unasked. What finds no room there stays on the processor until it restarts.
    offloaded_mib: u64,
}

impl Footprint {
    pub(crate) fn of(version: &Version, installed: &Installation) -> Self {
        let definition = &version.definition;
        let instances = installed.instance_count(version);
        let release_bytes = installed.record().bytes_of(version.tree);
        let memory_mib = wanted_mib(definition, release_bytes, instances);
        let mut footprint = Self {
            memory_mib: if definition.runs.loads_release() { memory_mib.unwrap_or(0) } else { 0 },
            gpu_mib: definition.resources.gpu_memory.unwrap_or(0).saturating_mul(instances.into()) >> 20,
            gpus: definition.resources.gpus.map_or(0, u64::from) * u64::from(instances),
            ..Self::default()
        };

        // Ollama runs on llama.cpp. What a definition requests replaces these estimates.
        let Runs::Model { server, .. } = &definition.runs else { return footprint };
        if definition.resources.memory.is_none() {
            let each = prompt_cache_mib(server, &version.base.environment);
            footprint.cache_mib = each.saturating_mul(instances.into());
        }
        if !definition.resources.wants_gpu()
            && runs_any(server, &["llama-server", "ollama", "ollama-serve.sh"])
        {
            footprint.offloaded_mib = (release_bytes >> 20) * u64::from(instances);
        }
        footprint
    }
}

fn runs_any(server: &[String], programs: &[&str]) -> bool {
    server.iter().filter_map(|word| word.rsplit('/').next()).any(|name| programs.contains(&name))
}

/// Returns how much memory a model's server keeps earlier prompts in. Without a limit, the default stands in.
fn prompt_cache_mib(server: &[String], environment: &BTreeMap<String, String>) -> u64 {
    let option = server.windows(2).rfind(|pair| pair[0] == "--cache-ram" || pair[0] == "-cram");
    match option.map(|pair| &pair[1]).or(environment.get("LLAMA_ARG_CACHE_RAM")) {
        Some(limit) => limit.parse().unwrap_or(PROMPT_CACHE_MIB),
        None if runs_any(server, &["llama-server"]) => PROMPT_CACHE_MIB,
        None => 0,
    }
}

/// Whether a new version has room. Each text says what it lacks.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Fit {
    BesideOld,
    /// It has what it has requested, but probably not all that it will take. An estimate refuses no version.
    BetterInPlaceOfOld(String),
    InPlaceOfOld(String),
    /// Other programs take too much, or the old version takes more than it has requested.
    NotNow(String),
    /// The machine does not have the GPUs.
    Never(String),
}

/// Compares what is free right now with what a new version wants. `old` is the version that runs.
pub(crate) async fn measure_fit(new: Footprint, old: Footprint) -> Fit {
    if new.gpus == 0 && new.gpu_mib == 0 {
        let may_offload = new.offloaded_mib > 0 && gpu::may_exist();
        let gpus = if may_offload { gpu::all().await.unwrap_or_default() } else { Vec::new() };
        return fit(new, old, free_for_weights_mib(), &gpus);
    }
    match gpu::all().await {
        Ok(gpus) if gpus.is_empty() => Fit::Never(Unfit::NoGpu.to_string()),
        Ok(gpus) => fit(new, old, free_for_weights_mib(), &gpus),
        Err(error) => Fit::Never(error.to_string()),
    }
}

fn free_for_weights_mib() -> Option<u64> {
    // Weights that the old version has mapped count as available, but it would have to read them again.
    let mapped = memory_mib("Mapped:").unwrap_or(0).saturating_sub(memory_mib("Shmem:").unwrap_or(0));
    let machine = memory_mib("MemAvailable:").map(|free| free.saturating_sub(mapped));
    let container = container_memory().map(|(_, free)| free >> 20);
    least_known(machine, container)
}

fn fit(new: Footprint, old: Footprint, free_memory_mib: Option<u64>, gpus: &[Gpu]) -> Fit {
    let present = gpus.len() as u64;
    if new.gpus > present {
        return Fit::Never(format!("it wants {}, and this machine has {present}", count(new.gpus, "GPU")));
    }
    let mut total_mib = 0;
    let mut free_mib = 0;
    for (used_bytes, total_bytes) in gpus.iter().filter_map(|gpu| gpu.memory) {
        total_mib += total_bytes >> 20;
        free_mib += total_bytes.saturating_sub(used_bytes) >> 20;
    }

    // Each entry has what is wanted, in words and as a number, what is free, and what the old version would free.
    let mut needs = Vec::new();
    if let Some(free) = free_memory_mib {
        needs.push((format!("{} MiB of memory", new.memory_mib), new.memory_mib, free, old.memory_mib));
    }
    // Versions can share a GPU only if it is known how much of it they take, and how much it has.
    if new.gpu_mib > 0 && total_mib > 0 {
        let what = format!("{} MiB of GPU memory", new.gpu_mib);
        if new.gpu_mib > total_mib {
            return Fit::Never(format!("it wants {what}, and this machine has {total_mib} MiB"));
        }
        needs.push((what, new.gpu_mib, free_mib, old.gpu_mib));
    } else {
        needs.push((count(new.gpus, "GPU"), new.gpus, present.saturating_sub(old.gpus), old.gpus));
    }

    let mut fit = Fit::BesideOld;
    for (what, wanted, free, freed) in needs {
        let why = format!("it wants {what}, and {free} are free");
        if wanted > free.saturating_add(freed) {
            return Fit::NotNow(why);
        }
        if wanted > free {
            fit = Fit::InPlaceOfOld(why);
        }
    }
    if fit != Fit::BesideOld {
        return fit;
    }
    let crowding = lacks_room_for_cache(new, old, free_memory_mib)
        .or_else(|| lacks_room_on_gpus(new, old, free_mib, total_mib));
    crowding.map_or(Fit::BesideOld, Fit::BetterInPlaceOfOld)
}

fn lacks_room_for_cache(new: Footprint, old: Footprint, free_mib: Option<u64>) -> Option<String> {
    let free = free_mib?;
    if old.memory_mib == 0 || new.memory_mib.saturating_add(new.cache_mib) <= free {
        return None;
    }
    Some(format!(
        "it wants {} MiB of memory and {} MiB for its cache of prompts (LLAMA_ARG_CACHE_RAM), and {free} are free",
        new.memory_mib, new.cache_mib
    ))
}

fn lacks_room_on_gpus(new: Footprint, old: Footprint, free_mib: u64, total_mib: u64) -> Option<String> {
    if new.offloaded_mib == 0 || total_mib == 0 {
        return None;
    }
    // If the GPUs are nearly empty, the old version runs on the processor, and stopping it would free nothing.
    let old_mib = old.offloaded_mib.max(old.gpu_mib).min(total_mib);
    if old_mib == 0 || total_mib - free_mib < old_mib / 2 {
        return None;
    }
    let wanted = new.offloaded_mib + new.offloaded_mib / CONTEXT_DIVISOR + GPU_MARGIN_MIB;
    if wanted <= free_mib {
        return None;
    }
    Some(format!(
        "it would run partly on the processor: it takes about {wanted} MiB of GPU memory, and {free_mib} are free"
    ))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    #[test]
    fn the_old_version_makes_way_only_if_that_is_needed_and_enough() {
        let none = Footprint::default();
        let weights = Footprint { memory_mib: 13_000, ..none };
        assert_eq!(fit(weights, weights, Some(13_000), &[]), Fit::BesideOld);
        assert_matches!(fit(weights, weights, Some(2000), &[]), Fit::InPlaceOfOld(_));
        assert_matches!(fit(weights, none, Some(2000), &[]), Fit::NotNow(_));

        let card = Gpu { memory: Some((16 << 30, 24 << 30)), millidegrees: None };
        let whole = Footprint { gpus: 1, ..none };
        assert_eq!(fit(whole, whole, None, &[card, card]), Fit::BesideOld);
        assert_matches!(fit(whole, whole, None, &[card]), Fit::InPlaceOfOld(_));
        assert_matches!(fit(Footprint { gpus: 2, ..none }, none, None, &[card]), Fit::Never(_));

        let part = |gib: u64| Footprint { gpu_mib: gib << 10, ..whole };
        assert_eq!(fit(part(8), part(16), None, &[card]), Fit::BesideOld);
        assert_matches!(fit(part(16), part(16), None, &[card]), Fit::InPlaceOfOld(_));
        assert_matches!(fit(part(16), part(4), None, &[card]), Fit::NotNow(_));
        assert_matches!(fit(part(25), part(16), None, &[card]), Fit::Never(_));
    }

    #[test]
    fn a_model_that_would_stay_on_the_processor_gets_the_old_versions_place_on_the_gpu() {
        let model = Footprint { offloaded_mib: 13_000, ..Footprint::default() };
        let card =
            |used: u64, total: u64| [Gpu { memory: Some((used << 30, total << 30)), millidegrees: None }];
        assert_matches!(fit(model, model, None, &card(15, 24)), Fit::BetterInPlaceOfOld(_));
        assert_matches!(fit(model, model, None, &card(7, 8)), Fit::BetterInPlaceOfOld(_));
        assert_eq!(fit(model, model, None, &card(15, 48)), Fit::BesideOld);
        assert_eq!(fit(model, model, None, &card(0, 8)), Fit::BesideOld);
        assert_eq!(fit(model, model, None, &[]), Fit::BesideOld);
        assert_eq!(fit(model, Footprint::default(), None, &card(15, 24)), Fit::BesideOld);
    }

    #[test]
    fn the_cache_of_prompts_counts_but_refuses_nothing() {
        let cache_mib = |line: &str, variable: Option<&str>| {
            let server: Vec<String> = line.split(' ').map(str::to_owned).collect();
            let environment = variable.map(|limit| ("LLAMA_ARG_CACHE_RAM".to_owned(), limit.to_owned()));
            prompt_cache_mib(&server, &environment.into_iter().collect())
        };
        assert_eq!(cache_mib("/opt/llama-server", None), 8192);
        assert_eq!(cache_mib("llama-server", Some("1024")), 1024);
        assert_eq!(cache_mib("llama-server --cache-ram 0", Some("1024")), 0);
        assert_eq!(cache_mib("python3 serve.py", None), 0);

        let model = Footprint { memory_mib: 4000, cache_mib: 8192, ..Footprint::default() };
        assert_eq!(fit(model, model, Some(13_000), &[]), Fit::BesideOld);
        assert_matches!(fit(model, model, Some(5000), &[]), Fit::BetterInPlaceOfOld(_));
        assert_eq!(fit(model, Footprint::default(), Some(5000), &[]), Fit::BesideOld);
    }
}
