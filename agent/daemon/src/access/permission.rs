//! Decides who may run commands and forward ports here. The policy and the machine must both agree.

use groundswell_api::access::Failure;
use groundswell_config::KeyHolder;
use groundswell_protocol::trust::policy::Policy;
use groundswell_release::signers::OTHER_KEY;

use crate::standing::Standing;

pub(super) fn check(policy: &Policy, run_keys: &[KeyHolder], standing: &Standing) -> Result<(), Failure> {
    if !policy.allows_run() {
        let why = if policy.run_limit().is_some() {
            "the policy's limits forbid it"
        } else {
            "a policy with a threshold or approvals must allow it expressly"
        };
        let todo =
            "write `run = true` at the top of your limits, and sign them: swell fleet rotate --limits FILE";
        return Err(Failure::refused(why, todo));
    }

    let are_operators = standing.are_operators(policy);
    let has_signed = |holder: &KeyHolder| match holder {
        KeyHolder::Operator => are_operators,
        KeyHolder::Key(key) => standing.keys.contains(key),
    };
    if run_keys.iter().any(has_signed) {
        return Ok(());
    }

    if let Some(why) = &standing.objection {
        return Err(Failure::refused(why.clone(), OTHER_KEY));
    }
    let whom = match standing.keys.as_slice() {
        [key, ..] if !are_operators => format!("={key}"),
        _ => String::new(),
    };
    let todo = format!("to allow it, run this on that machine: sudo swell join --allow run{whom}");
    Err(Failure::refused("`run_keys` in its agent.toml does not allow this key", todo))
}
