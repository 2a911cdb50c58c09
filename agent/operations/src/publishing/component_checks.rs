//! Checks a release's component and requirements against what an agent knows, mainly to catch typos.

use std::collections::BTreeSet;
use std::fmt;

use groundswell_api::messages::AgentStatus;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Definition;
use groundswell_release::nearest::nearest;
use groundswell_release::problem::Problem;

use crate::status::describe_written_files;

/// Rejects an unknown component that looks like a typo, unless `force` is set. Other unknown components yield a
/// warning, since they may be configured on other machines.
pub fn check_component(
    node: &Status,
    component: &ComponentName,
    what: &str,
    force: bool,
) -> Result<Option<String>, Problem> {
    let Some(unknown) = UnknownComponent::of(node, component) else { return Ok(None) };
    if !force && let Some(near) = &unknown.near {
        let todo = format!("use --component {near}, or --force if {component} is a new one");
        return Err(unknown.refuse(what, todo));
    }
    if node.takes_all {
        return Ok(None);
    }
    Ok(Some(format!("{unknown}: the release goes to machines that have it in their agent.toml")))
}

/// Whether the name comes from a file or a folder of settings, and so was not mistyped just now.
pub fn is_named_by(definition: Option<&Definition>, component: &ComponentName, node: &Status) -> bool {
    let Some(definition) = definition else { return false };
    node.takes_all && (definition.name.as_ref() == Some(component) || definition.is_settings())
}

/// Rejects a requirement on an unknown component that looks like a typo.
pub fn check_required(node: &Status, component: &ComponentName, what: &str) -> Result<(), Problem> {
    let Some(unknown) = UnknownComponent::of(node, component) else { return Ok(()) };
    let Some(near) = &unknown.near else { return Ok(()) };
    let todo = format!("write {near} in --requires, or use --force if {component} is a new one");
    Err(unknown.refuse(what, todo))
}

/// Warns of a need on an unknown component that looks like a typo.
pub fn check_needed(node: &Status, component: &ComponentName) -> Option<String> {
    let near = UnknownComponent::of(node, component)?.near?;
    Some(format!("the definition needs {component}, which the agent does not know; did you mean {near}?"))
}

struct UnknownComponent<'a> {
    agent: String,
    component: &'a ComponentName,
    known: String,
    /// The known name that was probably meant.
    near: Option<String>,
}

impl fmt::Display for UnknownComponent<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "agent {} knows no component {}, only {}", self.agent, self.component, self.known)
    }
}

impl<'a> UnknownComponent<'a> {
    /// Returns `None` if the agent knows this component, or knows none at all.
    fn of(node: &Status, component: &'a ComponentName) -> Option<Self> {
        let known = components(node);
        if known.contains(component) || known.is_empty() {
            return None;
        }
        let names: Vec<&str> = known.iter().map(ComponentName::as_str).collect();
        let near = nearest(component.as_str(), &names);
        let near = near.filter(|near| !differ_in_number(near, component.as_str())).map(ToOwned::to_owned);
        Some(Self { agent: node.node.short(), component, known: names.join(", "), near })
    }

    fn refuse(&self, what: &str, todo: String) -> Problem {
        let component = self.component;
        let near = self.near.as_deref().unwrap_or("another one");
        let why =
            format!("no machine that the agent knows of has a component {component}; did you mean {near}?");
        Problem::refused(what, why, todo)
    }
}

/// Warns if the component writes into its version's folder on the agent's machine. The new release will not see those
/// files.
pub fn check_written(status: &AgentStatus, component: &ComponentName) -> Option<String> {
    let written = status.written.iter().find(|written| written.component == *component)?;
    Some(describe_written_files(written, &status.node))
}

/// Returns the components that are configured on the node or have had a release.
fn components(node: &Status) -> BTreeSet<ComponentName> {
    let here = node.components.iter().map(|component| &component.component);
    let released = node.rollouts.iter().map(|rollout| &rollout.component);
    let ended = node.ended.iter().map(|ended| &ended.component);
    here.chain(released).chain(ended).cloned().collect()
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
