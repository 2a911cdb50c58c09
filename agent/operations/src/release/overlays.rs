//! What a folder of settings needs before it is built: overlays by machine's id, and no mistakes.

use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_settings::check::Findings;
use groundswell_settings::folder::Folder;
use groundswell_settings::overlay::Overlay;

const MISTAKES_SHOWN: usize = 20;
const ID_DIGITS: usize = 64;
/// The fewest digits of a node's id that name its overlay.
const ID_DIGITS_MIN: usize = 8;

/// Gives the overlays that are named after a machine its whole id.
pub(crate) fn name_machines(folder: &mut Folder, fleet: Option<&FleetBundle>, directory: &FleetDirectory) {
    let Some(census) = fleet.and_then(FleetBundle::census) else { return };
    let lacks_id = |overlay: &Overlay| matches!(overlay, Overlay::Machine(name) if name.len() != ID_DIGITS);
    if !folder.overlays.keys().any(lacks_id) {
        return;
    }

    let names = Admitted::read(directory).unwrap_or_default();
    let members: Vec<_> =
        census.members.iter().map(|member| (member.node, member.node.to_string())).collect();
    folder.name_machines(|name| {
        let mut matching = members.iter().filter(|(node, id)| {
            names.name(node) == Some(name) || (name.len() >= ID_DIGITS_MIN && id.starts_with(name))
        });
        let (node, _) = matching.next()?;
        let is_ambiguous = matching.next().is_some();
        if is_ambiguous { None } else { Some(*node) }
    });
}

/// Refuses mistakes, and also doubts unless `force` is set. Returns the warnings, if nothing stands in the way.
pub(crate) fn refuse_findings(findings: &Findings, what: &str, force: bool) -> Result<Vec<String>, Problem> {
    if !findings.mistakes.is_empty() {
        let todo = "correct it; the fleet keeps what it has";
        return Err(Problem::bad_input(what, list_mistakes(&findings.mistakes), todo));
    }
    if !findings.doubts.is_empty() && !force {
        let todo = "correct it, or add --force if it is meant";
        return Err(Problem::bad_input(what, list_mistakes(&findings.doubts), todo));
    }
    Ok(findings.doubts.iter().chain(&findings.warnings).map(ToString::to_string).collect())
}

fn list_mistakes(mistakes: &[impl ToString]) -> String {
    if let [only] = mistakes {
        return only.to_string();
    }
    let mut lines: Vec<String> = mistakes.iter().take(MISTAKES_SHOWN).map(ToString::to_string).collect();
    if mistakes.len() > MISTAKES_SHOWN {
        lines.push(format!("and {} more", mistakes.len() - MISTAKES_SHOWN));
    }
    format!("{} mistakes\n  {}", mistakes.len(), lines.join("\n  "))
}
