//! Recognises the top-level keys of `component.toml`, and says what to write instead of an unknown key.

use toml::Value;

use super::file::DefinitionFile;

/// Returns a hint for a key that is below the wrong heading, or comes from systemd, Compose or Kubernetes. `known`
/// are the keys of the table in which it stands.
pub(super) fn key_hint(unknown: &str, known: &[&str], _absent: &[&str]) -> Option<String> {
    let is_in_scaling = known.contains(&"up_after");
    let is_at_top_level = known.contains(&"run");
    if is_in_scaling && (unknown.starts_with("min") || unknown.starts_with("max")) {
        return Some("write instances = { min = 1, max = 4 } above the first heading in brackets".to_owned());
    }
    if !is_at_top_level {
        return is_top_level_key(unknown)
            .then(|| "it belongs above the first heading in brackets".to_owned());
    }

    let hint = match unknown.to_lowercase().replace(['_', '-'], "").as_str() {
        "version" => "the version comes from git, or from --release-version",
        "component" | "app" | "service" => "use `name`",
        "static" | "statics" | "root" => "write serve = \"public\"",
        "command" | "cmd" | "exec" | "execstart" | "entrypoint" | "program" | "args" | "arguments" => {
            "write run = [\"./server\", \"--quiet\"]"
        }
        "execreload" | "reloadsignal" | "onchange" | "sighup" => "write reload = { signal = \"HUP\" }",
        "hosts" | "hostname" | "domain" | "domains" | "servername" | "url" | "ssl" | "tls" => {
            "write host = \"shop.example\""
        }
        "fronts" | "authority" | "certificate" | "email" => "it belongs under [https]",
        "spa" | "tryfiles" => "write fallback = \"index.html\"",
        "env" => "use [environment]",
        "port" | "listen" | "expose" | "listenstream" => "use [ports], as in http = 8080",
        "count" | "scale" | "replica" => "use `replicas` for machines, or `instances` for processes on each",
        "labels" | "constraints" | "affinity" | "nodeselector" | "tolerations" | "spread" | "require"
        | "prefer" => "use [placement], with require, prefer, beside, apart, tolerate and spread",
        "process" | "worker" | "workers" => "write [processes.worker], with a `run` of its own",
        "singleton" => "write exclusive = true",
        "memory" | "memorymax" | "memlimit" | "cpu" | "cpus" | "cpumax" | "cpuquota" | "limits" => {
            "use [resources], with cpu, cpu_max, memory and memory_max"
        }
        "health" | "healthcheck" | "probes" | "readiness" | "readinessprobe" | "liveness"
        | "livenessprobe" => "use [ready] and [live]",
        "dependson" | "requires" | "after" | "wants" | "dependencies" => "use [needs], as in db = \"1.4\"",
        "volumes" | "statedirectory" | "data" => {
            "add [state], and use $STATE_DIRECTORY or `project_folders`; an image has `volumes` in [container]"
        }
        "dockerfile" | "containerfile" => "write image = \"Dockerfile\"",
        "restart" | "restartpolicy" => "use [heal]",
        "execstartpre" => "use `before_switch` in [hooks]",
        "migrate" | "migrations" | "release" | "releasecommand" => "use `migrate` in [hooks]",
        "autoscale" | "autoscaling" | "hpa" => {
            "use [replicas] for machines or [scaling] for instances, as in cpu = 0.5"
        }
        "prometheus" | "scrape" => "use [metrics], with port and path",
        "traffic" | "rules" | "objective" | "without" | "judge" => "it belongs in the plan",
        "shadow" | "ab" | "drift" | "validation" => "it belongs under [model]",
        "kernel" | "initrd" => "it belongs under [boot]",
        "allow" | "keep" | "runner" => "it belongs in a machine's agent.toml",
        _ => return None,
    };
    Some(hint.to_owned())
}

/// Returns whether the earliest definitions had this top-level key. The later keys are words that variables and other
/// tools' files have too.
pub(super) fn is_original_key(key: &str) -> bool {
    is_top_level_key(key)
        && ![
            "name",
            "application",
            "processes",
            "build",
            "serve",
            "removed",
            "tasks",
            "container",
            "replicas",
            "placement",
            "exclusive",
            "host",
            "https",
            "trusted_proxies",
            "fallback",
        ]
        .contains(&key)
}

/// Asks serde whether it knows the key. An empty string is no valid value for most keys, so only the error's kind
/// counts.
fn is_top_level_key(key: &str) -> bool {
    let read = toml::Table::from_iter([(key.to_owned(), Value::from(""))]).try_into::<DefinitionFile>();
    !read.is_err_and(|error| error.message().starts_with("unknown field"))
}
