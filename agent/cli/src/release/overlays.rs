//! What a folder of settings needs before it is built: overlays by machine's id, and no mistakes.

use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::joining::admitted::Admitted;
use groundswell_settings::check::Findings;
use groundswell_settings::folder::Folder;
use groundswell_settings::overlay::Overlay;
use groundswell_terminal::failure::{CliError, Code};

const MISTAKES_SHOWN: usize = 20;
/// The fewest digits of a node's id that name its overlay.
const ID_DIGITS_MIN: usize = 8;

/// Gives the overlays that are named after a machine its whole id.
pub(crate) fn name_machines(folder: &mut Folder, fleet: Option<&FleetBundle>, directory: &FleetDirectory) {
    let is_short = |overlay: &Overlay| matches!(overlay, Overlay::Machine(name) if name.len() != 64);
    let Some(census) = fleet.and_then(FleetBundle::census).filter(|_| folder.overlays.keys().any(is_short))
    else {
        return;
    };
    let names = Admitted::read(directory).unwrap_or_default();
    let members: Vec<_> =
        census.members.iter().map(|member| (member.node, member.node.to_string())).collect();
    folder.name_machines(|name| {
        let mut found = members.iter().filter(|(node, id)| {
            names.name(node) == Some(name) || name.len() >= ID_DIGITS_MIN && id.starts_with(name)
        });
        found.next().filter(|_| found.next().is_none()).map(|(node, _)| *node)
    });
}

/// Returns the warnings, if nothing stands in the way.
pub(crate) fn refuse_findings(findings: &Findings, what: &str, force: bool) -> Result<Vec<String>, CliError> {
    let (found, todo) = match (&findings.mistakes[..], &findings.doubts[..]) {
        ([], doubts) if doubts.is_empty() || force => {
            return Ok(doubts.iter().chain(&findings.warnings).map(ToString::to_string).collect());
        }
        ([], doubts) => (doubts, "correct it, or add --force if it is meant"),
        (mistakes, _) => (mistakes, "correct it; the fleet keeps what it has"),
    };
    let mut lines: Vec<String> = found.iter().take(MISTAKES_SHOWN).map(ToString::to_string).collect();
    lines
        .extend((found.len() > MISTAKES_SHOWN).then(|| format!("and {} more", found.len() - MISTAKES_SHOWN)));
    let why = if lines.len() == 1 {
        lines.remove(0)
    } else {
        format!("{} mistakes\n  {}", found.len(), lines.join("\n  "))
    };
    Err(CliError::new(Code::BadInput, what, why, todo))
}
