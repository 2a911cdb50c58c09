//! Checks a release's component and requirements against what an agent knows, mainly to catch typos.

use std::collections::BTreeSet;

use groundswell_api::messages::AgentStatus;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Definition;
use groundswell_release::nearest::nearest;
use groundswell_release::problem::Problem;

use crate::status::describe_written_files;

/// Refuses the name of a release that looks like a typo, unless `force` is set. Returns warnings.
pub(crate) fn check_released(
    status: &AgentStatus,
    component: &ComponentName,
    definition: Option<&Definition>,
    what: &str,
    force: bool,
) -> Result<Vec<String>, Problem> {
    let is_meant = force || is_named_by(definition, component, &status.node);
    let mut warnings = Vec::from_iter(check_component(&status.node, component, what, is_meant)?);
    // The new release will not see the files that the component writes into its version's folder.
    if let Some(written) = status.written.iter().find(|written| written.component == *component) {
        warnings.push(describe_written_files(written, &status.node));
    }
    Ok(warnings)
}

/// An unknown component that is no typo yields a warning, since it may be configured on other machines.
fn check_component(
    node: &Status,
    component: &ComponentName,
    what: &str,
    force: bool,
) -> Result<Option<String>, Problem> {
    let known = components(node);
    if known.contains(component) || known.is_empty() {
        return Ok(None);
    }
    if !force && let Some(near) = likely_meant(node, component) {
        let todo = format!("use --component {near}, or --force if {component} is a new one");
        return Err(refuse_typo(component, near, what, todo));
    }
    if node.takes_all {
        return Ok(None);
    }
    Ok(Some(format!(
        "agent {} knows no component {component}, only {}: the release goes to machines that have it in their agent.toml",
        node.node.short(),
        Vec::from_iter(known.into_iter().map(ComponentName::as_str)).join(", ")
    )))
}

/// Whether the name comes from a file or a folder of settings, and so was not mistyped just now.
fn is_named_by(definition: Option<&Definition>, component: &ComponentName, node: &Status) -> bool {
    let Some(definition) = definition else { return false };
    node.takes_all && (definition.name.as_ref() == Some(component) || definition.is_settings())
}

/// Rejects a requirement on an unknown component that looks like a typo.
pub(crate) fn check_required(node: &Status, component: &ComponentName, what: &str) -> Result<(), Problem> {
    let Some(near) = likely_meant(node, component) else { return Ok(()) };
    let todo = format!("write {near} in --requires, or use --force if {component} is a new one");
    Err(refuse_typo(component, near, what, todo))
}

/// Warns of a need on an unknown component that looks like a typo.
pub(crate) fn check_needed(node: &Status, component: &ComponentName) -> Option<String> {
    let near = likely_meant(node, component)?;
    Some(format!("the definition needs {component}, which the agent does not know; did you mean {near}?"))
}

/// Returns the known name that was probably meant, if the agent does not know this one.
fn likely_meant<'a>(node: &'a Status, component: &ComponentName) -> Option<&'a str> {
    let names = Vec::from_iter(components(node).into_iter().map(ComponentName::as_str));
    if names.contains(&component.as_str()) {
        return None;
    }
    nearest(component.as_str(), &names).filter(|near| !differ_in_number(near, component.as_str()))
}

fn refuse_typo(component: &ComponentName, near: &str, what: &str, todo: String) -> Problem {
    let why = format!("no machine that the agent knows of has a component {component}; did you mean {near}?");
    Problem::refused(what, why, todo)
}

/// Returns the components that are configured on the node or have had a release.
fn components(node: &Status) -> BTreeSet<&ComponentName> {
    let here = node.components.iter().map(|component| &component.component);
    let released = node.rollouts.iter().map(|rollout| &rollout.component);
    let ended = node.ended.iter().map(|ended| &ended.component);
    here.chain(released).chain(ended).collect()
}

/// Whether two names differ only in their digits: `web-2` is not a typo of `web-1`.
fn differ_in_number(first: &str, second: &str) -> bool {
    let letters = |name: &str| name.chars().filter(|letter| !letter.is_ascii_digit()).collect::<String>();
    letters(first) == letters(second)
}

#[cfg(test)]
mod tests {
    use groundswell_release::problem::ProblemKind;

    use groundswell_release::sample;

    use super::*;

    #[test]
    fn a_mistyped_component_is_refused_and_a_new_one_is_not() {
        let status = sample::status(vec![sample::rollout("web", 1)]);
        let check = |name: &str, force| {
            let name = ComponentName::new(name).expect("a name");
            check_component(&status, &name, "the release was not built", force)
        };
        assert_eq!(check("web", false), Ok(None));
        let failure = check("wbe", false).expect_err("refused");
        assert_eq!(failure.kind, ProblemKind::Refused);
        assert!(failure.why.contains("did you mean web?") && failure.todo.contains("--force"));
        for (name, force) in [("wbe", true), ("something-else", false), ("web2", false)] {
            assert!(check(name, force).expect("accepted").expect("a warning").contains("agent.toml"));
        }
    }

    #[test]
    fn a_mistyped_dependency_is_reported() {
        let status = sample::status(vec![sample::rollout("web", 3)]);
        let [web, new, typo] = ["web", "nosuch", "wbe"].map(|name| ComponentName::new(name).expect("a name"));
        for fine in [&web, &new] {
            assert_eq!((check_required(&status, fine, ""), check_needed(&status, fine)), (Ok(()), None));
        }
        assert!(check_required(&status, &typo, "").expect_err("refused").todo.contains("write web"));
        assert!(check_needed(&status, &typo).expect("a warning").contains("did you mean web?"));
    }
}
