//! Suggestions for keys of `agent.toml` that are misplaced, or come from another tool.

/// Settings that belong above the first heading.
const TOP_LEVEL_KEYS: [&str; 24] = [
    "data",
    "fleet",
    "fleet_id",
    "listen",
    "announce",
    "bootstrap",
    "discover",
    "relay",
    "links_max",
    "log_readers",
    "run_keys",
    "upgrades",
    "recovery_key",
    "copies_bytes_max",
    "import_from",
    "socket",
    "metrics",
    "flags",
    "dns",
    "web",
    "traces",
    "prometheus",
    "store_bytes_max",
    "trials_at_once",
];
/// Settings that are valid only in a component.
const COMPONENT_KEYS: [&str; 7] = ["name", "run", "environment", "grace_ms", "ready", "switch", "scaling"];

/// Suggests what to do about the key `unknown`, found in a table that takes the keys `known`. `absent` has the required
/// top-level keys that the file lacks.
pub(super) fn misplaced_key_hint(unknown: &str, known: &[&str], absent: &[&str]) -> Option<String> {
    // A table is recognised by keys that no other table takes.
    let at_top_level = known.contains(&"fleet_id");
    let in_component = known.contains(&"ready");
    let in_job = known.contains(&"every") && known.contains(&"job");

    if in_job && let Some(hint) = hint_for_job_field(unknown) {
        return Some(hint.to_owned());
    }
    if in_component
        && !absent.contains(&unknown)
        && let Some(hint) = hint_for_foreign_field(unknown)
    {
        return Some(hint.to_owned());
    }
    if at_top_level && COMPONENT_KEYS.contains(&unknown) {
        return Some("it belongs below a heading [[component]]".to_owned());
    }
    if !at_top_level && TOP_LEVEL_KEYS.contains(&unknown) {
        let hint =
            "it belongs above the first heading in brackets, since whatever follows a heading is part of it";
        return Some(hint.to_owned());
    }
    None
}

/// Suggests the equivalent of a setting from cron or a systemd timer.
fn hint_for_job_field(field: &str) -> Option<&'static str> {
    Some(match field.to_lowercase().replace(['_', '-'], "").as_str() {
        "command" | "cmd" | "exec" | "execstart" | "script" => {
            "put the program and its arguments in `run`, as a list"
        }
        "schedule" | "cron" | "oncalendar" | "at" | "when" | "time" | "interval" => {
            "say when with window = \"Sat-Sun 02:00-05:00\", with every = \"6h\", or with both"
        }
        "timelimit" | "limit" | "timeoutstartsec" => "set it in `timeout`, as in timeout = \"30 min\"",
        _ => return None,
    })
}

/// Suggests the equivalent of a setting from another tool, such as systemd or Docker.
fn hint_for_foreign_field(field: &str) -> Option<&'static str> {
    let normalised: String =
        field.chars().filter(char::is_ascii_alphanumeric).collect::<String>().to_ascii_lowercase();
    Some(match normalised.as_str() {
        "uid" | "runas" | "username" => "set the user in `user`, as in user = \"www-data\"",
        "gid" | "groupname" => "set the group in `group`, as in group = \"www-data\"",
        "supplementarygroups" | "groups" => "leave it out: a program is in all groups of its `user`",
        "nonewprivileges" | "nonewprivs" | "allowprivilegeescalation" => "use `no_new_privileges`",
        "command" | "cmd" | "exec" | "execstart" | "entrypoint" | "program" | "start" | "script" | "args"
        | "arguments" => {
            "put the program and its arguments in `run`, as in run = [\"./server\", \"--quiet\"]"
        }
        "env" | "environmentvariables" | "envfile" | "environmentfile" => {
            "set variables in `environment`, as in environment = { COLOUR = \"green\" }"
        }
        "port" | "bind" | "address" | "addresses" | "expose" | "listenstream" => {
            "list addresses in `listen`, as in listen = [\"0.0.0.0:8080\"]: the agent opens them and hands them to the \
             process; leave it out for a program that opens its own port"
        }
        "cwd" | "dir" | "directory" | "workdir" | "workingdir" | "workingdirectory" | "chdir" => {
            "a component is started inside its version's own directory; data that must survive upgrades belongs in \
             $STATE_DIRECTORY"
        }
        "restart" | "restartsec" | "autorestart" | "respawn" => {
            "leave it out: a process that exits is always restarted, with backoff"
        }
        "health" | "healthcheck" | "probe" | "probes" | "livenessprobe" | "readinessprobe" | "check" => {
            "probes come with each release: define them in its plan.toml (`swell release plan` prints one)"
        }
        "timeoutstopsec"
        | "stoptimeout"
        | "stopgraceperiod"
        | "killtimeout"
        | "terminationgraceperiodseconds" => "set it in milliseconds in `grace_ms`",
        "type" | "notify" => {
            "set how it signals readiness in `ready`, as in ready = { notify_within_ms = 5000 }"
        }
        "volumes" | "volume" | "statedirectory" | "state" | "data" => {
            "each component has a persistent directory, named in $STATE_DIRECTORY"
        }
        "image" | "version" | "source" | "url" => "what runs comes with the releases of the component",
        "memory" | "memorymax" | "memlimit" | "cpu" | "cpuquota" | "limits" => {
            "set limits in `resources`, as in resources = { memory_max = \"1 GiB\", cpu_max = 2 }"
        }
        _ => return None,
    })
}
