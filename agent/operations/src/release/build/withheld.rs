//! What a build says of the credentials that stay out of its release.

use groundswell_release::contents::credentials::{Credential, Found, Wishes};
use groundswell_release::contents::name_some;
use groundswell_release::problem::Problem;

use super::UNBUILT;
use crate::catalog::predecessors::Predecessors;

/// Returns a warning that names the files. Refuses to take a file like `.env` from a program that has had it so far.
pub(crate) fn review(
    withheld: &[Found],
    wishes: &Wishes,
    before: &Predecessors<'_>,
) -> Result<Option<String>, Problem> {
    if withheld.is_empty() {
        return Ok(None);
    }
    refuse_dropping(withheld, wishes, before)?;
    let paths: Vec<String> = withheld.iter().map(|found| found.path.clone()).collect();
    Ok(Some(format!("these files stay here, since they hold credentials: {}", name_some(&paths))))
}

fn refuse_dropping(withheld: &[Found], wishes: &Wishes, before: &Predecessors<'_>) -> Result<(), Problem> {
    for release in &before.in_force {
        let Some(files) = before.holders.open(release) else { continue };
        let was_released = |found: &&Found| {
            let is_for_tests = matches!(found.credential, Credential::Key | Credential::Embedded);
            let mut entries = files.tree.entries().iter();
            !is_for_tests && entries.any(|entry| entry.path.as_str() == found.path)
        };
        let Some(Found { path, .. }) = withheld.iter().find(was_released) else { continue };
        let version = &release.manifest.version;
        return Err(Problem::refused(
            UNBUILT,
            format!(
                "{path} holds credentials, which stay here, but version {version} has it and may need it"
            ),
            format!(
                "give the program its values with `swell env set`, and add the line `/{path}` to {}. {}",
                wishes.file().display(),
                wishes.how_to_ask(path)
            ),
        ));
    }
    Ok(())
}
