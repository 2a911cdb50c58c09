//! A plan file to start from, with its fields explained.

use groundswell_protocol::trust::plan::preset::Preset;
use groundswell_protocol::trust::plan::written::write_time;
use groundswell_protocol::trust::plan::{Enough, Later, Plan};

/// Shows the pace of `plan`, which is a default plan. `note` says what it was chosen for.
pub fn of_default(plan: &Plan, note: &str) -> String {
    let presets = Preset::ALL.map(Preset::as_str).join(", ");
    let head = format!("# {note}\n\n# A preset ({presets}) has another pace.\n# preset = \"canary\"");
    template(&head, plan)
}

/// Writes a plan that names `preset`.
pub fn of_preset(preset: Preset) -> String {
    let head = format!(
        "\n# The values in the comments of the next two paragraphs are the preset's.\npreset = \"{}\"",
        preset.as_str()
    );
    template(&head, &preset.plan())
}

/// Writes the whole file. The values of `plan` stand in comments, so that the file goes on following the default.
fn template(head: &str, plan: &Plan) -> String {
    let time = |field: &str, seconds| format!("{field} = \"{}\"", write_time(seconds));
    let lines = |lines: &[(String, &str)]| -> String {
        lines.iter().map(|(field, about)| format!("# {field:<24} # {about}\n")).collect()
    };
    let waves: Vec<String> = plan.ladder.iter().map(ToString::to_string).collect();
    let mut pace = vec![
        (
            time("trial", plan.trial_s),
            "how long a machine is tried; if you write it, it holds for all machines",
        ),
        (time("bake", plan.bake_s), "how long it must then stay healthy before it counts; likewise"),
    ];
    if let Some(Enough { requests, after_s }) = plan.enough {
        let field = format!("enough = {{ requests = {requests}, {} }}", time("after", after_s));
        pace.push((field, "so many good requests end a trial early"));
    }
    if let Some(Later { trial_s, bake_s }) = plan.later {
        let field = format!("later = {{ {}, {} }}", time("trial", trial_s), time("bake", bake_s));
        pace.push((field, "for the machines after the canary"));
    }
    let more = [
        (time("stage", plan.stage_s), "how long an open machine may take to begin before another is opened"),
        (time("hold", plan.hold_s), "how long the rollout may stall; if left out, it grows to fit a wave"),
        (
            time("revert_spread", plan.revert_spread_s),
            "after a stop, healthy machines spread their rollbacks over this time",
        ),
        (
            format!("lane = \"{}\"", plan.lane.as_str()),
            "critical, high, normal or low: which release goes first on a machine",
        ),
    ];
    let pace = lines(&pace);
    let more = lines(&more);
    let judge = plan.judge;
    format!(
        "# How a release goes live. It changes only what it names. Check it with `swell release plan --check plan.toml`.
{head}

# How many machines run the release after each wave: numbers, or shares rounded up. The rest follows at the end.
# waves = {waves:?}
{pace}
{more}{GATES}
# 1 judges by probes alone, 2 also by fixed limits, and 3 against the old version. Without this line it is 3
# for a release with a component.toml, and for a plan with `preset`, `rules`, `without`, `objective` or `watch`.
# judge = {judge}

{REST}"
    )
}

const GATES: &str = r#"
# A finished release is watched until it has served enough requests, at most this long, and is rolled back if it
# is clearly worse. "0 s" turns that off, and { rolls_back = false } only raises an alarm.
# watch = "1 d"

# When trials may begin. One that has begun is completed.
# window = "Mon-Fri 09:00-16:00 Europe/Paris"   # or a list, like ["Mon,Wed 22:00-06:00", "Sat"]
# start = "2030-01-07 09:00"
# blackout = ["2030-05-01", "2030-12-20..2031-01-03"]
# time_zone = "Europe/Paris"                    # for all of these, where they name none
# zone_times = { tokyo = "Asia/Tokyo" }         # zones of the fleet that use their own time zone

# The order of the environments. The waves apply to each.
# rings = ["staging", "production"]
# approve = ["production"]   # opens only after `swell rollout approve`
# soak = "1 h"               # how long each environment must be done and healthy before the next opens

# How many machines may be down or on trial at once, over all rollouts. Shares are rounded down.
# unavailable = { zone = "1", fleet = "10%" }
"#;

const REST: &str = r#"# The usual rules of judge 2. Each applies on the machines that have its metric.
#   stop: error_ratio above 1 % for 2 min, latency_p95 above 5 s for 1 min,
#         failed_probes above 3, memory above 95 % for 1 min
#   warn: cpu above 80 %, memory above 85 %, disk above 85 %, each for 5 min
# A limit of your own replaces the usual one of its metric. To leave some out:
# without = ["cpu", "disk"]   # or ["all"]

# How long a machine that is marked busy may postpone its switch; 10 min in the critical lane.
# busy = "4 h"

# Shares of new connections for the new version on each machine, over its trial. Without them it gets all at once.
# traffic = [5, 25, 100]   # or "blue-green"
# traffic_by = "random"    # or "client": by address
# keep_old = "0 s"         # how long the old version runs on after the trial; 5 min with blue-green

# What must happen after the canary, before the other machines follow. Keep this and all later blocks below the
# fields above.
#
# [canary]
# check = ["./bin/smoke", "--quick"]   # the canary runs it, in the release's tree
# check_timeout = "10 min"
# approve = true                       # wait for `swell rollout approve`

# What must happen after an environment, before the next one opens.
#
# [ring.staging]
# soak = "2 h"
# check = ["./bin/smoke", "--quick"]   # one of its machines runs it, in the release's tree
# check_timeout = "10 min"
# window = "always"                    # this environment ignores windows and blackout days

# What healthy means. Without a probe a node is healthy as long as its process was not restarted.
# One block per probe, with one of http, tcp, exec, process; port 0 or none is the component's own first
# listening socket.
#
# [[probes]]
# http = { path = "/health" }
# initial_delay_ms = 0
# period_ms = 10000
# timeout_ms = 1000
# failure_threshold = 3
#
# [[probes]]
# exec = { command = ["./bin/check", "--quick"] }
#
# [[probes]]
# tcp = { port = 5432 }
#
# [[probes]]
# process = {}

# What must not get worse. One block per rule, with one of above, below, compare. The built-in metrics are
# error_ratio, latency_p95 (or another percentile), latency_mean, requests, memory, memory_bytes, cpu, disk,
# restarts, connections, probe_latency and failed_probes. Any other name is one of the component's own.
#
# [[rules]]
# metric = "error_ratio"
# above = "0.5%"
# for = "1m"
# then = "stop"            # the machine fails; "hold" opens no more machines, "warn" only shows it
#
# [[rules]]
# metric = "latency_p95"
# compare = true           # with machines that do not have the release yet; "lower" if less is worse
# tolerance = "10%"
#
# [[rules]]
# metric = 'orders_total{state="paid"}'   # of a counter, the rate per second
# below = 2
# then = "hold"
# optional = true          # a machine that never had the metric does not hold the rollout
#
# [[rules]]
# metric = "db_query_duration_seconds"    # a histogram
# quantile = "p99"
# above = "250ms"
#
# [[rules]]
# metric = "backlog"       # with a command or a query, any name
# command = ["./bin/backlog", "--count"]
# above = 1000
# then = "warn"
#
# [[rules]]
# metric = "checkouts"
# query = 'sum(rate(checkouts_total[5m]))'   # PromQL, for the server that agent.toml names
# below = 1

# The share of requests that must succeed. While its error budget is used up, the release does not begin.
#
# [objective]
# target = "99.9%"
# over = "30d"
# wait = true              # false for a release that fixes the errors
"#;
