//! Parses a policy's release limits from TOML, and checks releases against them before building or publishing.
//!
//! Limits are the root keys' bounds on every release: its pace, its kind, its users, and who else must approve it. In
//! the checks, `what` is the action that an error names, like "cannot build the release".

use std::path::Path;

use groundswell_protocol::bounds::{
    APPROVALS_MAX, KINDS_MAX, LIMITED_USERS_MAX, ROLE_KEYS_MAX, SIGNATURES_MAX,
};
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::lane::{Emergency, Lane};
use groundswell_protocol::trust::limits::{Approval, ReleaseLimits};
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest};
use groundswell_protocol::trust::names::is_label;
use groundswell_protocol::trust::plan::Plan;
use groundswell_protocol::trust::policy::Policy;
use groundswell_protocol::trust::probe::{Probe, ProbeAction};
use groundswell_units::text;
use toml::Table;

use crate::audiences::members_of_release;
use crate::contents::programs::plan_commands;
use crate::definition::{Definition, Ready};
use crate::disk::read_bounded;
use crate::fields::{UnknownField, check_fields};
use crate::plan_file::{check_ladder_fields, one_line};
use crate::problem::Problem;

const FILE_BYTES_MAX: usize = 64 << 10;
/// Total keys over all approvals and the emergency role. Leaves space in the policy for what later rotations add.
const APPROVERS_MAX: usize = 32;
const FIELDS: [&str; 8] = ["ladder", "trial_s", "bake_s", "kinds", "users", "approvals", "emergency", "run"];
const EMERGENCY_FIELDS: [&str; 3] = ["outside_windows", "trial_s", "bake_s"];

/// Why a file with limits cannot be used.
#[derive(Debug, thiserror::Error)]
enum BadLimits {
    #[error(transparent)]
    Encoding(#[from] text::EncodingError),
    #[error("{}", one_line(&.0.to_string()))]
    Toml(#[from] toml::de::Error),
    #[error(transparent)]
    UnknownField(#[from] UnknownField),
    #[error(
        "the emergency role gets its keys like the other roles, with --new emergency, --add emergency=KEY and \
         --threshold emergency=N"
    )]
    EmergencyKeys,
    #[error("it limits nothing: write at least one of {}", FIELDS.join(", "))]
    Empty,
    #[error("{0:?} is not a valid name: use 1 to 64 bytes without spaces")]
    Name(String),
    #[error("it may name up to {LIMITED_USERS_MAX} users and {KINDS_MAX} kinds")]
    TooManyNames,
    #[error("its ladder needs up to 32 sizes, none of them zero or above 1000 permille")]
    Ladder,
    #[error("it has {0} approvals, and {APPROVALS_MAX} is the maximum")]
    TooManyApprovals(usize),
    #[error("its approvals have {0} keys together, and {APPROVERS_MAX} is the maximum")]
    TooManyApprovers(usize),
    #[error("two approvals are called `{0}`")]
    ApprovalTwice(String),
    #[error(
        "the approval `{name}` asks for {threshold} of {keys} different keys: it needs 1 to {ROLE_KEYS_MAX} keys, of \
         which `threshold` must sign, at least one"
    )]
    Threshold { name: String, threshold: u8, keys: usize },
}

/// A release does something, such as "installs packages", that no kind in the policy may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("it {0}, and the policy allows no releases of that kind")]
pub struct ForbiddenEffect(pub &'static str);

/// Reads and validates a limits file. Unknown fields are errors.
pub fn read(path: &Path) -> Result<ReleaseLimits, Problem> {
    let refuse = |why: BadLimits| {
        Problem::bad_input(
            format!("cannot use the limits in {}", path.display()),
            why,
            "see the example in `swell fleet rotate --help`",
        )
    };
    let bytes = read_bounded(path, FILE_BYTES_MAX)?;
    let text = text::decode(&bytes).map_err(|why| refuse(why.into()))?;
    parse(&text).map_err(refuse)
}

fn parse(text: &str) -> Result<ReleaseLimits, BadLimits> {
    let table: Table = toml::from_str(text)?;
    check_fields(&table, "a file with limits", &FIELDS)?;
    check_ladder_fields(&table)?;
    if let Some(emergency) = table.get("emergency").and_then(toml::Value::as_table) {
        if emergency.contains_key("keys") || emergency.contains_key("threshold") {
            return Err(BadLimits::EmergencyKeys);
        }
        check_fields(emergency, "[emergency]", &EMERGENCY_FIELDS)?;
    }

    let limits: ReleaseLimits = toml::from_str(text)?;
    if limits == ReleaseLimits::default() {
        return Err(BadLimits::Empty);
    }
    check_approvals(&limits.approvals)?;
    let mut names = limits.users.iter().chain(limits.approvals.iter().map(|approval| &approval.name));
    if let Some(name) = names.find(|name| !is_label(name)) {
        return Err(BadLimits::Name(name.clone()));
    }
    if limits.users.len() > LIMITED_USERS_MAX || limits.kinds.len() > KINDS_MAX {
        return Err(BadLimits::TooManyNames);
    }
    // The emergency role has no keys yet.
    if !(ReleaseLimits { emergency: None, ..limits.clone() }).is_valid() {
        return Err(BadLimits::Ladder);
    }
    Ok(limits)
}

fn check_approvals(approvals: &[Approval]) -> Result<(), BadLimits> {
    if approvals.len() > APPROVALS_MAX {
        return Err(BadLimits::TooManyApprovals(approvals.len()));
    }
    let keys: usize = approvals.iter().map(|approval| approval.keys.len()).sum();
    if keys > APPROVERS_MAX {
        return Err(BadLimits::TooManyApprovers(keys));
    }
    for (index, approval) in approvals.iter().enumerate() {
        let name = &approval.name;
        let role = approval.role();
        if approvals[..index].iter().any(|earlier| earlier.name == *name) {
            return Err(BadLimits::ApprovalTwice(name.clone()));
        }
        if !role.is_valid() {
            return Err(BadLimits::Threshold {
                name: name.clone(),
                threshold: role.threshold,
                keys: role.keys.len(),
            });
        }
    }
    Ok(())
}

/// Rejects a policy in which the release role, approvals or the emergency role share a key, or which requires more
/// signatures than a release can carry.
pub(crate) fn check_approvers(policy: &Policy, what: &str) -> Result<(), Problem> {
    let refuse = |why: String, todo: &str| Err(Problem::usage(what, why, todo));
    let mut seen = policy.roles.release.keys.clone();
    let mut signatures = usize::from(policy.roles.release.threshold);
    for approval in policy.approvals() {
        if let Some(key) = approval.keys.iter().find(|key| seen.contains(key)) {
            let why = format!(
                "the key {} of the approval `{}` also signs releases or another approval, so one signature would count \
                 for both",
                key.short(),
                approval.name
            );
            return refuse(why, "make a key for this approval alone with `swell fleet key --new FILE`");
        }
        seen.extend(&approval.keys);
        signatures += usize::from(approval.threshold);
    }

    if let Some(Emergency { keys, threshold, .. }) = policy.emergency() {
        if let Some(key) = keys.iter().find(|key| seen.contains(key)) {
            let why = format!(
                "the emergency key {} also signs releases or an approval, so one signature would count for both",
                key.short()
            );
            return refuse(why, "make a key for emergencies alone with `swell fleet key --new FILE`");
        }
        let approvers = seen.len() - policy.roles.release.keys.len() + keys.len();
        if approvers > APPROVERS_MAX {
            let why = format!(
                "approvals and the emergency role have {approvers} keys, and {APPROVERS_MAX} is the maximum"
            );
            return refuse(why, "remove some");
        }
        signatures += usize::from(*threshold);
    }

    if signatures > SIGNATURES_MAX {
        let why =
            format!("a release would need {signatures} signatures, and {SIGNATURES_MAX} is the maximum");
        return refuse(why, "lower the thresholds");
    }
    Ok(())
}

/// Checks a release against the policy's limits. Jurors never open a release that violates them.
pub fn check(policy: &Policy, manifest: &Manifest, census: &Census, what: &str) -> Result<(), Problem> {
    let members = members_of_release(census, manifest);
    check_plan(policy, manifest.kind, &manifest.plan, members, what)?;
    let definition = Definition::of(manifest);
    check_contents(policy, definition.as_ref(), &manifest.plan, what)
}

/// Checks what a release does against the policy's `kinds`.
pub(crate) fn check_contents(
    policy: &Policy,
    definition: Option<&Definition>,
    plan: &Plan,
    what: &str,
) -> Result<(), Problem> {
    let Some(limits) = &policy.limits else { return Ok(()) };
    check_kinds(limits, definition, plan_has_commands(plan)).map_err(|why| {
        Problem::refused(
            what,
            format!("it is outside the limits of policy {}: {why}", policy.version),
            "take that out, or have the root key add the kind with `swell fleet rotate --limits`",
        )
    })
}

fn is_command(probe: &Probe) -> bool {
    matches!(probe.action, ProbeAction::Exec { .. })
}

/// Whether a machine runs anything for this plan: a probe, a metric's command or a check.
pub fn plan_has_commands(plan: &Plan) -> bool {
    !plan_commands(plan).is_empty()
}

/// Whether a machine runs anything for this definition.
pub fn runs_programs(definition: &Definition) -> bool {
    definition.has_process()
        || definition.installs.runs_programs()
        || !definition.hooks.commands.is_empty()
        || !definition.tasks.is_empty()
        || definition.live.as_ref().is_some_and(is_command)
        || matches!(&definition.ready, Ready::Probe { probe, .. } if is_command(probe))
}

/// Checks that the limits allow some kind of release for each thing that this one does. A release's signer chooses its
/// label, so `kinds` also goes by what it does. `runs_more` says that something outside the definition runs programs of
/// it.
pub fn check_kinds(
    limits: &ReleaseLimits,
    definition: Option<&Definition>,
    runs_more: bool,
) -> Result<(), ForbiddenEffect> {
    use ComponentKind::{AiModel, Application, Kernel, SecurityPatch, Service};
    const KINDS_THAT_RUN: &[ComponentKind] = &[Service, Application, AiModel, Kernel, SecurityPatch];

    if limits.kinds.is_empty() {
        return Ok(());
    }

    let mut effects: Vec<_> = definition.into_iter().flat_map(Definition::effects).collect();
    if runs_more || definition.is_some_and(runs_programs) {
        effects.push(("runs programs, as a service or an application does", KINDS_THAT_RUN));
    }
    for (what, kinds) in effects {
        if !kinds.iter().any(|kind| limits.kinds.contains(kind)) {
            return Err(ForbiddenEffect(what));
        }
    }
    Ok(())
}

/// Rejects a critical release in a fleet that has nobody to sign it.
pub fn check_lane(policy: &Policy, lane: Lane, what: &str) -> Result<(), Problem> {
    if policy.allows_lane(lane, |_| true) {
        return Ok(());
    }
    Err(Problem::refused(
        what,
        format!(
            "a critical release is also signed by the emergency role, and policy {} has none",
            policy.version
        ),
        "create it with `swell fleet rotate --new emergency`, which needs the root key; or use --lane high",
    ))
}

/// Checks the kind and plan of a release for `members` nodes, before it is built.
pub fn check_plan(
    policy: &Policy,
    kind: ComponentKind,
    plan: &Plan,
    members: u32,
    what: &str,
) -> Result<(), Problem> {
    check_lane(policy, plan.lane, what)?;
    let Some(limits) = &policy.limits else { return Ok(()) };
    limits.check(kind, plan, members).map_err(|why| {
        Problem::refused(
            what,
            format!("it is outside the limits of policy {}: {why}", policy.version),
            "see the limits with `swell fleet show`, and choose --plan and --kind within them",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use groundswell_protocol::trust::plan::Rung;

    #[test]
    fn limits_use_plan_syntax() {
        let text =
            "ladder = [{ nodes = 1 }, { permille = 100 }]\r\ntrial_s = 60\r\nkinds = [\"ai-model\"]\r\n";
        let limits = parse(text).expect("parses");
        assert_eq!(limits.ladder, [Rung::Nodes(1), Rung::Permille(100)]);
        assert_eq!(
            (limits.trial_s, limits.bake_s, &limits.kinds[..]),
            (60, 0, &[ComponentKind::AiModel][..])
        );
    }

    #[test]
    fn kinds_go_by_what_a_release_does() {
        let limits = |kinds: &str| parse(&format!("kinds = [{kinds}]")).expect("parses");
        for (text, forbids, why, allows) in [
            ("kind = 'config'\nrun = 's'", "'config', 'application'", "runs a service", "'service'"),
            ("kind = 'ai-model'\nimage = 'a.tar'", "'ai-model'", "runs a service", "'security-patch'"),
            ("packages = ['a.deb']", "'config', 'ai-model'", "installs packages", "'application'"),
            ("boot.kernel = 'vmlinuz'", "'service', 'security-patch'", "what boots", "'kernel'"),
            ("kind = 'config'", "'service'", "brings settings", "'config'"),
            ("hooks.before_switch = ['./x']", "'config'", "runs programs", "'application'"),
        ] {
            let definition = Definition::parse(text).expect(text);
            assert!(check_kinds(&limits(forbids), Some(&definition), false).expect_err(text).0.contains(why));
            assert_eq!(check_kinds(&limits(allows), Some(&definition), false), Ok(()));
        }
        assert!(check_kinds(&limits("'config'"), None, true).is_err());
        assert_eq!(check_kinds(&limits("'config'"), None, false), Ok(()));
    }

    #[test]
    fn errors_name_the_mistake() {
        for (text, expected) in [
            ("trial = 3", "did you mean `trial_s`?"),
            ("ladder = [{ node = 1 }]", "did you mean `nodes`?"),
            ("ladder = [{ nodes = 0 }]", "none of them zero"),
            ("kinds = [\"app\"]", "unknown variant"),
            ("", "limits nothing"),
            ("users = [\"a b\"]", "without spaces"),
            ("users = ", "TOML"),
            ("emergency.keys = []", "--new emergency"),
            ("emergency.outside_window = false", "did you mean `outside_windows`?"),
            ("[[approvals]]\nname = \"scan\"\nkeys = []", "`threshold` must sign"),
        ] {
            let why = parse(text).expect_err(text).to_string();
            assert!(why.contains(expected), "{text:?} gave {why:?}, which should contain {expected:?}");
        }
    }
}
