//! Translates the keys of a service that become options of `docker run`, or limits.

use groundswell_release::definition::{Container, is_known_option};
use serde_json::Value;

use super::keys::{Keys, text_of};
use super::traefik;
use super::translation::Translation;
use crate::image::defaults::section;

/// The keys that are true or false, each with its option.
const FLAGS: [(&str, &str); 5] = [
    ("init", "--init"),
    ("oom_kill_disable", "--oom-kill-disable"),
    ("privileged", "--privileged"),
    ("stdin_open", "--interactive"),
    ("tty", "--tty"),
];
/// The keys that have a value or a list of values, each with its option.
const WITH_VALUES: [(&str, &str); 21] = [
    ("cap_add", "--cap-add"),
    ("cap_drop", "--cap-drop"),
    ("cgroup", "--cgroupns"),
    ("cpuset", "--cpuset-cpus"),
    ("device_cgroup_rules", "--device-cgroup-rule"),
    ("dns", "--dns"),
    ("dns_opt", "--dns-option"),
    ("dns_search", "--dns-search"),
    ("domainname", "--domainname"),
    ("group_add", "--group-add"),
    ("ipc", "--ipc"),
    ("mem_swappiness", "--memory-swappiness"),
    ("memswap_limit", "--memory-swap"),
    ("oom_score_adj", "--oom-score-adj"),
    ("pid", "--pid"),
    ("shm_size", "--shm-size"),
    ("stop_signal", "--stop-signal"),
    ("sysctls", "--sysctl"),
    ("tmpfs", "--tmpfs"),
    ("uts", "--uts"),
    ("working_dir", "--workdir"),
];

impl Translation<'_> {
    /// Adds an option of `docker run`, or refuses the `key` that asks for it if a release may not have it.
    pub(super) fn add_option(&mut self, keys: &Keys<'_>, key: &str, option: String) {
        if !is_known_option(&option) {
            keys.refuse(
                key,
                format!("a release cannot give {option}: a container has its own, or the host's"),
            );
        } else if !self.options.contains(&option) {
            self.options.push(option);
        }
    }

    pub(super) fn take_options(&mut self, keys: &mut Keys<'_>) {
        for (key, flag) in FLAGS {
            if keys.flag(key) == Some(true) {
                self.options.push(flag.to_owned());
            }
        }
        for (key, name) in WITH_VALUES {
            for value in keys.list(key).unwrap_or_default() {
                if !value.is_empty() {
                    self.add_option(keys, key, format!("{name}={value}"));
                }
            }
        }

        for value in keys.list("security_opt").unwrap_or_default() {
            if value.starts_with("seccomp") && !value.ends_with("unconfined") {
                keys.refuse(
                    "security_opt",
                    "a seccomp profile does not travel; make it the default of the machines' engines",
                );
            }
            self.add_option(keys, "security_opt", format!("--security-opt={value}"));
        }
        for host in keys.list("extra_hosts").unwrap_or_default() {
            let host = host.replacen('=', ":", 1).replace(['[', ']'], "");
            self.add_option(keys, "extra_hosts", format!("--add-host={host}"));
        }
        for (name, limit) in keys.pairs("ulimits") {
            self.options.push(format!("--ulimit={name}={}", ulimit_value(&limit)));
        }
        for (name, value) in keys.pairs("labels") {
            let mut value = text_of(&value);
            if name != traefik::NETWORK_LABEL {
                value = self.sealing.seal_label(&name, &value);
            }
            self.options.push(format!("--label={name}={value}"));
        }
        self.options.push(format!("--label={}={}", Container::PROJECT_LABEL, self.project.name));
        self.options.push(format!("--label={}={}", Container::SERVICE_LABEL, self.service.name));
        for mut device in keys.tables("devices", "source") {
            let mut parts: Vec<String> =
                ["source", "target", "permissions"].into_iter().filter_map(|key| device.text(key)).collect();
            // A name of the Container Device Interface stands alone.
            let is_path = parts.first().is_some_and(|source| source.starts_with('/'));
            if !is_path {
                parts.truncate(1);
            }
            self.add_option(&device, "", format!("--device={}", parts.join(":")));
        }
    }

    /// Translates limits and reservations. Compose has two spellings for most, and sees to it that they agree.
    pub(super) fn take_resources(&mut self, keys: &mut Keys<'_>, deploy: &mut Keys<'_>) {
        let mut resources = deploy.table("resources");
        let mut limits = resources.table("limits");
        let mut reservations = resources.table("reservations");

        let quota = take_cpu_quota(keys);
        let cpu_max = cores([limits.number("cpus"), keys.number("cpus").or(quota)]);
        let shares = keys.number::<f64>("cpu_shares").map(|shares| shares / 1024.0);
        if let Some(cpu) = cores([reservations.number("cpus"), shares]) {
            self.set_resource("cpu", cpu.min(cpu_max.unwrap_or(cpu)));
        }
        if let Some(cpu_max) = cpu_max {
            self.set_resource("cpu_max", cpu_max);
        }

        if let Some(memory) = size([reservations.number("memory"), keys.number("mem_reservation")]) {
            self.set_resource("memory", memory);
        }
        if let Some(memory_max) = size([limits.number("memory"), keys.number("mem_limit")]) {
            self.set_resource("memory_max", memory_max);
        }

        if let Some(pids_max) = limits.text("pids").or(keys.text("pids_limit")) {
            self.options.push(format!("--pids-limit={pids_max}"));
        }
        self.take_gpus(keys, &mut reservations);
    }

    fn set_resource(&mut self, key: &str, value: impl Into<toml_edit::Item>) {
        section(&mut self.definition, "resources").insert(key, value.into());
    }

    fn take_gpus(&mut self, keys: &mut Keys<'_>, reservations: &mut Keys<'_>) {
        let mut devices = keys.tables("gpus", "count");
        for mut device in reservations.tables("devices", "count") {
            let capabilities = take_capabilities(&mut device);
            if capabilities.iter().any(|capability| capability == "gpu" || capability == "compute") {
                devices.push(device);
            } else {
                device.refuse_all("only GPUs can be reserved; name others under `devices`");
            }
        }

        match keys.text("runtime").as_deref() {
            Some("nvidia") if devices.is_empty() => self.options.push("--gpus=all".to_owned()),
            None | Some("nvidia" | "runc") => {}
            Some(_) => keys.refuse("runtime", "make it the default of the machines' engines"),
        }

        for mut device in devices {
            take_capabilities(&mut device);
            if device.text("driver").is_some_and(|driver| driver != "nvidia") {
                device.refuse("driver", "only NVIDIA's is supported; name other GPUs under `devices`");
            }
            let count = device.take("count").and_then(|count| count.as_u64());
            let gpus = match (device.list("device_ids"), count) {
                (Some(ids), _) => format!("device={}", ids.join(",")),
                (None, Some(count @ 1..)) => count.to_string(),
                _ => "all".to_owned(),
            };
            self.options.push(format!("--gpus={gpus}"));
        }
    }
}

/// Returns the cores that `cpu_quota` and `cpu_period` amount to.
fn take_cpu_quota(keys: &mut Keys<'_>) -> Option<f64> {
    const USUAL_PERIOD_MICROS: f64 = 100_000.0;

    let Some(quota) = keys.number::<f64>("cpu_quota") else {
        keys.note_unused(&["cpu_period"], "there is no `cpu_quota`");
        return None;
    };
    Some(quota / keys.number::<f64>("cpu_period").unwrap_or(USUAL_PERIOD_MICROS))
}

/// Takes a device's capabilities, and warns of those that `--gpus` does not give by default.
fn take_capabilities(device: &mut Keys<'_>) -> Vec<String> {
    let capabilities = device.list("capabilities").unwrap_or_default();
    for capability in &capabilities {
        if !["gpu", "compute", "utility"].contains(&capability.as_str()) {
            device.note(
                "capabilities",
                format!("{capability} has no effect; name it in the variable NVIDIA_DRIVER_CAPABILITIES"),
            );
        }
    }
    capabilities
}

/// Formats a limit as one number, or as `SOFT:HARD`.
fn ulimit_value(limit: &Value) -> String {
    if !limit.is_object() {
        return text_of(limit);
    }
    let side = |side: &str| limit.get(side).map_or_else(|| "0".to_owned(), text_of);
    format!("{}:{}", side("soft"), side("hard"))
}

/// Returns the first number of cores that is set, rounded to thousandths.
fn cores(spellings: [Option<f64>; 2]) -> Option<f64> {
    let cores = spellings.into_iter().flatten().find(|cores| *cores > 0.0)?;
    Some((cores * 1000.0).round().max(1.0) / 1000.0)
}

/// Returns the first number of bytes that is set, as a definition writes it.
fn size(spellings: [Option<i64>; 2]) -> Option<String> {
    let bytes = spellings.into_iter().flatten().find(|bytes| *bytes > 0)?;
    Some(format!("{bytes} B"))
}
