//! Decides whether a version's programs can write to its files, and so whether it may share them with others.

use groundswell_config::ComponentConfig;
use groundswell_release::definition::{Definition, Installs};
use groundswell_storage::slots::FileAccess;

use crate::record::parse_definition;
use crate::version::Version;

/// Capabilities that give no way to another user's files.
const HARMLESS_CAPABILITIES: [&str; 4] =
    ["CAP_IPC_LOCK", "CAP_NET_BIND_SERVICE", "CAP_NET_RAW", "CAP_SYS_NICE"];

/// Judges a release by the text of its definition, before its user need exist.
pub fn of_release(definition: Option<&str>, config: &ComponentConfig) -> FileAccess {
    let Ok(released) = parse_definition(definition) else { return FileAccess::Writable };
    of_definition(&config.resolve(released.as_ref()))
}

/// Judges a version that is about to run. Any name may turn out to stand for root.
pub(crate) fn of_version(version: &Version) -> FileAccess {
    match &version.base.account {
        Some(account) if account.uid() != 0 => of_definition(&version.definition),
        _ => FileAccess::Writable,
    }
}

fn of_definition(definition: &Definition) -> FileAccess {
    // Any other agent runs all programs as itself, and it owns the files.
    let is_agent_root = rustix::process::geteuid().is_root();
    if is_agent_root && is_unprivileged(definition) { FileAccess::ReadOnly } else { FileAccess::Writable }
}

fn is_unprivileged(definition: &Definition) -> bool {
    let has_other_user = !matches!(definition.user.as_deref(), None | Some("root" | "0"));
    // Installers, container engines and existing units do not go by `user`.
    let runs_only_as_user = definition.installs == Installs::Files
        && definition.image().is_none()
        && definition.runs.existing_unit().is_none();
    let mut capabilities = definition.sandbox.capabilities.iter().flatten();
    has_other_user
        && runs_only_as_user
        && definition.no_new_privileges != Some(false)
        && capabilities.all(|name| HARMLESS_CAPABILITIES.contains(&name.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_user_without_a_way_to_root_shares_files() {
        let with = |change: fn(&mut Definition)| {
            let mut definition = Definition { user: Some("swell-web".to_owned()), ..Definition::default() };
            change(&mut definition);
            is_unprivileged(&definition)
        };
        assert!(with(|_| {}));
        assert!(with(|web| web.sandbox.capabilities = Some(vec!["CAP_IPC_LOCK".to_owned()])));
        assert!(!with(|web| web.sandbox.capabilities = Some(vec!["CAP_DAC_OVERRIDE".to_owned()])));
        assert!(!with(|web| web.user = None));
        assert!(!with(|web| web.user = Some("0".to_owned())));
        assert!(!with(|web| web.no_new_privileges = Some(false)));
        assert!(!with(|web| web.installs = Installs::Packages(Vec::new())));
    }
}
