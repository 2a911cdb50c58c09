//! `swell fleet restore`: brings a fleet back from a surviving machine, a backup, or both.

use std::collections::BTreeSet;
use std::path::Path;

use groundswell_api::calls::request;
use groundswell_application::Fleet;
use groundswell_explain::Wording;
use groundswell_explain::outline::Outline;
use groundswell_protocol::node::record::Ending;
use groundswell_protocol::node::status::Status;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::policy::RoleName;
use groundswell_release::bundle::FleetBundle;
use groundswell_release::fleet::FleetDirectory;
use groundswell_release::joining::admitted::Admitted;
use groundswell_release::problem::Problem;
use groundswell_release::rollback::PastRelease;
use groundswell_state::backup::BackupFolder;
use groundswell_state::backup::s3::Extent;
use groundswell_state::copies::RESTORING_RING;
use groundswell_state::restore_points::At;
use groundswell_units::formatting::{literal, shell_word};

use super::orders::MissingOrders;
use super::outcome::{Aftermath, Recovered, releases_run_by};
use super::pairing::Losses;
use super::reseal;
use super::serving::Scope;
use super::succession::{Lost, Resources, Roster, Succession};
use super::upload::upload_releases;
use crate::backups::{OpenBackup, Place, at_text, backup_error};
use crate::catalog::{Agent, model};
use crate::context::Context;
use crate::copies::RecoveryKey;
use crate::fleet::agent;
use crate::fleet::departures::expected_state;
use crate::fleet::documents::Documents;
use crate::fleet::editor::Editor;
use crate::members::list;
use crate::operation::{Operation, Plan};
use crate::risks::Risk;
use crate::secrets_key::SecretsKey;

/// Its context must be [`Context::without_parents`], and [`Self::prepare`] comes first.
#[derive(Default)]
pub struct Restore {
    pub place: Option<Place>,
    pub at: Option<At>,
    /// Which new machine replaces which lost one, if their names differ.
    pub pairs: Vec<(String, String)>,
    pub without_state: bool,
    pub recovery: RecoveryKey,
    pub secrets_key: SecretsKey,
    /// It is fetched once, however often the fleet is asked.
    pub backup: Option<OpenBackup>,
    /// What the backup, or else the agent, has for the fleet directory.
    pub documents: Option<Documents>,
}

pub enum Readiness {
    /// The operator has yet to put keys into the directory, or to name an agent. It is to get this bundle.
    DirectoryOnly(Box<FleetBundle>),
    Ready,
}

pub struct Facts {
    situation: Situation,
    orders: Result<MissingOrders, Problem>,
    wording: Wording,
    /// Applying takes it, since its lock must not outlast the changes.
    editor: Option<Editor>,
}

pub(super) struct Situation {
    pub(super) losses: Losses,
    /// The audiences of the completed releases, in the fleet and in the backup.
    pub(super) audiences: Vec<Select>,
    /// The releases that the members which are left know of.
    pub(super) survivors: Result<Option<Fleet>, Problem>,
    /// Whether the secrets can be handed over.
    pub(super) secrets: Result<(), Problem>,
    pub(super) accepts_loss: bool,
}

pub struct RestorePlan {
    pub succession: Succession,
    outline: Outline,
}

impl Plan for RestorePlan {
    fn outline(&self) -> Outline {
        self.outline.clone()
    }
}

pub struct Restored {
    pub recovered: Recovered,
    /// A line that says which agent the directory remembers now, or nothing.
    pub remembered: String,
}

impl Restore {
    /// Opens the backup, and reads its documents, or else the agent's. It changes no machine and no fleet directory.
    pub fn prepare(&mut self, scratch: &Path, context: &Context) -> Result<Readiness, Problem> {
        let directory = &context.directory;
        let is_ready = directory.bundle_path().exists() && context.has_agent()?;
        let extent = if is_ready { Extent::All } else { Extent::Documents };
        let documents = if let Some(place) = &self.place {
            let backup = place.open(self.at, extent, scratch, &self.recovery, context)?;
            let OpenBackup { folder, contents, .. } = &*self.backup.insert(backup);
            Documents {
                bundle: folder.bundle(contents).map_err(backup_error)?,
                names: contents.machines.clone(),
            }
        } else {
            Documents { bundle: context.daemon_for_new_directory()?.bundle()?, names: Admitted::default() }
        };
        let Documents { bundle, .. } = documents.added_to(directory)?;
        self.documents = Some(documents);
        Ok(if is_ready { Readiness::Ready } else { Readiness::DirectoryOnly(Box::new(bundle)) })
    }

    /// Takes the place of the operation if only the directory can be restored.
    pub fn write_directory(&self, directory: &FleetDirectory) -> Result<(), Problem> {
        self.documents.as_ref().expect("BUG: a restore is prepared first").write(directory)?;
        self.write_exported(directory)
    }

    fn write_exported(&self, directory: &FleetDirectory) -> Result<(), Problem> {
        let Some(backup) = &self.backup else { return Ok(()) };
        directory.merge_exported(&backup.contents.exported)
    }

    fn folder(&self) -> Option<&BackupFolder> {
        self.backup.as_ref().map(|backup| &backup.folder)
    }

    /// Decides what becomes of each machine, or refuses.
    pub(super) fn arrange(&self, situation: &Situation) -> Result<Succession, Problem> {
        let losses = &situation.losses;
        let mut succession = losses.pair(&self.pairs)?;
        keep_last_machines(&mut succession, &situation.audiences, &losses.roster);
        if !self.without_state {
            check_state_is_taken(&succession)?;
            succession.check_complete(&losses.uncopied)?;
            if let Some(fleet) = situation.survivors.as_ref().map_err(Problem::clone)? {
                check_survivors_have_copies(&succession, fleet, &losses.roster.status)?;
            }
        }
        succession.check()?;
        succession.check_current(situation.accepts_loss)?;
        situation.secrets.clone()?;
        Ok(succession)
    }
}

impl Operation for Restore {
    type Facts = Facts;
    type Plan = RestorePlan;
    type Outcome = Restored;

    fn gather(&self, context: &Context) -> Result<Facts, Problem> {
        let editor = Editor::connect(self.documents.as_ref(), context)?;
        let status = &editor.status.node;
        if let Some((at, place)) = self.at.zip(self.place.as_ref()) {
            let _spinner = context.observer.spinner("asking the members");
            check_no_data_stays(&editor, self.folder(), at, place)?;
        }
        let mut situation = Situation {
            losses: Losses::find(&editor, self.backup.as_ref(), self.at, &self.recovery, context)?,
            audiences: completed_audiences(&editor, self.backup.as_ref())?,
            survivors: Ok(None),
            secrets: Ok(()),
            accepts_loss: context.accepts(Risk::LostData),
        };
        if editor.agent_has_documents() {
            situation.survivors = model::read(Agent { daemon: &editor.daemon, node: status }).map(Some);
        }
        let mut orders = Ok(MissingOrders::default());
        if let Some(OpenBackup { folder, contents, .. }) = &self.backup {
            situation.secrets = check_secrets_open(folder, &editor, &self.secrets_key, context);
            orders = MissingOrders::find(&contents.orders, Some(status), &editor.bundle, context);
        }
        Ok(Facts { situation, orders, wording: context.wording(status), editor: Some(editor) })
    }

    fn refresh(&self, facts: &mut Facts, context: &Context) -> Result<(), Problem> {
        let now = facts.wording.now;
        *facts = self.gather(context)?;
        facts.wording.now = now;
        Ok(())
    }

    fn plan(&self, facts: &Facts) -> Result<RestorePlan, Problem> {
        let succession = self.arrange(&facts.situation)?;
        let mut outline = succession.outline(facts.wording.now);
        for order in &facts.orders.as_ref().map_err(Problem::clone)?.orders {
            outline.steps.push(format!("repeat  {}", literal(&order.describe(&facts.wording))));
        }
        // A token that is good for too few machines is refused before anybody is asked.
        succession.record(&mut facts.situation.losses.roster.names.clone())?;
        Ok(RestorePlan { succession, outline })
    }

    fn apply(&self, plan: &RestorePlan, facts: &mut Facts, context: &Context) -> Result<Restored, Problem> {
        let succession = &plan.succession;
        let mut editor = facts.editor.take().expect("BUG: a plan is applied once");
        let folder = self.folder();
        editor.may_be_behind = !editor.agent_has_documents();
        let resources = Resources {
            context,
            daemon: &context.daemon()?,
            enrol_keys: &context.keys(RoleName::Enrol)?,
            operator_keys: None,
            recovery: &self.recovery,
            backup: folder,
        };
        succession.begin(&mut editor)?;
        self.write_exported(&context.directory)?;
        resources.run(&succession.steps(), &mut editor)?;

        let mut notes = notes_on_running_rollouts(&editor.status.node);
        let mut scope = scope_of(succession, &editor.status.node);
        // Orders and keys come first, so that no release starts with a killed flag on, or fails for want of its secrets.
        facts.orders.as_ref().map_err(Problem::clone)?.submit(&editor)?;
        let mut losses = reseal::hand_over(&editor, succession, folder, &self.secrets_key, context);
        if let Some(OpenBackup { folder, contents, .. }) = &self.backup {
            losses.extend(upload_releases(&editor, folder, contents, &*context.observer)?);
            scope.saved.extend(contents.releases.iter().filter(|release| release.is_completed()).cloned());
        }
        succession.move_replicas(&editor, &folder.map(BackupFolder::state).unwrap_or_default(), context)?;
        if matches!(self.place, Some(Place::Bucket(_))) {
            notes.push("backups go on only if one machine has [backup] in its agent.toml".to_owned());
        }
        // The agent that was remembered may be among the lost.
        let remembered = agent::remember(context);

        // The new machines have data by now, so `--at` would be refused.
        let again = if self.at.is_some() {
            "run `swell fleet restore` without a backup"
        } else {
            "run this command again"
        };
        let recovered = Aftermath { notes, losses, scope, again }.observe(editor, context)?;
        Ok(Restored { recovered, remembered })
    }
}

/// A restore answers for the whole fleet, also when an earlier run has replaced the machines.
fn scope_of(plan: &Succession, before: &Status) -> Scope {
    let mut scope =
        Scope { lost: plan.kept.iter().map(|lost| lost.named.node).collect(), ..Scope::default() };
    for (lost, new) in &plan.replaced {
        let components = releases_run_by(lost.named.node, before).into_values();
        scope.inherited.extend(components.map(|component| (new.named.node, component)));
    }
    scope
}

fn completed_audiences(editor: &Editor, backup: Option<&OpenBackup>) -> Result<Vec<Select>, Problem> {
    let done = editor.status.node.rollouts.iter().filter(|rollout| rollout.ending == Some(Ending::Done));
    let mut audiences: Vec<Select> = done.map(|rollout| rollout.select.clone()).collect();
    let Some(OpenBackup { folder, contents, .. }) = backup else { return Ok(audiences) };
    for saved in contents.releases.iter().filter(|saved| saved.is_completed()) {
        let mut facts = folder.facts(saved).map_err(backup_error)?.into_iter();
        let release = facts.find_map(|fact| PastRelease::of(fact, &editor.bundle));
        audiences.extend(release.map(|release| release.manifest.select.clone()));
    }
    Ok(audiences)
}

/// Keeps the lost machines without which a release would have none. The fleet then goes on reporting that, and
/// `swell fleet replace` can pass their labels on.
fn keep_last_machines(plan: &mut Succession, audiences: &[Select], roster: &Roster) {
    // A replaced machine stands for its successor, which gets its labels.
    let mut staying = roster.members.clone();
    staying.retain(|member| plan.retired.iter().chain(&plan.kept).all(|lost| lost.named.node != member.node));
    staying.extend(plan.admitted.iter().map(|new| new.enrolment.clone()));
    let mut audiences = audiences.to_vec();
    audiences.retain(|audience| !staying.iter().any(|member| audience.selects(member)));

    let is_last = |lost: &mut Lost| audiences.iter().any(|audience| audience.selects(&lost.enrolment));
    plan.kept.extend(plan.retired.extract_if(.., is_last));
}

/// Refuses to begin if no member is left that could hand over the secrets, and the operator's key cannot either.
fn check_secrets_open(
    backup: &BackupFolder,
    editor: &Editor,
    secrets_key: &SecretsKey,
    context: &Context,
) -> Result<(), Problem> {
    if editor.agent_has_documents() || context.accepts(Risk::LostData) {
        return Ok(());
    }
    let locked = reseal::check(backup, &editor.bundle, secrets_key, context).map_err(backup_error)?;
    let Some(why) = locked.first() else { return Ok(()) };
    let todo = format!(
        "put secrets.key into {}, or restore without those secrets with {}",
        context.directory.keys_path().display(),
        Risk::LostData
    );
    Err(Problem::refused("nothing was restored", why, todo))
}

/// Fails if the members that are left know of state on a replaced machine, and no copy of it was found.
fn check_survivors_have_copies(plan: &Succession, fleet: &Fleet, status: &Status) -> Result<(), Problem> {
    for (lost, _) in &plan.replaced {
        let expected = expected_state(&lost.enrolment, fleet, status);
        if let Some(component) = expected.iter().find(|component| !lost.has_copy_of(component)) {
            let why = format!("there is no copy of {component} on {}, so that would start empty", lost.named);
            let todo = "start the other members, name a backup, or say --without-state";
            return Err(Problem::usage("nothing was restored", why, todo));
        }
    }
    Ok(())
}

/// Refuses to go back to a time while members that answer have state, since that would stay as it is.
fn check_no_data_stays(
    editor: &Editor,
    backup: Option<&BackupFolder>,
    at: At,
    place: &Place,
) -> Result<(), Problem> {
    if !editor.agent_has_documents() {
        return Ok(());
    }
    let members = editor.members().into_iter().filter(|member| member.ring != RESTORING_RING);
    let members: Vec<_> = members.map(|member| member.node).collect();
    let saved = backup.map(BackupFolder::state).unwrap_or_default();
    let mut living = Vec::new();
    let mut components = BTreeSet::new();
    for (node, views) in editor.daemon.answers(&members, &request::State) {
        let mut own: BTreeSet<_> = views.into_iter().map(|view| view.component).collect();
        // An agent that is starting lists nothing yet.
        let heads = saved.iter().map(|found| &found.copy.head).filter(|head| head.owner == node);
        own.extend(heads.map(|head| head.component.clone()));
        if !own.is_empty() {
            living.push(editor.named(node));
            components.extend(own);
        }
    }
    if living.is_empty() {
        return Ok(());
    }

    let components: Vec<&str> = components.iter().map(ComponentName::as_str).collect();
    let why = format!(
        "this command only replaces lost machines, so the data of {} on {} would not go back to that time",
        components.join(", "),
        list(&living)
    );
    let todo = format!(
        "run `swell snapshot restore {} --at {} --backup {}`; to replace lost machines, leave out --at",
        if let [only] = components[..] { only } else { "NAME" },
        at_text(at),
        shell_word(&place.to_string())
    );
    Err(Problem::refused("nothing was restored", why, todo))
}

/// Fails if new machines would start empty while nobody takes the state of lost ones.
fn check_state_is_taken(plan: &Succession) -> Result<(), Problem> {
    let stateful: Vec<_> =
        plan.kept.iter().filter(|lost| !lost.state.is_empty()).map(|lost| lost.named.clone()).collect();
    if stateful.is_empty() || plan.admitted.is_empty() {
        return Ok(());
    }
    let new: Vec<_> = plan.admitted.iter().map(|new| new.named.clone()).collect();
    let why = format!("nobody takes the state of {}, and {} would start empty", list(&stateful), list(&new));
    Err(Problem::usage("nothing was restored", why, "match them with --pair OLD=NEW, or say --without-state"))
}

fn notes_on_running_rollouts(status: &Status) -> Vec<String> {
    let mut notes = Vec::new();
    for rollout in status.rollouts.iter().filter(|rollout| rollout.ending.is_none()) {
        notes.push(format!(
            "{} {} keeps its old jury: if it is held, abort it and release it again",
            rollout.component, rollout.version
        ));
    }
    notes
}
