//! Plans the removal of an application, with all that only it uses.

use std::collections::BTreeSet;

use groundswell_protocol::bounds::MANIFEST_LIST_MAX;
use groundswell_protocol::trust::census::Enrolment;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::{ComponentName, to_note};
use groundswell_release::definition::needs_of;
use groundswell_release::problem::Problem;
use groundswell_settings::{certificates, variables};

use crate::application::Application;
use crate::fleet::{Fleet, environment};
use crate::release::{Release, Stage};
use crate::volumes;

pub struct Request<'a> {
    pub name: &'a ComponentName,
    pub audience: &'a Select,
    /// Its state, variables and secrets go too.
    pub purge: bool,
    /// A volume that another service goes on using may lose its backups.
    pub ends_backups: bool,
    pub note: Option<&'a str>,
}

/// A release that takes a component off its machines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Removal {
    pub component: ComponentName,
    pub audience: Select,
    /// It is a further process of this one.
    pub application: Option<ComponentName>,
    pub purges: bool,
    pub note: String,
}

impl Removal {
    /// Ends a process that its application does not have any more.
    pub fn of_process(component: &ComponentName, application: &ComponentName, audience: &Select) -> Self {
        let note = format!("removes it, since {application} has no such process now; its state stays");
        Self { application: Some(application.clone()), ..Self::new(component, audience.clone(), &note) }
    }

    fn new(component: &ComponentName, audience: Select, note: &str) -> Self {
        Self { component: component.clone(), audience, application: None, purges: false, note: to_note(note) }
    }

    /// Returns the text of its `component.toml`.
    pub fn definition(&self) -> String {
        let how = if self.purges { "purge" } else { "keep_state" };
        let mut text = format!("removed = \"{how}\"\n");
        if let Some(application) = &self.application {
            text += &format!("application = \"{application}\"\n");
        }
        text
    }
}

#[derive(Debug, Default)]
pub struct Plan {
    /// Each comes before what it uses.
    pub removals: Vec<Removal>,
    /// They name what stays.
    pub warnings: Vec<String>,
}

pub fn plan(fleet: &Fleet, request: &Request<'_>) -> Result<Plan, Problem> {
    let Request { name, audience, purge, .. } = *request;
    let application = fleet.application(name, audience);
    // The name may also be that of a single part of an application.
    let named = fleet.installed(name, audience);
    request.check_removable(&named, &application)?;

    let mut plan = Plan::default();
    for releases in application.processes.values().chain([&named]) {
        // A process that has ended still has its state.
        let Some(release) = releases.iter().find(|release| purge || !release.is_removal()) else { continue };
        plan.removals.push(Removal {
            application: release.definition.application.clone(),
            purges: purge,
            ..Removal::new(release.component(), audience.clone(), &request.note())
        });
    }
    request.check_unneeded(fleet, &plan)?;

    let uses = Uses::after(&plan, fleet, audience);
    plan.add_settings(fleet, request, &application, &uses);
    plan.add_certificates(fleet, &uses);
    if plan.removals.len() > MANIFEST_LIST_MAX {
        for Removal { component, audience, .. } in plan.removals.split_off(MANIFEST_LIST_MAX) {
            let options = fleet.options_for(&audience);
            plan.warnings.push(format!("one part stays: run `swell component remove {component}{options}`"));
        }
    }
    if plan.removals.is_empty() {
        return Err(request.absent());
    }
    Ok(plan)
}

/// Which settings and host names are given up, and which are still used.
#[derive(Default)]
struct Uses<'a> {
    ending_hosts: BTreeSet<String>,
    staying_hosts: BTreeSet<String>,
    /// Each comes with an environment in which it is still read.
    staying_settings: BTreeSet<(ComponentName, &'a str)>,
}

impl<'a> Uses<'a> {
    fn after(plan: &Plan, fleet: &'a Fleet, audience: &Select) -> Self {
        let mut uses = Self::default();
        for component in fleet.components() {
            let mut machines: Vec<_> = fleet.machines(&Select::default()).collect();
            for release in
                fleet.releases(component).iter().filter(|release| release.stage != Stage::Abandoned)
            {
                let own = machines.iter().copied().filter(|machine| release.audience().selects(machine));
                let (ending, staying): (Vec<_>, Vec<_>) =
                    own.partition(|machine| plan.removes(component) && audience.selects(machine));
                uses.add(release, &ending, &staying);
                // A rollout may still be stopped, and then the release before it goes on.
                if release.stage == Stage::Done {
                    machines.retain(|machine| !release.audience().selects(machine));
                }
            }
        }
        uses
    }

    fn add(&mut self, release: &Release, ending: &[&Enrolment], staying: &[&'a Enrolment]) {
        for site in release.definition.sites(release.audience()) {
            if staying.iter().any(|machine| site.audience.selects(machine)) {
                self.staying_hosts.insert(site.host.name);
            } else if ending.iter().any(|machine| site.audience.selects(machine)) {
                self.ending_hosts.insert(site.host.name);
            }
        }
        let variables = variables::read_by(release.component(), &release.definition);
        for settings in release.definition.config.iter().chain(&variables) {
            self.staying_settings
                .extend(staying.iter().map(|machine| (settings.clone(), machine.ring.as_str())));
        }
    }
}

impl Plan {
    fn removes(&self, component: &ComponentName) -> bool {
        self.removals.iter().any(|removal| removal.component == *component)
    }

    /// Purges the variables and the sealed values that lose their last reader, or says that they stay.
    fn add_settings(
        &mut self,
        fleet: &Fleet,
        request: &Request<'_>,
        application: &Application<'_>,
        uses: &Uses<'_>,
    ) {
        let name = request.name;
        let mut read: BTreeSet<_> =
            application.running().flat_map(|release| &release.definition.config).collect();
        read.extend(application.variables.iter().map(|release| release.component()));

        for settings in read {
            let Some(audience) = unread(fleet, settings, request.audience, uses) else { continue };
            let is_variables = application.variables.iter().any(|release| release.component() == settings);
            let is_own = is_variables
                || fleet.installed(settings, &audience).iter().all(|release| release.is_sealed_values());
            if is_own && request.purge {
                let note = format!("removes the variables and secrets of {name}");
                self.removals.push(Removal { purges: true, ..Removal::new(settings, audience, &note) });
            } else if is_variables {
                self.warnings.push(format!(
                    "the variables and secrets of {name} stay, until it is removed with --purge"
                ));
            } else {
                let options = fleet.options_for(&audience);
                self.warnings
                    .push(format!("its settings stay, until `swell component remove {settings}{options}`"));
            }
        }
    }

    /// Removes each supplied certificate that no other application, path or environment goes on using.
    fn add_certificates(&mut self, fleet: &Fleet, uses: &Uses<'_>) {
        for host in uses.ending_hosts.difference(&uses.staying_hosts) {
            let component = certificates::component_of(host);
            if let Some(audience) = holders(fleet, &component, &Select::default()) {
                let note = "removes it, since nothing uses its host name now";
                self.removals.push(Removal::new(&component, audience, note));
            }
        }
    }
}

/// Returns the machines that have these settings, in those environments of the audience where nothing reads them any more.
fn unread(fleet: &Fleet, settings: &ComponentName, audience: &Select, uses: &Uses<'_>) -> Option<Select> {
    let all = fleet.environments(audience);
    let mut unread = all.clone();
    unread.retain(|ring| !uses.staying_settings.contains(&(settings.clone(), *ring)));
    if audience.is_everybody() && unread == all {
        return holders(fleet, settings, audience);
    }
    unread.retain(|ring| holders(fleet, settings, &environment(ring)).is_some());
    if unread.is_empty() {
        return None;
    }
    holders(
        fleet,
        settings,
        &Select { rings: unread.into_iter().map(str::to_owned).collect(), ..Select::default() },
    )
}

/// Returns an audience with all machines `within` that have the component, if there are any.
fn holders(fleet: &Fleet, component: &ComponentName, within: &Select) -> Option<Select> {
    let mut installed = fleet.installed(component, within);
    installed.retain(|release| !release.is_removal());
    match installed[..] {
        [] => None,
        [only] => only.audience().intersection(within),
        _ => Some(within.clone()),
    }
}

impl Request<'_> {
    fn check_removable(&self, named: &[&Release], application: &Application<'_>) -> Result<(), Problem> {
        let is_gone =
            named.iter().all(|release| release.is_removal()) && application.running().next().is_none();
        if is_gone && !self.purge {
            if !named.is_empty() {
                let todo = "--purge deletes its state, and `swell rollback` brings it back";
                return Err(self.refused("it is removed already", todo));
            }
            if application.variables.iter().any(|release| !release.is_removal()) {
                return Err(Problem::not_found(
                    self.what(),
                    "it has only variables",
                    "--purge removes those",
                ));
            }
        }

        if self.name.as_str() == "swell" {
            let todo = "`swell rollback swell installed` returns to each machine's installed program";
            return Err(self.refused("it is the agent", todo));
        }
        let mut installs = named.iter().map(|release| &release.definition.installs);
        let changes_machine = installs.any(|installs| installs.needs_reboot() || installs.is_machine_wide());
        if changes_machine {
            let todo = "remove it with each machine's own tools";
            return Err(self.refused("it is installed outside its own directories", todo));
        }
        Ok(())
    }

    fn check_unneeded(&self, fleet: &Fleet, plan: &Plan) -> Result<(), Problem> {
        for other in fleet.components().filter(|other| !plan.removes(other)) {
            for release in fleet.present(other, self.audience) {
                if needs_of(&release.manifest)
                    .iter()
                    .any(|need| plan.removes(&need.component) && !need.optional)
                {
                    let todo = format!("remove {other} first, or deploy it without that need");
                    return Err(self.refused(&format!("{other} needs it"), &todo));
                }
                self.check_unshared(release, plan)?;
            }
        }
        Ok(())
    }

    /// Refuses to end the backups of a volume that `other` goes on using, or to delete it.
    fn check_unshared(&self, other: &Release, plan: &Plan) -> Result<(), Problem> {
        let borrowed = volumes::borrowed(&other.definition);
        let Some((owner, name)) = borrowed.into_iter().find(|(owner, _)| plan.removes(owner)) else {
            return Ok(());
        };
        // The owner may need `other` in turn, and then neither could go first.
        if self.ends_backups && !self.purge {
            return Ok(());
        }
        let user = other.component();
        let fate = if self.purge { "be deleted" } else { "have no backups" };
        let why = format!("{user} uses its volume {name}, which would {fate}");
        let todo = format!(
            "keep it, or {}. If {user} is to go too, remove that first, or this with --accept lost-data and without --purge",
            volumes::how_to_move(owner, name, user)
        );
        Err(self.refused(&why, &todo))
    }

    fn note(&self) -> String {
        let effect = if self.purge {
            "removes it, and DELETES its state and snapshots"
        } else {
            "removes it, and keeps its state"
        };
        match self.note {
            Some(note) => format!("{effect}: {note}"),
            None => effect.to_owned(),
        }
    }

    fn what(&self) -> String {
        format!("cannot remove {}", self.name)
    }

    fn absent(&self) -> Problem {
        Problem::not_found(self.what(), "these machines have no release of it", "see `swell status`")
    }

    fn refused(&self, why: &str, todo: &str) -> Problem {
        Problem::refused(self.what(), why, todo)
    }
}
