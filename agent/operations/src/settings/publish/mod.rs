//! Builds a folder of settings, and takes it along the path in [`crate::publishing`], in one step.

mod base;
mod drafting;
mod edit;
mod report;
mod restarts;

use std::path::PathBuf;

use groundswell_explain::outline::Outline;
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::audiences::describe;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::keys::AnySigner;
use groundswell_release::problem::Problem;
use groundswell_release::signers::choose_signers;

pub use self::base::Published;
pub(crate) use self::base::check_base;
use self::drafting::Basis;
pub use self::edit::Edit;
pub(super) use self::edit::{EditedFile, exceptions};
pub use self::report::PublishReport;
use self::restarts::Restarts;
use super::folder::Settings;
use crate::catalog::{Agent, newest_documents};
use crate::context::Context;
use crate::following::{Naming, Until};
use crate::operation::Operation;
use crate::publishing::{self, Origin, Publication, Terms, distinct, follow};
use crate::release::build::Draft;
use crate::release::scratch::Scratch;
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
    basis: Basis,
    /// Nothing is built if the plan is going to refuse it.
    built: Option<Built>,
}

struct Built {
    publication: Publication,
    fleet: FleetBundle,
    note: Published,
    /// These came up while it was built.
    warnings: Vec<String>,
    restarts: Option<Restarts>,
    /// If it is new, it is saved once the release is signed.
    secrets_key: SecretsKey,
    _scratch: Scratch,
}

impl Operation for PublishSettings<'_> {
    type Facts = Facts;
    type Plan = Outline;
    type Outcome = PublishReport;

    fn gather(&self, _: &Context) -> Result<Facts, Problem> {
        let Self { settings, options, edit } = *self;
        let context = &settings.context;
        let component = settings.component()?;
        let daemon = context.daemon()?;
        let fleet = newest_documents(context.directory.read_bundle()?, &daemon)?;
        let status = daemon.status()?;

        let agent = Agent { daemon: &daemon, node: &status.node };
        let basis = Basis::read(component, self, agent)?;
        let Ok(audience) = basis.audience(options, edit) else { return Ok(Facts { basis, built: None }) };

        let scratch = Scratch::temporary()?;
        let draft = Draft {
            out: Some(scratch.path().join("release")),
            ..basis.draft(self, audience, &fleet, agent)?
        };
        let built = draft.build(Some(&daemon), context)?;
        let release = built.output.release;
        let note = Published { everywhere: draft.everywhere, ..Published::of(&release, draft.encrypt) };

        let restarts = Restarts::gather(release.manifest(), agent, context)?;

        let terms = Terms { origin: Origin::New, force: options.force, what: UNPUBLISHED.to_owned() };
        let publication = Publication::check(release.into(), terms, &fleet, &status, context)?;
        let built = Built {
            publication,
            fleet,
            note,
            warnings: built.warnings,
            restarts,
            secrets_key: draft.secrets_key,
            _scratch: scratch,
        };
        Ok(Facts { basis, built: Some(built) })
    }

    fn plan(&self, facts: &Facts) -> Result<Outline, Problem> {
        let audience = facts.basis.audience(self.options, self.edit)?;
        let Built { publication, note, warnings, restarts, .. } =
            facts.built.as_ref().expect("BUG: it was not refused");
        let mut outline = publication.outline();
        outline.steps.push(format!(
            "{} {} is rolled out to {}",
            note.component,
            note.version,
            describe(&audience)
        ));
        outline.downtime.extend(restarts.iter().flat_map(Restarts::downtime));
        outline.warnings = distinct(warnings.iter().cloned().chain(outline.warnings));
        outline.warnings.retain(|warning| !outline.risks.contains(warning));
        Ok(outline)
    }

    fn apply(&self, plan: &Outline, facts: &mut Facts, _: &Context) -> Result<PublishReport, Problem> {
        let context = &self.settings.context;
        let Built { publication, fleet, note, secrets_key, .. } =
            facts.built.as_mut().expect("BUG: it has a plan");
        let warnings = [plan.warnings.as_slice(), &plan.risks].concat();
        let mut report =
            PublishReport::new(note.clone(), publication.set().releases()[0].manifest(), warnings);
        publication.sign(&signing_keys(fleet, context)?)?;
        secrets_key.save(context)?;
        // No command shows this plan beforehand, and the report may come only after the rollout.
        for line in &plan.downtime {
            context.observer.say(line);
        }
        report.unsigned = publication.ship(context)?.directory().cloned();
        if let Err(Problem { what, why, .. }) = note.write(&self.settings.published_path()) {
            report.warnings.push(format!("the next publication will need --replace: {what}: {why}"));
        }

        if self.options.wait && report.unsigned.is_none() {
            report.record_end(follow(&[note.rollout], Until::End, Naming::InBundles, context));
        }
        Ok(report)
    }
}

/// Opens no more of the fleet directory's keys than must sign, and refuses too few. Settings are often published by a timer,
/// which can neither unlock a further key nor fetch another signer.
fn signing_keys(fleet: &FleetBundle, context: &Context) -> Result<Vec<AnySigner>, Problem> {
    let policy = fleet.newest_policy();
    let mut keys = publishing::keys(fleet, context)?;
    // Which limited key fits is known only with the release.
    if context.has_named_keys() || keys.iter().any(|key| policy.limit_of(&key.public()).is_some()) {
        return Ok(keys);
    }
    let signers = choose_signers(policy, RoleName::Release, &keys, "cannot sign the settings")?;
    let chosen = Vec::from_iter(signers.iter().map(|key| key.public()));
    keys.retain(|key| chosen.contains(&key.public()));
    Ok(keys)
}
