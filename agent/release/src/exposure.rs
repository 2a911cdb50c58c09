//! Says what a release leaves open: the rights that it runs with, and the failures that nothing would notice.

use groundswell_protocol::measure::Metric;
use groundswell_protocol::trust::manifest::Manifest;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::policy::Policy;
use groundswell_protocol::trust::probe::ProbeAction;

use crate::definition::{Completes, Definition, Privilege, Ready};

fn definition_of(manifest: &Manifest) -> Option<Definition> {
    Definition::parse(manifest.definition.as_deref()?).ok()
}

fn is_root(user: &str) -> bool {
    ["root", "0"].contains(&user)
}

/// Why and where it runs as root, with the line that narrows it. `None` if it runs nothing, or as another user.
pub fn as_root(manifest: &Manifest, policy: &Policy) -> Option<String> {
    let users = policy.limits.as_ref().map_or(&[][..], |limits| &limits.users);
    let may_be_root = users.is_empty() || users.iter().any(|user| is_root(user));
    describe_root(definition_of(manifest).as_ref(), &manifest.plan).filter(|_| may_be_root)
}

fn describe_root(definition: Option<&Definition>, plan: &Plan) -> Option<String> {
    const WHERE: &str = "as root, where the agent does and its agent.toml names no user";
    const LINE: &str = "`user = \"www-data\"` at the top of component.toml narrows it to that account";
    let Some(definition) = definition else {
        return Some(format!("whatever machines start from it runs {WHERE}; {LINE}"));
    };
    let has_commands =
        !definition.commands().is_empty() || !crate::contents::programs::of_plan(plan).is_empty();
    if let Some(what) = definition.installs.as_root() {
        return Some(format!("{what}, which no user can narrow"));
    }
    if definition.container().is_some() {
        let is_open =
            definition.privileges().any(|one| matches!(one, Privilege::Privileged | Privilege::EngineSocket));
        return is_open.then(|| "its container can act as root on the machine".to_owned());
    }
    Some(match definition.user.as_deref() {
        Some(user) if !is_root(user) => return None,
        _ if definition.runs.existing_unit().is_some() && !has_commands => {
            "it runs as its unit says, by default as root; `User=www-data` in the unit narrows it".to_owned()
        }
        _ if definition.has_process() || has_commands => format!("it runs {WHERE}; {LINE}"),
        _ => return None,
    })
}

/// What its rollout will not watch.
pub fn unwatched(manifest: &Manifest) -> Vec<String> {
    describe_unwatched(definition_of(manifest).as_ref(), &manifest.plan)
}

fn describe_unwatched(definition: Option<&Definition>, plan: &Plan) -> Vec<String> {
    let is_probed = plan.probes.iter().any(|probe| probe.action != ProbeAction::Process)
        || definition.is_some_and(|one| {
            one.live.is_some() || one.watchdog.is_some() || matches!(one.ready, Ready::Probe { .. })
        });
    let is_job = |one: &Definition| one.container().is_some_and(|own| own.completes == Completes::Must);
    if definition.is_some_and(|one| one.is_removal() || is_job(one)) {
        return Vec::new();
    }
    let is_settings = definition.is_some_and(Definition::is_settings);
    let mut lines = Vec::new();
    if definition.is_some_and(|one| !one.has_process() && !is_settings) {
        let is_blind =
            !is_probed && plan.rules.is_empty() && definition.is_some_and(|one| !one.installs.needs_reboot());
        let line = "whether its files work, since it runs no program: add a probe to the plan";
        return is_blind.then(|| line.to_owned()).into_iter().collect();
    }
    let is_counted = plan.is_judged_by_old() && definition.is_some_and(Definition::is_counted);
    if !is_probed && !is_settings && !is_counted {
        let place = if definition.is_some() { "[live] to component.toml" } else { "a probe to the plan" };
        lines.push(format!("whether it answers, since only its process is watched: add {place}"));
    }
    if !plan.is_measured() {
        lines.push(
            "errors, latency and memory, since no rule applies: write judge = 3 in the plan".to_owned(),
        );
        return lines;
    }
    let has_http = plan.probes.iter().any(|probe| matches!(probe.action, ProbeAction::Http { .. }));
    let why = match definition.filter(|_| !is_settings) {
        Some(one) if one.is_counted() => return lines,
        Some(one) if one.ports.is_empty() && !has_http => {
            "the definition has no port: add [ports] and [metrics]"
        }
        Some(one) if one.metrics.is_none() => {
            "the definition has no [metrics], unless the agent finds /metrics by itself"
        }
        _ => return lines,
    };
    let blind = plan.all_rules().into_iter().filter(|rule| rule.optional).map(|rule| rule.metric);
    let blind: Vec<String> =
        blind.filter(Metric::is_from_endpoint).map(|metric| metric.to_string()).collect();
    lines.extend((!blind.is_empty()).then(|| format!("{}, since {why}", blind.join(" and "))));
    lines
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
