//! Asks for passphrases before the console or the page starts, since neither can ask later.

use std::collections::BTreeSet;
use std::path::Path;

use groundswell_operations::context::Context;
use groundswell_operations::runner::Operator;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::keys::{self, KeyFile, LockedKey};
use groundswell_release::problem::Problem;
use groundswell_terminal::prompt;

use crate::options::TrustArgs;

/// What needs a key that stays locked fails later.
pub(crate) fn operator(trust: &TrustArgs, context: &Context) -> Result<Operator, Problem> {
    let mut known = context.given_passphrases()?;
    let mut seen = BTreeSet::new();
    for (role, purpose) in [(RoleName::Operator, "orders"), (RoleName::Release, "rollbacks")] {
        // A key that is missing or unreadable is reported when it is used.
        for path in context.key_files(role).unwrap_or_default() {
            if seen.insert(path.clone()) {
                ask_for_passphrase(&path, purpose, &mut known)?;
            }
        }
    }

    Ok(Operator::new(context, trust.trust(), known))
}

/// Asks until a `known` passphrase unlocks the key at `path`, or the answer is empty.
fn ask_for_passphrase(path: &Path, purpose: &str, known: &mut Vec<String>) -> Result<(), Problem> {
    let Ok(KeyFile::Locked(locked)) = keys::read_file(path) else { return Ok(()) };
    while prompt::is_interactive() && !can_unlock(&locked, known)? {
        let question = format!("Passphrase of {}, for {purpose} [none]: ", path.display());
        let passphrase = prompt::secret(&question)?;
        if passphrase.is_empty() {
            break;
        }
        known.push(passphrase);
    }
    Ok(())
}

fn can_unlock(locked: &LockedKey, known: &[String]) -> Result<bool, Problem> {
    for passphrase in known {
        if locked.unlock(passphrase)?.is_some() {
            return Ok(true);
        }
    }
    Ok(false)
}
