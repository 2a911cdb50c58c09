//! Gathers a Compose project: chooses each service's machines, and adds the services that have changed.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_application::compose::{Deployed, Leftover, audience_of_project, volume_owners};
use groundswell_application::homes::project::ProjectHomes;
use groundswell_application::on_same_machines;
use groundswell_application::volumes::{borrowed, how_to_move};
use groundswell_application::{Release, WRITTEN_VALUES_MARK};
use groundswell_project::BuildOutput;
use groundswell_project::compose::{
    Compose, Fleet, Mark, Service, Translated, differing_build_argument, placement,
};
use groundswell_project::container::{TreeContents, write_trees};
use groundswell_project::image::{CachedImage, Images, PullPolicy};
use groundswell_project::tools::Tools;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_protocol::trust::scope::Subject;
use groundswell_release::audiences::{self, describe};
use groundswell_release::definition::Definition;
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::DEFINITION_FILE;

use super::parts::{Contents, Parts};
use super::present_images::PresentImage;
use super::session::{ScratchLocation, Session, unclear_audience};
use super::shared_volumes::lasting_owner;
use super::takeover::Candidate;
use super::variables::building::refuse_promotion;
use super::{Options, ProjectRequest, UNDEPLOYED};
use crate::catalog::{definition_of, is_removal};
use crate::context::Context;
use crate::risks::Risk;

/// A Compose project, and the machines that its services go to.
struct Services<'a> {
    request: &'a ProjectRequest,
    session: &'a Session,
    project: &'a Compose,
    /// These services are deployed. The others stay as they are.
    chosen: Vec<&'a Service>,
    /// This is the project's audience, which each service may narrow.
    audience: Select,
    audience_by_service: BTreeMap<&'a str, Select>,
    homes: ProjectHomes,
}

/// A service with its image, and the definition that follows from both.
struct Resolved<'a> {
    service: &'a Service,
    translated: Translated,
    image: CachedImage,
}

pub(super) fn gather(
    request: &ProjectRequest,
    options: &Options,
    context: &Context,
) -> Result<(Session, Contents), Problem> {
    let name = request.component.as_ref().map(ComponentName::as_str);
    let mut project = Compose::open(&request.folder, request.definition.as_deref(), name)?;
    let session = Session::open(options.fleet, &request.folder, ScratchLocation::Cache, context)?;

    let deployed = find_deployed(&project, &session)?;
    let owners = volume_owners(&deployed);
    let component_by_service = deployed
        .iter()
        .map(|present| (present.service.clone(), present.release.component().clone()))
        .collect();
    project.keep_components(&component_by_service, &owners);

    let services = Services::new(request, options, &session, &project, &deployed)?;
    services.check_key_limits(options)?;
    let fleet = Fleet {
        machines: &|service| services.machines(service).len(),
        runs_beside: &|service, other| services.runs_beside(service, other),
        owners: owners.clone().into(),
    };

    // A translation without the images finds mistakes before anything is fetched. It must leave no owners behind.
    let rough: Vec<Translated> =
        services.chosen.iter().map(|service| project.translate_roughly(service, &fleet)).collect();
    project.check()?;
    fleet.owners.replace(owners);
    services.refuse_absent_needs(&rough)?;

    let mut parts = Parts::new(&session, options, &project.name, services.audience.clone());
    services.assign_homes(&mut parts, &rough);
    match &request.same_as {
        Some(environment) => {
            services.look_for_same(&mut parts, environment)?;
            services.add_same(&mut parts, &rough, environment)?;
        }
        None => services.add_new(&mut parts, &fleet)?,
    }
    parts.contents.warnings.splice(..0, project.check()?);
    parts.contents.warnings.extend(services.describe_leftovers(&deployed, &rough));
    parts.audience = services.audience.clone();
    parts.add_certificates(&request.folder)?;
    let contents = parts.contents;
    Ok((session, contents))
}

/// Finds the project's releases in the fleet. Refuses to take a component's name from something else.
fn find_deployed(project: &Compose, session: &Session) -> Result<Vec<Deployed>, Problem> {
    let own_mark = |release: &Release| {
        Mark::parse(release.manifest.definition.as_deref()?).filter(|mark| mark.project == project.name)
    };
    let takes_names = session.context.accepts(Risk::TakenName);
    let mut deployed = Vec::new();
    for name in session.components() {
        let is_wanted = project.services.iter().any(|service| service.component == *name);
        if !is_wanted && session.model.releases(name).iter().all(|release| own_mark(release).is_none()) {
            continue;
        }
        for release in session.in_force(name, &Select::default()) {
            if let Some(Mark { service, placed_by, .. }) = own_mark(&release) {
                let project_audience = placement::without(release.audience().clone(), &placed_by);
                let names_environment = placed_by.iter().any(|key| key == "ring");
                deployed.push(Deployed { release, service, project_audience, names_environment });
            } else if is_wanted && !takes_names && !release.is_removal() {
                let why = format!("the fleet has a component {name} that is not a service of this project");
                let todo = format!(
                    "name the project with --component, or replace that one with {}",
                    Risk::TakenName
                );
                return Err(Problem::refused(UNDEPLOYED, why, todo));
            }
        }
    }
    Ok(deployed)
}

/// Returns the audience that the options name, or else the one that the project has.
fn project_audience(
    options: &Options,
    project: &Compose,
    deployed: &[Deployed],
    session: &Session,
) -> Result<Select, Problem> {
    if options.names_audience() || deployed.is_empty() {
        let selected = session.selected(options, &project.services[0].component)?;
        if options.everywhere {
            return Ok(selected);
        }
        let before = Vec::from_iter(deployed.iter().map(|service| &service.project_audience));
        return on_same_machines(&project.name, selected, &before).map_err(|error| unclear_audience(&error));
    }
    let audience = audience_of_project(&project.name, deployed).map_err(|error| unclear_audience(&error))?;
    session.require_members(audience)
}

fn service_audience(service: &Service, whole: &Select, session: &Session) -> Result<Select, Problem> {
    let Some(audience) = service.placement.narrow(whole.clone()) else {
        let why = format!("{} names machines that are not in {}", service.name, describe(whole));
        let todo = "change its constraints, or the options that choose machines";
        return Err(Problem::usage(UNDEPLOYED, why, todo));
    };
    session
        .require_members(audience)
        .map_err(|error| Problem { why: format!("{} has no machine: {}", service.name, error.why), ..error })
}

impl<'a> Services<'a> {
    fn new(
        request: &'a ProjectRequest,
        options: &Options,
        session: &'a Session,
        project: &'a Compose,
        deployed: &[Deployed],
    ) -> Result<Self, Problem> {
        let audience = project_audience(options, project, deployed, session)?;
        let mut audience_by_service = BTreeMap::new();
        for service in &project.services {
            audience_by_service.insert(service.name.as_str(), service_audience(service, &audience, session)?);
        }
        let chosen = project.choose_services(&request.services)?;
        let homes = session.project_homes(&project.services, &audience_by_service);
        Ok(Self { request, session, project, chosen, audience, audience_by_service, homes })
    }

    fn check_key_limits(&self, options: &Options) -> Result<(), Problem> {
        let mut subjects = Vec::new();
        for service in &self.chosen {
            subjects.push(Subject::new(&self.audience_of(&service.name).rings, Some(&service.component)));
        }
        self.session.check_key_limits(options, &subjects)
    }

    fn audience_of(&self, service: &str) -> &Select {
        &self.audience_by_service[service]
    }

    fn machines(&self, service: &str) -> BTreeSet<NodeId> {
        let Some(own) = self.project.services.iter().find(|other| other.name == service) else {
            return BTreeSet::new();
        };
        self.homes.machines(&self.session.resident(&own.component, self.audience_of(service)))
    }

    fn assign_homes(&self, parts: &mut Parts<'_>, rough: &[Translated]) {
        let mut services = Vec::new();
        for service in &self.project.services {
            let index = self.chosen.iter().position(|chosen| chosen.name == service.name);
            services.push((service, self.audience_of(&service.name), index.map(|index| &rough[index])));
        }
        parts.assign_homes(&self.homes, &services);
    }

    /// Returns whether `service` runs on every machine on which `other` does.
    fn runs_beside(&self, service: &str, other: &str) -> bool {
        let machines = self.machines(service);
        if machines.len() > 1 && self.project.may_be_placed_apart(service, other) {
            return false;
        }
        machines.is_superset(&self.machines(other))
    }

    /// Returns the services that `--service` leaves out.
    fn left_out(&self) -> Vec<&'a Service> {
        let is_chosen = |service: &Service| self.chosen.iter().any(|chosen| chosen.name == service.name);
        self.project.services.iter().filter(|service| !is_chosen(service)).collect()
    }

    /// Returns the newest definition that a service's machines have, without what a build adds to the manifest's.
    fn translation_in_force(&self, service: &Service) -> Option<String> {
        let current = self.session.predecessors(&service.component, self.audience_of(&service.name));
        let release = current.in_force.iter().find(|release| !is_removal(&release.manifest))?;
        let mut text = String::from_utf8(current.holders.open(release)?.read(DEFINITION_FILE)?).ok()?;
        text.truncate(text.rfind(WRITTEN_VALUES_MARK).unwrap_or(text.len()));
        Some(text)
    }

    /// Refuses a service that would wait for one which is neither deployed nor chosen.
    fn refuse_absent_needs(&self, rough: &[Translated]) -> Result<(), Problem> {
        let mut absent = self.left_out();
        absent.retain(|service| {
            let current = self.session.predecessors(&service.component, self.audience_of(&service.name));
            current.in_force.iter().all(|release| is_removal(&release.manifest))
        });
        for (service, translated) in self.chosen.iter().zip(rough) {
            let definition = Definition::parse(&translated.definition).unwrap_or_default();
            for need in definition.needs.iter().filter(|need| !need.optional) {
                if let Some(other) = absent.iter().find(|other| other.component == need.component) {
                    let why = format!("{} depends on {}, which is not deployed", service.name, other.name);
                    return Err(Problem::refused(UNDEPLOYED, why, format!("add --service {}", other.name)));
                }
            }
        }
        Ok(())
    }

    /// Adds the services as the project has them now.
    fn add_new(&self, parts: &mut Parts<'_>, fleet: &Fleet<'_>) -> Result<(), Problem> {
        let tools = Tools::new(self.session.context.observer.clone());
        let images = Images::new(&tools)?;
        let settled = fleet.owners.borrow().clone();
        let mut services = self.resolve_services(&images, fleet)?;
        self.prefer_lasting_owners(&mut services, fleet, &settled);
        self.project.check()?;
        let candidates = services.iter().map(|Resolved { service, translated, image }| {
            let mut candidate = self.candidate(service, translated.definition.clone());
            if !self.project.is_built(service) {
                candidate.pulled = Some((image, self.project.pull_policy(service)));
            }
            candidate
        });
        parts.look_for_compose(self.request.takeover, &Vec::from_iter(candidates))?;

        let mut digests = BTreeMap::new();
        for service in self.left_out() {
            let is_followed =
                services.iter().any(|resolved| resolved.translated.follows.contains(&service.name));
            if is_followed && let Some(definition) = self.translation_in_force(service) {
                digests.insert(service.name.clone(), digest_of(&definition));
            }
        }
        link_restarts(&mut services, digests);
        for resolved in services {
            self.add_service(parts, resolved, &images)?;
        }
        // Whoever has pushed an image under the same tag would wonder.
        if parts.contents.built.is_empty() {
            parts
                .contents
                .warnings
                .extend(self.chosen.iter().filter_map(|service| self.describe_kept_image(service)));
        }
        Ok(())
    }

    fn describe_kept_image(&self, service: &Service) -> Option<String> {
        let name = self.project.image_name(service);
        let present = self.image_kept_for_data(service, &name)?;
        if self.project.is_built(service) || present.pinned == name {
            return None;
        }
        Some(format!(
            "{} keeps its image for the sake of data, even if the tag {name} has moved. To update it, name another \
             tag, or write `pull_policy: always`, or `never` for the local engine's image",
            service.name
        ))
    }

    /// Gives each new volume of a job to a service that runs on. Only their images tell which is which.
    fn prefer_lasting_owners(
        &self,
        services: &mut [Resolved<'_>],
        fleet: &Fleet<'_>,
        settled: &BTreeMap<String, ComponentName>,
    ) {
        let mut parsed = Vec::new();
        for Resolved { service, translated, .. } in &*services {
            parsed.push((*service, Definition::parse(&translated.definition).unwrap_or_default()));
        }
        let mut has_changed = false;
        for (name, owner) in &mut *fleet.owners.borrow_mut() {
            let is_meant = self
                .chosen
                .iter()
                .any(|service| service.component == *owner && self.project.configures_state(service));
            if !settled.contains_key(name)
                && !is_meant
                && let Some(lasting) = lasting_owner(owner, name, &parsed, self.session)
            {
                owner.clone_from(&lasting.component);
                has_changed = true;
            }
        }
        if has_changed {
            for resolved in services {
                resolved.translated = self.project.translate(resolved.service, &resolved.image, fleet);
            }
        }
    }

    /// Warns of what is deployed and no longer wanted, and of volumes whose owner has left the project.
    fn describe_leftovers(&self, deployed: &[Deployed], rough: &[Translated]) -> Vec<String> {
        let mut warnings = Vec::new();
        let mut needed = BTreeSet::new();
        for (service, translated) in self.chosen.iter().zip(rough) {
            let definition = Definition::parse(&translated.definition).unwrap_or_default();
            for (owner, name) in borrowed(&definition) {
                if self.project.services.iter().any(|other| other.component == *owner) {
                    continue;
                }
                let in_force = self.session.predecessors(owner, self.audience_of(&service.name)).in_force;
                let state = if in_force.iter().all(|release| is_removal(&release.manifest)) {
                    format!("has NO backups, since its owner {owner} is removed. Put that service back")
                } else {
                    format!(
                        "is backed up by {owner}, which the project does not have now. Leave that deployed"
                    )
                };
                let remedy = how_to_move(owner, name, &service.component);
                warnings.push(format!("the volume {name} of {} {state}, or {remedy}", service.name));
                needed.insert(owner.clone());
            }
        }
        let others = deployed.iter().filter(|present| !needed.contains(present.release.component()));
        warnings.extend(others.filter_map(|release| self.describe_leftover(release)));
        warnings
    }

    fn candidate<'b>(&'b self, service: &'b Service, definition: String) -> Candidate<'b> {
        let audience = self.audience_of(&service.name);
        Candidate {
            component: &service.component,
            definition,
            audience,
            machines: self.machines(&service.name),
            pulled: None,
        }
    }

    /// Looks for what Compose has of the services, as they are done in another environment.
    fn look_for_same(&self, parts: &mut Parts<'_>, environment: &str) -> Result<(), Problem> {
        let mut candidates = Vec::new();
        for service in &self.chosen {
            parts.audience = self.audience_of(&service.name).clone();
            let original = parts.find_original(&service.component, environment)?;
            candidates
                .push(self.candidate(service, original.manifest.definition.clone().unwrap_or_default()));
        }
        parts.look_for_compose(self.request.takeover, &candidates)
    }

    /// Fetches or builds each image once, and translates the services.
    fn resolve_services(&self, images: &Images<'_>, fleet: &Fleet<'_>) -> Result<Vec<Resolved<'a>>, Problem> {
        let project = self.project;
        let mut fetched: BTreeMap<_, CachedImage> = BTreeMap::new();
        let mut services = Vec::new();
        for &service in &self.chosen {
            // A service may run what another one builds.
            let name = project.image_name(service);
            let builder = project
                .services
                .iter()
                .find(|other| project.is_built(other) && project.image_name(other) == name);
            let platforms =
                self.session.targets(&service.component, self.audience_of(&service.name))?.platforms;

            let source = builder.unwrap_or(service);
            let policy = project.pull_policy(source);
            let kept = if builder.is_some() { None } else { self.image_to_keep(service, &name) };

            let pinned = kept.as_ref().map(|present| present.pinned.clone());
            let key = (name.clone(), pinned, policy, platforms.known.clone());
            let outcome = match (fetched.get(&key), kept) {
                (Some(image), _) => Ok(image.clone()),
                (None, Some(present)) => present.fetch(self.session, policy, &platforms, images),
                (None, None) => project.fetch(source, platforms, images),
            };
            let image = outcome.map_err(|error| Problem {
                what: format!("{}, since {} has no image", error.what, service.name),
                ..error
            })?;
            fetched.insert(key, image.clone());

            services.push(Resolved { service, translated: project.translate(service, &image, fleet), image });
        }
        Ok(services)
    }

    /// Returns the fleet's image of that name, if the service's data or `pull_policy` keeps it. A new service gets the one that
    /// another service runs on its machines.
    fn image_to_keep(&self, service: &Service, name: &str) -> Option<PresentImage> {
        let project = self.project;
        let audience = self.audience_of(&service.name);
        if let Some(present) = self.image_kept_for_data(service, name) {
            return Some(present);
        }
        let sharing = project.services.iter().filter(|other| project.image_name(other) == name);
        let present = std::iter::once(service)
            .chain(sharing)
            .flat_map(|holder| PresentImage::find(self.session, &holder.component, audience, name))
            .next()?;
        if project.pull_policy(service).keeps(&present.pinned) { Some(present) } else { None }
    }

    /// Returns the image of that name that a service with data runs. Others that name no policy stay with it, since
    /// they may be parts of one program.
    fn image_kept_for_data(&self, service: &Service, name: &str) -> Option<PresentImage> {
        let project = self.project;
        if project.pull_policy(service) != PullPolicy::Newest {
            return None;
        }
        let sharing = project.services.iter().filter(|other| project.image_name(other) == name);
        std::iter::once(service).chain(sharing).find_map(|holder| {
            let present =
                PresentImage::find(self.session, &holder.component, self.audience_of(&service.name), name);
            present.into_iter().find(|present| present.stays_for_data(project.pull_policy(holder)))
        })
    }

    fn add_service(
        &self,
        parts: &mut Parts<'_>,
        resolved: Resolved<'_>,
        images: &Images<'_>,
    ) -> Result<(), Problem> {
        let Resolved { service, mut translated, mut image } = resolved;
        parts.audience = self.audience_of(&service.name).clone();
        if !translated.values.is_empty() {
            let version = parts.add_values(&service.values, &translated.values)?;
            if translated.values.values().any(|value| value.is_plain) {
                translated.definition += &format!("{WRITTEN_VALUES_MARK}{version}\n");
            }
        }

        let folder = &self.project.folder;
        let contents = TreeContents {
            image: &image,
            definition: &translated.definition,
            project: folder,
            copy_mounted: &|tree| self.project.copy_mounted(&translated, tree),
        };
        let trees = write_trees(contents, images, &|_| self.session.new_tree())?;
        let output = BuildOutput {
            set_aside: vec!["fleet".into(), ".env".into()],
            warnings: std::mem::take(&mut image.warnings),
            trees,
            image: Some(image),
            ..BuildOutput::default()
        };
        parts.add_project_output(&service.component, output, folder, self.request.version.as_deref())
    }

    /// Adds the services as they are done in another environment, with the values that the project has now.
    fn add_same(
        &self,
        parts: &mut Parts<'_>,
        rough: &[Translated],
        environment: &str,
    ) -> Result<(), Problem> {
        for (service, translated) in self.chosen.iter().zip(rough) {
            parts.audience = self.audience_of(&service.name).clone();
            let original = parts.find_original(&service.component, environment)?;
            let definition = definition_of(&original.manifest).unwrap_or_default();

            let text = original.manifest.definition.as_deref().unwrap_or_default();
            if !self.session.context.accepts(Risk::BuiltInValues)
                && let Some(name) = differing_build_argument(text, &translated.definition)
            {
                let service = &service.name;
                return Err(refuse_promotion(format!(
                    "the image of {service} in {environment} was not built with the {name} that the project has now"
                )));
            }

            let missing =
                definition.all_secrets().into_iter().find(|name| !translated.values.contains_key(*name));
            if let Some(name) = missing {
                let why = format!(
                    "{} in {environment} reads the sealed value {name}, which the project does not have now",
                    service.name
                );
                let todo = "give it a value, or deploy without --same-as";
                return Err(Problem::refused(UNDEPLOYED, why, todo));
            }
            let written = Definition::parse(&translated.definition).ok();
            parts.refuse_lost_failover(&original.manifest, written.as_ref(), environment)?;
            if !definition.config.is_empty() {
                parts.add_values(&service.values, &translated.values)?;
            }
            parts.add_same(&service.component, environment, None, self.request)?;
        }
        Ok(())
    }

    /// Warns if a release keeps running where the project no longer wants it. Nothing is removed unasked.
    fn describe_leftover(&self, deployed: &Deployed) -> Option<String> {
        let Deployed { release, service: name, .. } = deployed;
        let component = release.component();
        if self.left_out().iter().any(|service| service.component == *component) {
            return None;
        }
        let service = self.project.services.iter().find(|service| service.component == *component);
        let wanted = service.map(|service| self.audience_of(&service.name));
        Some(match deployed.leftover(&self.audience, wanted, &self.session.node)? {
            Leftover::Service => {
                let values = release.definition.config.first().map(|name| format!("; then remove {name}"));
                format!(
                    "{name} keeps running, although the project has no such service now. Once this is done, \
                     `swell component remove {component}{}` removes it{}",
                    audiences::options(&audiences::as_named(&self.session.node, release.audience())),
                    values.unwrap_or_default()
                )
            }
            Leftover::Machines => format!(
                "{name} also keeps running on the other machines of {}, until it is removed there",
                describe(release.audience())
            ),
        })
    }
}

/// Writes into each definition the digests of the services that it restarts with, so that it changes when they do.
/// `digests` has those of the services that stay as they are.
fn link_restarts(services: &mut [Resolved<'_>], mut digests: BTreeMap<String, Digest>) {
    for Resolved { service, translated, .. } in services {
        for other in &translated.follows {
            if let Some(digest) = digests.get(other.as_str()) {
                translated.definition += &format!("# restarts with {other} {}\n", digest.short());
            }
        }
        digests.insert(service.name.clone(), digest_of(&translated.definition));
    }
}

fn digest_of(definition: &str) -> Digest {
    Digest::of_parts("definition", &[definition.as_bytes()])
}
