//! The check of `swell doctor` on Compose services whose releases are from before their files were kept.

use groundswell_application::Release;
use groundswell_project::compose::Mark;
use groundswell_protocol::trust::manifest::Select;
use groundswell_release::definition::Completes;
use groundswell_release::problem::Problem;

use super::{Deployed, Findings, Level};

const CHECK: &str = "compose";

pub(super) fn check(findings: &mut Findings, deployed: &Result<Deployed<'_>, Problem>) {
    findings.add_from(CHECK, deployed, add_findings);
}

fn add_findings(findings: &mut Findings, deployed: &Deployed<'_>) -> Result<(), Problem> {
    let fleet = &deployed.fleet;
    for component in fleet.components() {
        if fleet.installed(component, &Select::default()).into_iter().any(loses_files) {
            let what = format!(
                "{component} loses what it writes outside its volumes at each restart, and has no backup of the \
                 machine's directories unless `state.folders` lists them"
            );
            findings.add(CHECK, Level::Warning, what, "deploy its project again");
        }
    }
    Ok(())
}

fn loses_files(release: &Release) -> bool {
    let is_service = release.manifest.definition.as_deref().and_then(Mark::parse).is_some();
    let Some(container) = release.definition.container() else { return false };
    let can_write = !release.definition.sandbox.read_only_root;
    is_service && can_write && !container.keeps_files && container.completes != Completes::Must
}
