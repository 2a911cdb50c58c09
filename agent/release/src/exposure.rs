//! Says what a release leaves open: the rights that it runs with, and the failures that nothing would notice.

use groundswell_protocol::measure::Metric;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::policy::Policy;
use groundswell_protocol::trust::probe::ProbeAction;

use crate::definition::{Completes, Definition, Privilege, Ready};

fn is_root(user: &str) -> bool {
    ["root", "0"].contains(&user)
}

/// Says why and where a release runs as root, with the line that narrows it. Returns `None` if it runs nothing, or as
/// another user.
pub fn as_root(manifest: &Manifest, policy: &Policy) -> Option<String> {
    let users = policy.limits.as_ref().map_or(&[][..], |limits| &limits.users);
    let may_be_root = users.is_empty() || users.iter().any(|user| is_root(user));
    if !may_be_root {
        return None;
    }
    describe_root(Definition::of(manifest).as_ref(), &manifest.plan)
}

fn describe_root(definition: Option<&Definition>, plan: &Plan) -> Option<String> {
    const WHERE: &str = "as root, where the agent does and its agent.toml names no user";
    const LINE: &str = "`user = \"www-data\"` at the top of component.toml narrows it to that account";
    let Some(definition) = definition else {
        return Some(format!("whatever machines start from it runs {WHERE}; {LINE}"));
    };
    let has_commands =
        !definition.commands().is_empty() || !crate::contents::programs::plan_commands(plan).is_empty();
    if let Some(what) = definition.installs.as_root() {
        return Some(format!("{what}, which no user can narrow"));
    }
    if definition.container().is_some() {
        let can_act_as_root = definition
            .privileges()
            .any(|privilege| matches!(privilege, Privilege::Privileged | Privilege::EngineSocket));
        return can_act_as_root.then(|| "its container can act as root on the machine".to_owned());
    }

    if definition.user.as_deref().is_some_and(|user| !is_root(user)) {
        return None;
    }
    if definition.runs.existing_unit().is_some() && !has_commands {
        let line = "it runs as its unit says, by default as root; `User=www-data` in the unit narrows it";
        return Some(line.to_owned());
    }
    if definition.user.is_some() && (definition.has_process() || has_commands) {
        return Some("it runs as root, as its `user` says; `user = \"swell-NAME\"` narrows it".to_owned());
    }
    if definition.has_process() || has_commands {
        return Some(format!("it runs {WHERE}; {LINE}"));
    }
    None
}

/// Lists what a release's rollout will not watch, each with its reason.
pub fn unwatched(manifest: &Manifest) -> Vec<String> {
    describe_unwatched(Definition::of(manifest).as_ref(), &manifest.plan)
}

fn describe_unwatched(definition: Option<&Definition>, plan: &Plan) -> Vec<String> {
    let mut lines = Vec::new();
    if definition.is_some_and(|definition| definition.is_removal() || is_job(definition)) {
        return lines;
    }

    let is_probed = plan.probes.iter().any(|probe| probe.action != ProbeAction::Process)
        || definition.is_some_and(has_health_check);
    let is_settings = definition.is_some_and(Definition::is_settings);
    if let Some(definition) = definition
        && !definition.has_process()
        && !is_settings
    {
        if !is_probed && plan.rules.is_empty() && !definition.installs.needs_reboot() {
            let line = "whether its files work, since it runs no program: add a probe to the plan";
            lines.push(line.to_owned());
        }
        return lines;
    }

    let is_counted = plan.is_judged_by_old() && definition.is_some_and(Definition::is_counted);
    if !is_probed && !is_settings && !is_counted {
        let place = if definition.is_some() { "[live] to component.toml" } else { "a probe to the plan" };
        lines.push(format!("whether it answers, since only its process is watched: add {place}"));
    }

    if !plan.is_measured() {
        let line = "errors, latency and memory, since no rule applies: write judge = 3 in the plan";
        lines.push(line.to_owned());
    } else if let Some(definition) = definition {
        lines.extend(describe_missing_metrics(definition, plan));
    }
    lines
}

/// Whether it is a container that must run to its end.
fn is_job(definition: &Definition) -> bool {
    definition.container().is_some_and(|container| container.completes == Completes::Must)
}

fn has_health_check(definition: &Definition) -> bool {
    definition.live.is_some()
        || definition.watchdog.is_some()
        || matches!(definition.ready, Ready::Probe { .. })
}

/// Names the metrics that the plan's optional rules will lack, because the definition has no endpoint for them.
fn describe_missing_metrics(definition: &Definition, plan: &Plan) -> Option<String> {
    if definition.is_settings() || definition.is_counted() {
        return None;
    }
    let has_http_probe = plan.probes.iter().any(|probe| matches!(probe.action, ProbeAction::Http { .. }));
    let why = if definition.ports.is_empty() && !has_http_probe {
        "the definition has no port: add [ports] and [metrics]"
    } else if definition.metrics.is_none() {
        "the definition has no [metrics], unless the agent finds /metrics by itself"
    } else {
        return None;
    };

    let optional = plan.all_rules().into_iter().filter(|rule| rule.optional).map(|rule| rule.metric);
    let missing: Vec<String> =
        optional.filter(Metric::is_from_endpoint).map(|metric| metric.to_string()).collect();
    if missing.is_empty() {
        return None;
    }
    Some(format!("{}, since {why}", missing.join(" and ")))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan_file::parse;

    #[test]
    fn root_is_named_for_whatever_runs_without_a_user() {
        let of = |definition: &str, plan: &str| {
            describe_root(Definition::parse(definition).ok().as_ref(), &parse(plan).unwrap())
        };
        let probe = "[[probes]]\nexec = { command = ['true'] }";
        for (definition, plan) in [
            ("run = 'x'", ""),
            ("run = 'x'\nuser = 'root'", ""),
            ("hooks.before_switch = ['x']", ""),
            ("kind = 'config'", probe),
        ] {
            assert!(of(definition, plan).unwrap().contains("`user = "), "{definition}");
        }
        assert_eq!((of("run = 'x'\nuser = 'www-data'", probe), of("kind = 'config'", "")), (None, None));
    }

    #[test]
    fn what_nothing_watches_is_named() {
        let of = |definition: &str, plan: &str| {
            describe_unwatched(Some(&Definition::parse(definition).unwrap()), &parse(plan).unwrap())
                .join("; ")
        };
        let bare = of("run = 'x'", "judge = 2");
        assert!(bare.contains("[live]") && bare.contains("error_ratio and latency_p95"), "{bare}");
        let whole = "run = 'x'\nports.http = 80\nlive.http = '/'\nmetrics.path = '/metrics'";
        assert_eq!(of(whole, "judge = 2"), "");
        assert!(of(whole, "judge = 1").contains("judge = 3"));
    }
}
