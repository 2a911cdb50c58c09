//! `swell deploy --same-as`: releases the very bytes that are done in another environment, fetched from its machines.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use groundswell_application::promotion::{NoOriginal, original_rollout};
use groundswell_application::variables::environments_by_size;
use groundswell_project::credentials;
use groundswell_project::image::BUILT_PREFIX;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::node::Status;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences;
use groundswell_release::build::PlatformTree;
use groundswell_release::contents::credentials::unasked;
use groundswell_release::definition::{Definition, ImageSource, keep_closed};
use groundswell_release::problem::Problem;
use groundswell_settings::variables::component_of;
use groundswell_units::formatting::truncated_list;

use super::code::cached_layers;
use super::parts::Parts;
use super::session::Session;
use super::{ProjectRequest, UNDEPLOYED};
use crate::catalog::predecessors::Predecessors;
use crate::catalog::released_files::{LocalFiles, ReleasedFiles};
use crate::catalog::variables::Record;
use crate::catalog::{definition_of, title_of};
use crate::following::is_failing;
use crate::risks::Risk;

const NAMES_SHOWN: usize = 20;

/// The release that is done in the other environment.
pub(super) struct Original<'a> {
    pub(super) manifest: Arc<Manifest>,
    /// Each platform comes with its files.
    builds: Vec<(String, ReleasedFiles<'a>)>,
}

/// Where a promoted release was found.
pub(super) struct Promoted {
    component: ComponentName,
    machines: Select,
    rollout: RolloutId,
}

impl Promoted {
    /// Fails if those machines have been given another release since, such as a rollback.
    pub(super) fn check_still_done(&self, status: &Status) -> Result<(), Problem> {
        let now = original_rollout(status, &self.component, &self.machines, is_failing);
        if now.is_ok_and(|rollout| rollout == self.rollout) {
            return Ok(());
        }
        let why =
            format!("{} has changed in {} meanwhile", self.component, audiences::describe(&self.machines));
        Err(refused(why, "see `swell rollout list`, then try again"))
    }
}

impl<'a> Parts<'a> {
    /// Adds the component as it is done in `environment`, with the settings that the project has now. `written` is the
    /// project's definition.
    pub(super) fn add_same(
        &mut self,
        component: &ComponentName,
        environment: &str,
        written: Option<&Definition>,
        request: &ProjectRequest,
    ) -> Result<(), Problem> {
        let original = self.find_original(component, environment)?;
        let trees = original.fetch(self.session)?;
        let manifest = &original.manifest;
        let definition = definition_of(manifest).unwrap_or_default();
        if let Some(application) = &definition.application {
            return Err(refused(
                format!("{component} is a process of {application}"),
                "deploy the whole application",
            ));
        }
        self.refuse_taken(component, &definition)?;
        if let Some(written) = written {
            refuse_wider_ports(manifest, written, environment)?;
        }
        self.refuse_lost_failover(manifest, written, environment)?;
        let project = request.has_definition_file().then_some(request.folder.as_path());
        self.refuse_built_in(manifest, environment, &trees, project)?;
        refuse_credentials(&trees, &definition, &request.folder, environment)?;
        self.add_project_settings(&definition, request)?;
        self.name_lacking_variables(component, &definition, environment)?;

        let scanned = self.scan(component, &trees)?;
        let Some(mut code) = self.changed_code(component, &definition, trees, scanned)? else {
            return Ok(());
        };
        if code.digest() != manifest.tree {
            let why = "this disk does not keep its files as they were";
            let todo = "set $TMPDIR to a case-sensitive file system";
            return Err(Problem::local(UNDEPLOYED, why, todo));
        }
        code.draft.version = manifest.version.clone();
        code.draft.kind = Some(manifest.kind);
        code.draft.no_definition = manifest.definition.is_none();
        code.draft.note = self.options.note.clone().unwrap_or_else(|| manifest.note.clone());
        self.build_code(code)?;
        Ok(())
    }

    /// Refuses a release without `failover`, if the project asks for that, or the machines that it is to go to have it.
    pub(super) fn refuse_lost_failover(
        &self,
        original: &Manifest,
        written: Option<&Definition>,
        environment: &str,
    ) -> Result<(), Problem> {
        let has_failover = |definition: &Definition| definition.failover().is_some();
        let keeps_it = definition_of(original).as_ref().is_some_and(has_failover);
        if keeps_it || self.session.context.accepts(Risk::LostFailover) {
            return Ok(());
        }
        let replaced = self.session.model.done(&original.component, &self.audience);
        let other = if written.is_some_and(has_failover) {
            "the project"
        } else if replaced.iter().any(|release| has_failover(&release.definition)) {
            "the release that it would replace"
        } else {
            return Ok(());
        };
        let why = format!("{} in {environment} has no `failover`, and {other} has", title_of(original));
        let todo = format!(
            "deploy it to {environment} with `failover` first, which works on one machine too; or add {}",
            Risk::LostFailover
        );
        Err(refused(why, &todo))
    }

    /// Warns of the variables that the application was tried with in `origin`, and would now run without.
    fn name_lacking_variables(
        &mut self,
        application: &ComponentName,
        definition: &Definition,
        origin: &str,
    ) -> Result<(), Problem> {
        let session = self.session;
        let Some(component) = component_of(application) else { return Ok(()) };
        if !session.components().contains(&component) {
            return Ok(());
        }
        let record = Record::read(&component, session.agent(), &session.fleet)?;
        let tried = record.variables(&groundswell_application::environment(origin))?;

        for target in environments_by_size(&session.model, &self.audience) {
            let own = record.variables(&target)?;
            let is_given =
                |name: &String| own.contains_key(name) || definition.environment.contains_key(name);
            let lacking: Vec<&String> = tried.keys().filter(|name| !is_given(name)).collect();
            if lacking.is_empty() {
                continue;
            }
            self.contents.warnings.push(format!(
                "{application} will run in {} without {} of {origin}: set what it needs with `swell env set {application}{}`",
                target.rings.concat(),
                truncated_list(&lacking, NAMES_SHOWN),
                audiences::options(&target)
            ));
        }
        Ok(())
    }

    /// Finds the release that is done in `environment`, and adds a warning if a later one was stopped there.
    pub(super) fn find_original(
        &mut self,
        component: &ComponentName,
        environment: &str,
    ) -> Result<Original<'a>, Problem> {
        let session = self.session;
        let whole = groundswell_application::environment(environment);
        session.require_members(whole.clone())?;
        // The options choose where it goes, and the other environment need not have such machines.
        let alike = Select { rings: whole.rings.clone(), ..self.audience.clone() };
        let has_alike = audiences::members(&session.node, &alike).next().is_some();
        let there = if has_alike { alike } else { whole };
        let rollout = original_rollout(&session.node, component, &there, is_failing)
            .map_err(|reason| no_original(reason, component, &there, environment))?;
        for newest in audiences::newest_for_members(&session.node, component, &there, |_| true) {
            if newest.rollout != rollout {
                self.contents.warnings.push(format!(
                    "{component} {} was stopped in {environment}, so this is the version before it",
                    newest.version
                ));
            }
        }

        let Some(original) = Original::open(rollout, &session.predecessors(component, &there)) else {
            let why = format!("no machine that answers has the files of {component} in {environment}");
            return Err(refused(why, "start one, or deploy it from its project"));
        };
        let (_, files) = &original.builds[0];
        if files.is_encrypted() {
            let why = format!("{component} is encrypted for {environment}");
            return Err(refused(why, "deploy it from its project"));
        }
        self.contents.promoted.push(Promoted { component: component.clone(), machines: there, rollout });
        Ok(original)
    }
}

impl<'a> Original<'a> {
    pub(super) fn open(rollout: RolloutId, current: &Predecessors<'a>) -> Option<Self> {
        let release =
            current.in_force.iter().find(|release| release.rollout == rollout && !release.withdrawn)?;
        let mut builds = Vec::new();
        for build in release.manifest.all_builds() {
            let files = current.holders.open_for(release, &build.platform)?;
            builds.push((build.platform, files));
        }
        Some(Self { manifest: release.manifest.clone(), builds })
    }

    /// Writes each build into a new tree of the session.
    pub(super) fn fetch(&self, session: &Session) -> Result<Vec<PlatformTree>, Problem> {
        let progress = session.context.observer.meter();
        let mut trees = Vec::new();
        for (platform, files) in &self.builds {
            let path = session.new_tree();
            let local = LocalFiles { cached: cached_layers(files), by_digest: BTreeMap::new() };
            let show = |done| progress.set_bytes("fetching its files", done, Some(files.tree.bytes()));
            if let Err(error) = files.write(&path, &local, &show) {
                let why = format!("{} was not fetched: {error}", title_of(&self.manifest));
                return Err(Problem::local(UNDEPLOYED, why, "try again"));
            }
            trees.push(PlatformTree { platform: platform.clone(), path });
        }
        Ok(trees)
    }
}

/// Refuses a release that admits clients which the project has closed its ports to since.
fn refuse_wider_ports(original: &Manifest, written: &Definition, environment: &str) -> Result<(), Problem> {
    let Some(text) = &original.definition else { return Ok(()) };
    let closed = keep_closed(text, &[written.clone().for_new_release()]);
    let (Ok(promoted), Ok(closed)) = (Definition::parse(text), Definition::parse(&closed)) else {
        return Ok(());
    };
    if closed.describe_narrowing(&promoted).is_some_and(|changes| changes.is_empty()) {
        return Ok(());
    }
    let why =
        format!("{} in {environment} admits more clients than the project does now", title_of(original));
    Err(refused(why, &format!("deploy the project to {environment} first")))
}

/// Refuses files with a credential that the project in `folder` does not ask for. None can be left out of a promotion.
fn refuse_credentials(
    trees: &[PlatformTree],
    definition: &Definition,
    folder: &Path,
    environment: &str,
) -> Result<(), Problem> {
    let wishes = credentials::wishes(folder, definition);
    if matches!(definition.image(), Some(ImageSource::Named(name)) if name.starts_with(BUILT_PREFIX)) {
        credentials::screen_images(trees, &wishes)?;
    }
    for tree in trees {
        let found = unasked(&tree.path, &wishes)?;
        if !found.is_empty() {
            return Err(wishes.refusal(&found, &format!("deploy it to {environment} again, without them")));
        }
    }
    Ok(())
}

/// Completes a remedy that shows a line of a definition. A promotion does not read the project's.
pub(super) fn with_way_through(mut error: Problem, promoted_from: Option<&str>) -> Problem {
    if error.is_in_definition
        && let Some(environment) = promoted_from
    {
        error.todo +=
            &format!("; --same-as takes the definition of {environment}, so deploy a change there first");
    }
    error
}

fn no_original(reason: NoOriginal, component: &ComponentName, there: &Select, environment: &str) -> Problem {
    match reason {
        NoOriginal::NotDone { version } => {
            refused(format!("{component} {version} is not done in {environment}"), "see `swell rollout wait`")
        }
        NoOriginal::Undeployed => refused(
            format!("{component} has no release for {}", audiences::describe(there)),
            "deploy it there first",
        ),
        NoOriginal::Several => refused(
            format!("{component} has several versions in {environment}"),
            "narrow it with --zone or --class",
        ),
    }
}

fn refused(why: String, todo: &str) -> Problem {
    Problem::refused(UNDEPLOYED, why, todo)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_remedy_in_the_definition_leads_through_the_other_environment() {
        let hints = |problem, from| with_way_through(problem, from).todo.contains("definition of staging");
        let replicas = refused(String::new(), "write replicas = 1").in_definition();
        assert!(hints(replicas.clone(), Some("staging")));
        assert!(!hints(replicas, None));
        assert!(!hints(refused(String::new(), "write recovery_key = KEY in agent.toml"), Some("staging")));
    }
}
