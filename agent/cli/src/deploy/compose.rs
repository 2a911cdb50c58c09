//! Deploys a Compose project: chooses each service's machines, and adds the services that have changed to one bundle.

use std::collections::{BTreeMap, BTreeSet};
use std::process::ExitCode;
use std::sync::Arc;

use groundswell_project::BuildOutput;
use groundswell_project::compose::{Compose, Fleet, Mark, Service, Translated, placement};
use groundswell_project::container::{TreeContents, write_trees};
use groundswell_project::image::{CachedImage, Images};
use groundswell_project::tools::Tools;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::identity::NodeId;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences::{self, describe};
use groundswell_release::definition::{Source, Volume};
use groundswell_release::rollback::PastRelease;
use groundswell_terminal::failure::{CliError, Code};

use super::parts::Parts;
use super::publication::roll_out;
use super::session::{ScratchLocation, Session, several_audiences};
use super::{DeployArgs, FleetArgs, UNDEPLOYED};
use crate::catalog::{definition_of, is_removal};
use crate::context::Context;

/// A release of one of the project's services that is in force.
struct Deployed {
    manifest: Arc<Manifest>,
    mark: Mark,
}

/// A Compose project, and the machines that its services go to.
struct Deployment<'a> {
    args: &'a DeployArgs,
    session: &'a Session,
    project: &'a Compose,
    /// This is the project's audience, which each service may narrow.
    audience: Select,
    audience_by_service: BTreeMap<&'a str, Select>,
}

/// A service with its image, and the definition that follows from both.
struct Resolved<'a> {
    service: &'a Service,
    translated: Translated,
    image: CachedImage,
}

pub(super) fn run(args: &DeployArgs, context: &Context) -> Result<ExitCode, CliError> {
    let name = args.component.as_ref().map(ComponentName::as_str);
    let mut project = Compose::open(&args.folder, args.definition.as_deref(), name)?;
    let session = Session::open(&args.fleet, &args.folder, ScratchLocation::Cache, context)?;

    let deployed = find_deployed(&project, &session, args.fleet.force)?;
    let owners = volume_owners(&deployed);
    let component_by_service = deployed
        .iter()
        .map(|release| (release.mark.service.clone(), release.manifest.component.clone()))
        .collect();
    project.keep_components(&component_by_service, &owners);

    let deployment = Deployment::new(args, &session, &project, &deployed)?;
    let fleet = Fleet {
        machines: &|service| deployment.machines(service).len(),
        runs_beside: &|service, other| deployment.runs_beside(service, other),
        owners: owners.clone().into(),
    };

    // A translation without the images finds mistakes before anything is fetched. It must leave no owners behind.
    let rough: Vec<Translated> =
        project.services.iter().map(|service| project.translate_roughly(service, &fleet)).collect();
    project.check()?;
    fleet.owners.replace(owners);

    let mut parts = Parts::new(&session, &args.fleet, &args.secrets_key, deployment.audience.clone());
    match &args.same_as {
        Some(environment) => deployment.add_same(&mut parts, &rough, environment)?,
        None => deployment.add_new(&mut parts, &fleet)?,
    }
    parts.warnings.splice(..0, project.check()?);
    parts.warnings.extend(deployed.iter().filter_map(|release| deployment.describe_leftover(release)));
    parts.audience = deployment.audience.clone();
    parts.add_certificates(&args.folder)?;
    roll_out(&parts, &project.name)
}

/// Finds the project's releases in the fleet. Refuses to take a component's name from something else.
fn find_deployed(project: &Compose, session: &Session, force: bool) -> Result<Vec<Deployed>, CliError> {
    let prefix = format!("{}-", project.name);
    let mut deployed = Vec::new();
    for name in session.components().into_iter().filter(|name| name.as_str().starts_with(&prefix)) {
        let is_wanted = project.services.iter().any(|service| service.component == *name);
        for PastRelease { manifest, .. } in session.predecessors(name, &Select::default()).in_force {
            if let Some(mark) = manifest.definition.as_deref().and_then(Mark::parse)
                && mark.project == project.name
            {
                deployed.push(Deployed { manifest, mark });
            } else if is_wanted && !force && !is_removal(&manifest) {
                let why = format!("the fleet has a component {name} that is no service of this project");
                let todo = "name the project with --component, or replace that one with --force";
                return Err(CliError::new(Code::Refused, UNDEPLOYED, why, todo));
            }
        }
    }
    Ok(deployed)
}

impl Deployed {
    /// Returns its audience without what the service's own constraints have added.
    fn project_audience(&self) -> Select {
        placement::without(self.manifest.select.clone(), &self.mark.placed_by)
    }
}

/// Returns the audience that the options name, or else the one that the project has.
fn project_audience(
    args: &FleetArgs,
    project: &Compose,
    deployed: &[Deployed],
    session: &Session,
) -> Result<Select, CliError> {
    if args.names_audience() || deployed.is_empty() {
        return session.audience(args, &project.services[0].component);
    }
    let mut current: Vec<Select> = Vec::new();
    for audience in deployed.iter().map(Deployed::project_audience) {
        if !current.contains(&audience) {
            current.push(audience);
        }
    }
    match &current[..] {
        [only] => session.require_members(only.clone()),
        several => Err(several_audiences(&project.name, several.iter())),
    }
}

fn service_audience(service: &Service, whole: &Select, session: &Session) -> Result<Select, CliError> {
    let Some(audience) = service.placement.narrow(whole.clone()) else {
        let why = format!("{} names machines that are not in {}", service.name, describe(whole));
        let todo = "change its constraints, or the options that choose machines";
        return Err(CliError::new(Code::Usage, UNDEPLOYED, why, todo));
    };
    session
        .require_members(audience)
        .map_err(|error| CliError { why: format!("{} has no machine: {}", service.name, error.why), ..error })
}

/// Returns the component that holds each named volume. Data stays where it is, whoever mounts it later.
fn volume_owners(deployed: &[Deployed]) -> BTreeMap<String, ComponentName> {
    let mut owners = BTreeMap::new();
    for Deployed { manifest, .. } in deployed {
        let Some(definition) = definition_of(manifest) else { continue };
        let Some(container) = definition.container() else { continue };
        for volume in &container.volumes {
            if volume.source == Volume::unnamed(&volume.target).source {
                continue;
            }
            match &volume.source {
                Source::Own(name) => owners.insert(name.clone(), manifest.component.clone()),
                Source::Shared(owner, name) => owners.insert(name.clone(), owner.clone()),
                _ => continue,
            };
        }
    }
    owners
}

impl<'a> Deployment<'a> {
    fn new(
        args: &'a DeployArgs,
        session: &'a Session,
        project: &'a Compose,
        deployed: &[Deployed],
    ) -> Result<Self, CliError> {
        let audience = project_audience(&args.fleet, project, deployed, session)?;
        let mut audience_by_service = BTreeMap::new();
        for service in &project.services {
            audience_by_service.insert(service.name.as_str(), service_audience(service, &audience, session)?);
        }
        Ok(Self { args, session, project, audience, audience_by_service })
    }

    fn audience_of(&self, service: &str) -> &Select {
        &self.audience_by_service[service]
    }

    fn machines(&self, service: &str) -> BTreeSet<NodeId> {
        audiences::members(&self.session.node, self.audience_of(service)).map(|member| member.node).collect()
    }

    /// Returns whether `service` runs on every machine on which `other` does.
    fn runs_beside(&self, service: &str, other: &str) -> bool {
        let machines = self.machines(service);
        if machines.len() > 1 && self.project.may_be_placed_apart(service, other) {
            return false;
        }
        machines.is_superset(&self.machines(other))
    }

    /// Adds the services as the project has them now.
    fn add_new(&self, parts: &mut Parts<'_>, fleet: &Fleet<'_>) -> Result<(), CliError> {
        let screen = self.session.context.screen;
        let tools = Tools::new(screen);
        let images = Images::new(&tools, screen)?;
        let mut services = self.resolve_services(&images, fleet)?;
        self.project.check()?;

        link_restarts(&mut services);
        for resolved in services {
            self.add_service(parts, resolved, &images)?;
        }
        Ok(())
    }

    /// Fetches or builds each image once, and translates the services.
    fn resolve_services(
        &self,
        images: &Images<'_>,
        fleet: &Fleet<'_>,
    ) -> Result<Vec<Resolved<'a>>, CliError> {
        let project = self.project;
        let mut fetched: BTreeMap<_, CachedImage> = BTreeMap::new();
        let mut services = Vec::new();
        for service in &project.services {
            // A service may run what another one builds.
            let name = project.image_name(service);
            let builder = project
                .services
                .iter()
                .find(|other| project.is_built(other) && project.image_name(other) == name);
            let platforms =
                self.session.targets(&service.component, self.audience_of(&service.name))?.platforms;

            let key = (name, platforms.known.clone());
            let image = match fetched.get(&key) {
                Some(image) => image.clone(),
                None => project.fetch(builder.unwrap_or(service), platforms, images).map_err(|error| {
                    CliError { what: format!("{}, since {} has no image", error.what, service.name), ..error }
                })?,
            };
            fetched.insert(key, image.clone());
            services.push(Resolved { service, translated: project.translate(service, &image, fleet), image });
        }
        Ok(services)
    }

    fn add_service(
        &self,
        parts: &mut Parts<'_>,
        resolved: Resolved<'_>,
        images: &Images<'_>,
    ) -> Result<(), CliError> {
        let Resolved { service, translated, mut image } = resolved;
        parts.audience = self.audience_of(&service.name).clone();
        let takes_new_machines = parts.audience.classes.is_empty() && parts.audience.labels.is_empty();
        if translated.has_named_volume() && takes_new_machines && !service.placement.is_global {
            parts.warnings.push(format!(
                "a machine that joins later would run its own {}, with empty volumes: bind it to this one by a label in `deploy.placement.constraints`",
                service.name
            ));
        }
        if !translated.values.is_empty() {
            parts.add_values(&service.values, &translated.values)?;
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
        parts.add_project_output(&service.component, output, folder, self.args.release_version.as_deref())
    }

    /// Adds the services as they are done in another environment, with the values that the project has now.
    fn add_same(
        &self,
        parts: &mut Parts<'_>,
        rough: &[Translated],
        environment: &str,
    ) -> Result<(), CliError> {
        for (service, translated) in self.project.services.iter().zip(rough) {
            parts.audience = self.audience_of(&service.name).clone();
            let original = parts.find_original(&service.component, environment)?;
            let definition = definition_of(&original.manifest).unwrap_or_default();

            let missing =
                definition.all_secrets().into_iter().find(|name| !translated.values.contains_key(*name));
            if let Some(name) = missing {
                let why = format!(
                    "{} in {environment} reads the sealed value {name}, which the project does not have now",
                    service.name
                );
                let todo = "give it a value, or deploy without --same-as";
                return Err(CliError::new(Code::Refused, UNDEPLOYED, why, todo));
            }
            if !definition.config.is_empty() {
                parts.add_values(&service.values, &translated.values)?;
            }
            parts.add_same(&service.component, environment, self.args)?;
        }
        Ok(())
    }

    /// Warns if a release keeps running where the project no longer wants it. Nothing is removed unasked.
    fn describe_leftover(&self, deployed: &Deployed) -> Option<String> {
        if deployed.project_audience() != self.audience {
            return None;
        }
        let Deployed { manifest, mark } = deployed;
        let service = self.project.services.iter().find(|service| service.component == manifest.component);
        let Some(service) = service else {
            let definition = definition_of(manifest).unwrap_or_default();
            let values = definition.config.first().map(|name| format!("; then remove {name}"));
            return Some(format!(
                "{} keeps running, although the project has no such service now. Once this is done, `swell component remove {}{}` ends it{}",
                mark.service,
                manifest.component,
                audiences::options(&manifest.select),
                values.unwrap_or_default()
            ));
        };

        let staying = self.machines(&service.name);
        if audiences::members(&self.session.node, &manifest.select)
            .all(|member| staying.contains(&member.node))
        {
            return None;
        }
        Some(format!(
            "{} also keeps running on the other machines of {}, until it is removed there",
            mark.service,
            describe(&manifest.select)
        ))
    }
}

/// Writes into each definition the digests of the services that it restarts with, so that it changes when they do.
fn link_restarts(services: &mut [Resolved<'_>]) {
    let mut digests: BTreeMap<&str, Digest> = BTreeMap::new();
    for Resolved { service, translated, .. } in services {
        for other in &translated.follows {
            if let Some(digest) = digests.get(other.as_str()) {
                translated.definition += &format!("# restarts with {other} {}\n", digest.short());
            }
        }
        digests.insert(&service.name, Digest::of_parts("definition", &[translated.definition.as_bytes()]));
    }
}
