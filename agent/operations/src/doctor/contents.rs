//! The check of `swell doctor` on what the running releases give away: credentials, secrets, and Django's debug pages.
//!
//! It reads each release's index, and a few files with telling names. It sees into no image and no encrypted release.

use std::path::Path;

use groundswell_application::{Fleet, Release, Role};
use groundswell_delta::EntryKind;
use groundswell_project::django;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::manifest::Select;
use groundswell_release::audiences;
use groundswell_release::contents::credentials::{Credential, is_suspect, passwords_in_definition};
use groundswell_release::contents::name_some;
use groundswell_release::problem::Problem;
use groundswell_settings::secrets;

use super::{Deployed, Findings, Level};
use crate::catalog::predecessors::Predecessors;
use crate::catalog::released_files::ReleasedFiles;
use crate::catalog::title_of;
use crate::secret_readers::{Readership, is_directory};

const CHECK: &str = "credentials";
/// Each file that is read takes a call to a machine.
const FILES_READ_MAX: usize = 32;
const FILE_BYTES_MAX: u64 = 1 << 20;

pub(super) fn check(findings: &mut Findings, deployed: &Result<Deployed<'_>, Problem>) {
    findings.add_from(CHECK, deployed, add_findings);
    findings.ok_unless_found(CHECK, "no release is seen to carry one unsealed");
}

fn add_findings(findings: &mut Findings, deployed: &Deployed<'_>) -> Result<(), Problem> {
    let Deployed { agent, ref fleet, bundle, .. } = *deployed;
    let Some(census) = bundle.census() else { return Ok(()) };
    let everybody = Select::default();
    for component in fleet.components() {
        let past = Predecessors::at(agent, component, &everybody, bundle);
        // A process has the files of its application, and variables have a check of their own.
        let mut releases = fleet.installed(component, &everybody);
        releases.retain(|release| !release.is_removal() && !matches!(release.role(), Role::VariablesOf(_)));
        for release in releases {
            check_definition(findings, release);
            if release.role() != Role::Main {
                continue;
            }
            let archived = past.in_force.iter().find(|past| past.rollout == release.rollout);
            let Some(archived) = archived else { continue };
            let Some(files) = past.holders.open(archived) else {
                let what = format!("no machine that answers has the files of {}", title(release));
                findings.add(CHECK, Level::NotChecked, what, "start one that runs it");
                continue;
            };
            check_files(findings, release, &files);
            check_django(findings, release, &files);
            check_secrets(findings, release, &files, census, fleet);
        }
    }
    Ok(())
}

fn title(release: &Release) -> String {
    title_of(&release.manifest) + &audiences::suffix(release.audience())
}

fn paths<'a>(files: &'a ReleasedFiles<'_>) -> impl Iterator<Item = &'a str> {
    files.tree.entries().iter().map(|entry| entry.path.as_str())
}

fn check_definition(findings: &mut Findings, release: &Release) {
    let names = passwords_in_definition(release.manifest.definition.as_deref().unwrap_or_default());
    if !names.is_empty() {
        let what = format!(
            "every member can read the passwords in [environment] of {}: {}",
            title(release),
            name_some(&names)
        );
        findings.add(
            CHECK,
            Level::Warning,
            what,
            "set new ones with `swell env set`, and deploy without them",
        );
    }
}

fn check_files(findings: &mut Findings, release: &Release, files: &ReleasedFiles<'_>) {
    let is_settings = release.definition.is_settings();
    let mut suspects = Vec::new();
    for entry in files.tree.entries() {
        let path = entry.path.as_str();
        let is_small = matches!(entry.kind, EntryKind::File { bytes, .. } if bytes <= FILE_BYTES_MAX);
        let is_sealed =
            is_settings && path.rfind("secrets/").is_some_and(|at| secrets::name_of(&path[at..]).is_some());
        if is_small && !is_sealed && (is_settings || is_suspect(Path::new(path))) {
            suspects.push(path);
        }
    }
    suspects.sort_by_key(|path| path.matches('/').count());

    let judge = if is_settings { Credential::of_settings } else { Credential::of };
    let has_credential =
        |path: &&str| judge(Path::new(path), &files.read(path).unwrap_or_default()).is_some();
    let found: Vec<String> =
        suspects.into_iter().take(FILES_READ_MAX).filter(has_credential).map(str::to_owned).collect();
    if !found.is_empty() {
        let what =
            format!("every member can read the credentials in {}: {}", title(release), name_some(&found));
        findings.add(
            CHECK,
            Level::Warning,
            what,
            "unless that is meant, replace them, and release it again without them",
        );
    }
}

fn check_django(findings: &mut Findings, release: &Release, files: &ReleasedFiles<'_>) {
    let has_django = paths(files).any(|path| path.starts_with(".packages/") && path.ends_with(django::MARK));
    if has_django && !paths(files).any(|path| path == django::FOLDER) {
        let what = format!(
            "{} runs Django in debug mode, or with a committed key, if its settings say so",
            title(release)
        );
        findings.add(CHECK, Level::Warning, what, "deploy it again");
    }
}

fn check_secrets(
    findings: &mut Findings,
    release: &Release,
    files: &ReleasedFiles<'_>,
    census: &Census,
    fleet: &Fleet,
) {
    let text = release.manifest.definition.as_deref().unwrap_or_default();
    if !release.definition.is_settings() || !is_directory(release.component(), text) {
        return;
    }
    let readership = Readership::new(release.component(), release.audience(), census, fleet, &[]);
    if let Some(what) = readership.describe_strangers(paths(files)) {
        let remedy =
            "unless that is meant, run `swell config publish` with --class or --label, and then rotate them";
        findings.add(CHECK, Level::Warning, what, remedy);
    }
}
