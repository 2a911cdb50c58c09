//! The user that each machine makes for an application, which a new release gets unless it names another.
//!
//! A build writes that user into the manifest's definition, so a release that was signed without one keeps running as
//! the agent's user. The tree's file stays as it was written.

use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::plan::Plan;

use crate::definition::{Definition, Installs, OWN_USER_PREFIX, OpenedBy, insert_key};
use crate::limits::plan_has_commands;
use crate::problem::Problem;

const USER_BYTES_MAX: usize = 32;
/// It ends the line of a user that nobody has chosen. It is signed with releases, so it must not change.
const DEFAULT_MARK: &str = " #swell: default-user";
/// Only root can open a lower port.
const FIRST_FREE_PORT: u16 = 1024;
const BIND_CAPABILITY: &str = "CAP_NET_BIND_SERVICE";

pub fn own_user_of(application: &ComponentName) -> String {
    let mut user = format!("{OWN_USER_PREFIX}{application}").replace('.', "-");
    user.truncate(USER_BYTES_MAX);
    user
}

/// Whether `user` decides, on a machine, whom the definition's commands run as.
fn goes_by_user(definition: &Definition) -> bool {
    let has_own_rules =
        matches!(definition.installs, Installs::Boot(_) | Installs::Upgrade(_) | Installs::Removal(_));
    !has_own_rules && definition.container().is_none() && definition.runs.existing_unit().is_none()
}

fn has_commands(definition: &Definition) -> bool {
    definition.has_process() || !definition.processes.is_empty() || !definition.commands().is_empty()
}

/// Whether the definition runs something on the machine, and does not say as whom.
pub fn lacks_user(definition: &Definition) -> bool {
    definition.user.is_none() && goes_by_user(definition) && has_commands(definition)
}

/// Returns a definition's text with the user that a new release of `component` gets by default.
pub fn with_default_user(text: &str, component: &ComponentName, plan: &Plan) -> String {
    let mut released = text.to_owned();
    let Ok(definition) = Definition::parse(text) else { return released };
    let runs_plans_commands =
        definition.user.is_none() && goes_by_user(&definition) && plan_has_commands(plan);
    if !lacks_user(&definition) && !runs_plans_commands {
        return released;
    }

    let user = own_user_of(definition.application.as_ref().unwrap_or(component));
    insert_key(&mut released, &format!("user = \"{user}\"{DEFAULT_MARK}"));
    released
}

/// What a service would lose with the user that it has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Harm {
    Data,
    Port(u16),
}

/// A change of user that nobody has asked for, and that may break the service.
#[derive(Debug, PartialEq, Eq)]
pub struct UnaskedChange {
    from: String,
    to: String,
    harm: Harm,
}

impl UnaskedChange {
    /// Compares the definitions of two manifests, of which the earlier may have none.
    pub fn between(earlier: Option<&str>, new: &str) -> Option<Self> {
        if !new.lines().any(|line| line.ends_with(DEFAULT_MARK)) {
            return None;
        }
        let new = Definition::parse(new).ok()?;
        let earlier = earlier.and_then(|text| Definition::parse(text).ok());
        if earlier.as_ref().is_some_and(|earlier| !has_commands(earlier)) {
            return None;
        }

        let earlier = earlier.unwrap_or_default();
        let named = if goes_by_user(&earlier) { earlier.user.clone() } else { None };
        let from = named.unwrap_or_else(|| "root".to_owned());
        let to = new.user.clone()?;
        if from == to {
            return None;
        }
        if has_data(&earlier) || has_data(&new) {
            return Some(Self { from, to, harm: Harm::Data });
        }
        Some(Self { from, to, harm: Harm::Port(privileged_port(&new)?) })
    }

    /// `earlier` names the release that is replaced.
    pub fn refusal(&self, what: &str, earlier: &str) -> Problem {
        let Self { from, to, harm } = self;
        let (effect, condition) = match harm {
            Harm::Data => (
                "and its data would change its owner".to_owned(),
                "which then owns $STATE_DIRECTORY; chown other folders yourself",
            ),
            Harm::Port(port) => (
                format!("which cannot open port {port}"),
                "with opened_by = \"proxy\" for that port, or capabilities = [\"CAP_NET_BIND_SERVICE\"]",
            ),
        };
        Problem::refused(
            what,
            format!("{earlier} may run as {from}, and without `user` it would now run as {to}, {effect}"),
            format!(
                "at the top of its definition, write `user = \"{from}\"` to keep that, or `user = \"{to}\"`, \
                 {condition}"
            ),
        )
    }
}

fn has_data(definition: &Definition) -> bool {
    let has_state = definition.state.is_some() || definition.shares_state || definition.has_disposable_state;
    has_state || !definition.sandbox.writable.is_empty()
}

/// Returns a port that the program opens itself, and could not as a plain user.
fn privileged_port(definition: &Definition) -> Option<u16> {
    if definition.sandbox.capabilities.iter().flatten().any(|name| name == BIND_CAPABILITY) {
        return None;
    }
    let own = definition.ports.iter().filter(|port| port.opened_by == OpenedBy::Program);
    own.map(|port| port.address.port()).find(|number| (1..FIRST_FREE_PORT).contains(number))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::plan_file::parse;

    const PROBE: &str = "[[probes]]\nexec = { command = ['true'] }";

    fn released(text: &str, plan: &str) -> String {
        with_default_user(text, &ComponentName::new("web").unwrap(), &parse(plan).unwrap())
    }

    #[test]
    fn whatever_runs_on_the_machine_gets_its_applications_user() {
        for (text, plan, user) in [
            ("run = 's'", "", Some("swell-web")),
            ("[hooks]\nbefore_switch = ['s']", "", Some("swell-web")),
            ("run = 's'\napplication = 'shop'", "", Some("swell-shop")),
            ("kind = 'config'", PROBE, Some("swell-web")),
            ("# only a comment", PROBE, Some("swell-web")),
            ("run = 's'\nuser = 'root'", PROBE, Some("root")),
            ("kind = 'config'", "", None),
            ("unit = 'nginx.service'", PROBE, None),
            ("boot.kernel = 'vmlinuz'", PROBE, None),
            ("image = 'web@sha256:00'\n[container]", PROBE, None),
        ] {
            assert_eq!(Definition::parse(&released(text, plan)).unwrap().user.as_deref(), user, "{text}");
        }
        assert!(released("# first\nrun = 's'", "").starts_with("# first\n"));
    }

    #[test]
    fn only_a_default_that_takes_data_or_a_port_away_is_unasked() {
        let low_port = "ports.http = { address = 80, opened_by = 'program' }";
        let capable = format!("{low_port}\ncapabilities = ['net_bind_service']");
        for (earlier, new, harm) in [
            ("", "", None),
            ("[state]", "[state]", Some(Harm::Data)),
            ("", "[state]", Some(Harm::Data)),
            ("", "disposable_state = true", Some(Harm::Data)),
            ("user = 'postgres'\n[state]", "[state]", Some(Harm::Data)),
            ("user = 'swell-web'\n[state]", "[state]", None),
            ("[state]", "user = 'swell-web'\n[state]", None),
            ("[state]", "user = 'root'\n[state]", None),
            (low_port, low_port, Some(Harm::Port(80))),
            (low_port, capable.as_str(), None),
        ] {
            let new = released(&format!("run = 's'\n{new}"), "");
            let change = UnaskedChange::between(Some(&format!("run = 's'\n{earlier}")), &new);
            assert_eq!(change.map(|change| change.harm), harm, "{earlier} to {new}");
        }

        let with_state = released("run = 's'\n[state]", "");
        assert_eq!(UnaskedChange::between(Some("removed = 'keep_state'"), &with_state), None);
        let todo = UnaskedChange::between(None, &with_state).unwrap().refusal("no", "web 1").todo;
        assert!(todo.contains("`user = \"root\"`") && todo.contains("`user = \"swell-web\"`"), "{todo}");
    }
}
