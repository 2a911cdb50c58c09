//! Builds a folder of settings, and takes it along the path in [`crate::publishing`], in one step.

mod base;
mod drafting;
mod edit;
mod report;

use std::path::PathBuf;

use groundswell_explain::outline::Outline;
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::manifest::Select;
use groundswell_release::audiences::describe;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::problem::Problem;
use tempfile::TempDir;

pub use self::base::{Published, check_base};
use self::drafting::Drafter;
pub use self::edit::Edit;
pub(super) use self::edit::{EditedFile, exceptions};
pub use self::report::PublishReport;
use super::folder::Settings;
use crate::catalog::{Agent, newest_documents};
use crate::context::Context;
use crate::following::{Naming, Until};
use crate::operation::{Operation, Plan};
use crate::publishing::follow::follow;
use crate::publishing::{self, Origin, Publication, Signatures, Terms};
use crate::release::build::Draft;
use crate::secrets_key::SecretsKey;

const UNPUBLISHED: &str = "the settings were not published";

/// How a folder of settings is released.
#[derive(Clone, Debug)]
pub struct PublishOptions {
    /// If it selects everybody, the machines of the last publication are meant.
    pub audience: Select,
    /// All machines of the audience's environments are meant, so they may all read its secrets.
    pub everywhere: bool,
    /// The rollout is followed to its end.
    pub wait: bool,
    pub plan: Option<PathBuf>,
    pub lane: Option<Lane>,
    pub note: Option<String>,
    /// Without it, the sequence is the version.
    pub version: Option<String>,
    /// It goes on although the fleet has a release that the folder is not based on.
    pub replace: bool,
    pub force: bool,
    pub secrets_key: SecretsKey,
}

/// The request to build, sign and publish a folder. It works with the folder's own context.
pub struct PublishSettings<'a> {
    pub settings: &'a Settings,
    pub options: &'a PublishOptions,
    /// The change that the same command has just made to the folder.
    pub edit: Option<&'a Edit>,
}

pub struct Facts {
    publication: Publication,
    fleet: FleetBundle,
    note: Published,
    /// These came up while it was built.
    warnings: Vec<String>,
    _scratch: TempDir,
}

pub struct SettingsPlan(Outline);

impl Plan for SettingsPlan {
    fn outline(&self) -> Outline {
        self.0.clone()
    }
}

impl Operation for PublishSettings<'_> {
    type Facts = Facts;
    type Plan = SettingsPlan;
    type Outcome = PublishReport;

    fn gather(&self, _: &Context) -> Result<Facts, Problem> {
        let Self { settings, options, edit } = *self;
        let context = &settings.context;
        let component = settings.component()?;
        let daemon = context.daemon()?;
        let fleet = newest_documents(context.directory.read_bundle()?, &daemon)?;
        let status = daemon.status()?;

        let agent = Agent { daemon: &daemon, node: &status.node };
        let drafter = Drafter { options, settings, component: &component, fleet: &fleet, agent };
        let scratch = tempfile::tempdir().map_err(|error| Problem::writing(&std::env::temp_dir(), &error))?;
        let draft = Draft { out: Some(scratch.path().join("release")), ..drafter.draft(edit)? };
        let built = draft.build(Some(&daemon), context)?;
        let release = built.output.release;
        let note = Published { everywhere: draft.everywhere, ..Published::of(&release, draft.encrypt) };

        let terms = Terms { origin: Origin::New, force: options.force, what: UNPUBLISHED.to_owned() };
        let publication = Publication::check(release.into(), terms, &fleet, &status, context)?;
        Ok(Facts { publication, fleet, note, warnings: built.warnings, _scratch: scratch })
    }

    fn plan(&self, facts: &Facts) -> Result<SettingsPlan, Problem> {
        let Published { component, version, select, .. } = &facts.note;
        let mut outline = facts.publication.outline();
        outline.steps.push(format!("{component} {version} is rolled out to {}", describe(select)));
        outline.warnings.retain(|warning| !facts.warnings.contains(warning));
        outline.warnings.splice(..0, facts.warnings.iter().cloned());
        outline.warnings.retain(|warning| !outline.risks.contains(warning));
        outline.warnings.dedup();
        Ok(SettingsPlan(outline))
    }

    fn apply(&self, plan: &SettingsPlan, facts: &mut Facts, _: &Context) -> Result<PublishReport, Problem> {
        let context = &self.settings.context;
        let Facts { publication, fleet, note, .. } = facts;
        let warnings = [plan.0.warnings.as_slice(), &plan.0.risks].concat();
        let mut report =
            PublishReport::new(note.clone(), publication.set().releases()[0].manifest(), warnings);
        match publication.sign(&publishing::keys(fleet, context)?)? {
            Signatures::Enough => {
                publication.publish(context)?;
            }
            Signatures::Lacking(_) => report.unsigned = Some(publication.leave_for_signers()?),
        }
        if let Err(Problem { what, why, .. }) = note.write(&self.settings.published_path()) {
            report.warnings.push(format!("the next publication will need --replace: {what}: {why}"));
        }

        if self.options.wait && report.unsigned.is_none() {
            report.record_end(follow(&[note.rollout], Until::End, Naming::InBundles, context));
        }
        Ok(report)
    }

    fn refresh(&self, facts: &mut Facts, _: &Context) -> Result<(), Problem> {
        facts.publication.recheck(&self.settings.context)
    }
}
