//! The keys of a service that become options of `docker run`, or limits.

use groundswell_release::definition::is_known_option;
use serde_json::Value;

use super::keys::{Keys, text_of};
use super::translation::Translation;
use crate::image::defaults::section;

const FLAGS: [(&str, &str); 5] = [
    ("init", "--init"),
    ("oom_kill_disable", "--oom-kill-disable"),
    ("privileged", "--privileged"),
    ("stdin_open", "--interactive"),
    ("tty", "--tty"),
];
/// Each has a value, or a list of them.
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
    pub(super) fn add_option(&mut self, (keys, key): (&Keys<'_>, &str), option: String) {
        match is_known_option(&option) {
            true if self.options.contains(&option) => {}
            true => self.options.push(option),
            false => keys.refuse(
                key,
                format!("a release cannot give {option}: a container has its own, or the host's"),
            ),
        }
    }

    pub(super) fn take_options(&mut self, keys: &mut Keys<'_>) {
        let flags = FLAGS.into_iter().filter(|(key, _)| keys.flag(key) == Some(true));
        self.options.extend(flags.map(|(_, flag)| flag.to_owned()));
        for (key, name) in WITH_VALUES {
            for value in keys.list(key).into_iter().flatten().filter(|value| !value.is_empty()) {
                self.add_option((keys, key), format!("{name}={value}"));
            }
        }
        for value in keys.list("security_opt").into_iter().flatten() {
            if value.starts_with("seccomp") && !value.ends_with("unconfined") {
                keys.refuse(
                    "security_opt",
                    "a seccomp profile does not travel; make it the default of the machines' engines",
                );
            }
            self.add_option((keys, "security_opt"), format!("--security-opt={value}"));
        }
        for host in keys.list("extra_hosts").into_iter().flatten() {
            self.add_option(
                (keys, "extra_hosts"),
                format!("--add-host={}", host.replacen('=', ":", 1).replace(['[', ']'], "")),
            );
        }
        for (name, limit) in keys.pairs("ulimits") {
            let side = |side: &str| limit.get(side).map_or_else(|| "0".to_owned(), text_of);
            let limit = if limit.is_object() {
                format!("{}:{}", side("soft"), side("hard"))
            } else {
                text_of(&limit)
            };
            self.options.push(format!("--ulimit={name}={limit}"));
        }
        for (name, value) in keys.pairs("labels") {
            let value = self.sealing.pair("label", &name, &text_of(&value));
            self.options.push(format!("--label={name}={value}"));
        }
        for mut device in keys.tables("devices", "source") {
            let mut parts: Vec<String> =
                ["source", "target", "permissions"].into_iter().filter_map(|key| device.text(key)).collect();
            // A name of the Container Device Interface stands alone.
            parts.truncate(if parts.first().is_some_and(|path| path.starts_with('/')) { 3 } else { 1 });
            self.add_option((&device, ""), format!("--device={}", parts.join(":")));
        }
    }

    /// Compose has two spellings for most of them, and sees to it that they agree.
    pub(super) fn take_resources(&mut self, keys: &mut Keys<'_>, deploy: &mut Keys<'_>) {
        let mut resources = deploy.table("resources");
        let mut limits = resources.table("limits");
        let mut wanted = resources.table("reservations");
        let cores = |all: [Option<f64>; 2]| {
            all.into_iter()
                .flatten()
                .find(|cores| *cores > 0.0)
                .map(|cores| (cores * 1000.0).round().max(1.0) / 1000.0)
        };
        let cpu_max = cores([limits.number("cpus"), keys.number("cpus")]);
        let cpu =
            cores([wanted.number("cpus"), keys.number("cpu_shares").map(|shares: f64| shares / 1024.0)]);
        let bytes = |all: [Option<i64>; 2]| {
            all.into_iter().flatten().find(|bytes| *bytes > 0).map(|bytes| format!("{bytes} B").into())
        };
        let all: [(&str, Option<toml_edit::Item>); 4] = [
            ("cpu", cpu.map(|cpu| cpu.min(cpu_max.unwrap_or(cpu)).into())),
            ("cpu_max", cpu_max.map(Into::into)),
            ("memory", bytes([wanted.number("memory"), keys.number("mem_reservation")])),
            ("memory_max", bytes([limits.number("memory"), keys.number("mem_limit")])),
        ];
        for (key, value) in all.into_iter().filter_map(|(key, value)| Some((key, value?))) {
            section(&mut self.text, "resources").insert(key, value);
        }
        self.options.extend(
            limits.text("pids").or(keys.text("pids_limit")).map(|most| format!("--pids-limit={most}")),
        );
        let mut devices = keys.tables("gpus", "count");
        for mut device in wanted.tables("devices", "count") {
            let is_gpu = device
                .list("capabilities")
                .into_iter()
                .flatten()
                .any(|one| ["gpu", "compute"].contains(&one.as_str()));
            if is_gpu {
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
            device.skip(&["capabilities"]);
            if device.text("driver").is_some_and(|driver| driver != "nvidia") {
                device.refuse("driver", "only NVIDIA's is supported; name other GPUs under `devices`");
            }
            let count = device.take("count").filter(|count| count.as_u64().is_some_and(|count| count > 0));
            let ids = device.list("device_ids").map(|ids| format!("device={}", ids.join(",")));
            self.options.push(format!(
                "--gpus={}",
                ids.or(count.as_ref().map(Value::to_string)).as_deref().unwrap_or("all")
            ));
        }
    }
}
