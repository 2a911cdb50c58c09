//! Deploys a Compose project: chooses each service's machines, and adds the services that have changed to one bundle.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use groundswell_project::Made;
use groundswell_project::compose::{Compose, Fleet, Mark, Service, Translated, placement};
use groundswell_project::container::write_trees;
use groundswell_project::image::{Fetched, Images};
use groundswell_project::tools::Tools;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::trust::manifest::{Manifest, Select};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences::{self, describe};
use groundswell_release::definition::{Source, Volume};
use groundswell_terminal::failure::{CliError, Code};

use super::parts::{Parts, definition_of};
use super::session::Session;
use super::{DeployArgs, UNDEPLOYED, shipping};
use crate::context::Context;

/// A release of one of the project's services that is in force.
struct Deployed {
    manifest: Arc<Manifest>,
    mark: Mark,
}

/// By the name of the service.
type Audiences<'a> = BTreeMap<&'a str, Select>;

pub(super) fn run(args: &DeployArgs, file: Option<&Path>, context: &Context) -> Result<ExitCode, CliError> {
    let mut project = Compose::open(&args.folder, file, args.component.as_ref().map(ComponentName::as_str))?;
    let session = &Session::open(&args.fleet, &args.folder, true, context)?;
    let deployed = find_deployed(&project, session, args.fleet.force)?;
    let owners = volume_owners(&deployed);
    project.keep_components(
        &deployed.iter().map(|one| (one.mark.service.clone(), one.manifest.component.clone())).collect(),
        &owners,
    );
    let whole = whole_audience(args, &project, &deployed, session)?;
    let mut parts = Parts::new(session, &args.fleet, whole.clone());
    let audiences =
        project.services.iter().map(|one| Ok((one.name.as_str(), audience_of(one, &whole, session)?)));
    let audiences: Audiences<'_> = audiences.collect::<Result<_, CliError>>()?;
    let members = |service: &str| -> BTreeSet<_> {
        audiences::members(&session.node, &audiences[service]).map(|one| one.node).collect()
    };
    let fleet = Fleet {
        machines: &|service| members(service).len(),
        runs_beside: &|one, other| members(one).is_superset(&members(other)),
        owners: owners.clone().into(),
    };
    let rough: Vec<Translated> =
        project.services.iter().map(|one| project.translate_roughly(one, &fleet)).collect();
    project.check()?;
    fleet.owners.replace(owners);
    match &args.same_as {
        Some(environment) => add_same(args, &mut parts, (&project, &audiences), &rough, environment)?,
        None => add_new(args, &mut parts, (&project, &audiences), &fleet)?,
    }
    parts.warnings.splice(..0, project.check()?);
    parts.warnings.extend(left_behind(&deployed, (&project, &audiences), (&whole, session)));
    parts.audience = whole;
    shipping::ship(&parts, &project.name)
}

/// Refuses to take a component's name from something else.
fn find_deployed(project: &Compose, session: &Session, force: bool) -> Result<Vec<Deployed>, CliError> {
    let prefix = format!("{}-", project.name);
    let names: BTreeSet<_> = session
        .node
        .rollouts
        .iter()
        .map(|one| &one.component)
        .filter(|name| name.as_str().starts_with(&prefix))
        .collect();
    let mut all = Vec::new();
    for manifest in names
        .into_iter()
        .flat_map(|name| session.predecessors(name, &Select::default()).in_force)
        .map(|one| one.manifest)
    {
        let is_wanted = project.services.iter().any(|one| one.component == manifest.component);
        match manifest.definition.as_deref().and_then(Mark::of).filter(|mark| mark.project == project.name) {
            Some(mark) => all.push(Deployed { manifest, mark }),
            None if is_wanted && !force && !definition_of(&manifest).is_some_and(|one| one.is_removal()) => {
                let why = format!(
                    "the fleet has a component {} that is no service of this project",
                    manifest.component
                );
                return Err(CliError::new(
                    Code::Refused,
                    UNDEPLOYED,
                    why,
                    "name the project with --component, or replace that one with --force",
                ));
            }
            None => {}
        }
    }
    Ok(all)
}

/// The project's, which each service may narrow: the one that is named, or else the one that it has.
fn whole_audience(
    args: &DeployArgs,
    project: &Compose,
    deployed: &[Deployed],
    session: &Session,
) -> Result<Select, CliError> {
    let mut had: Vec<Select> = Vec::new();
    for one in deployed.iter().map(|one| placement::without(one.manifest.select.clone(), &one.mark.placed_by))
    {
        had.extend((!had.contains(&one)).then_some(one));
    }
    let is_named = args.fleet.everywhere || !args.fleet.audience.select().is_everybody();
    match &had[..] {
        [one] if !is_named => session.with_members(one.clone()),
        [_, _, ..] if !is_named => {
            let why = format!(
                "{} has releases for {}",
                project.name,
                had.iter().map(describe).collect::<Vec<_>>().join(", and for ")
            );
            Err(CliError::new(
                Code::Usage,
                UNDEPLOYED,
                why,
                "choose with --ring, --zone, --class or --label, or add --everywhere",
            ))
        }
        _ => session.audience(&args.fleet, &project.services[0].component),
    }
}

fn audience_of(service: &Service, whole: &Select, session: &Session) -> Result<Select, CliError> {
    let own = service.placement.narrow(whole.clone()).ok_or_else(|| {
        let why = format!("{} names machines that are not in {}", service.name, describe(whole));
        CliError::new(
            Code::Usage,
            UNDEPLOYED,
            why,
            "change its constraints, or the options that choose machines",
        )
    })?;
    session
        .with_members(own)
        .map_err(|error| CliError { why: format!("{} has no machine: {}", service.name, error.why), ..error })
}

/// Data stays where it is, whoever mounts it later.
fn volume_owners(deployed: &[Deployed]) -> BTreeMap<String, ComponentName> {
    let mut owners = BTreeMap::new();
    for Deployed { manifest, .. } in deployed {
        let volumes = definition_of(manifest).and_then(|one| Some(one.container()?.volumes.clone()));
        for volume in
            volumes.into_iter().flatten().filter(|one| one.source != Volume::unnamed(&one.target).source)
        {
            match volume.source {
                Source::Own(name) => owners.insert(name, manifest.component.clone()),
                Source::Shared(owner, name) => owners.insert(name, owner),
                _ => None,
            };
        }
    }
    owners
}

fn add_new(
    args: &DeployArgs,
    parts: &mut Parts<'_>,
    (project, audiences): (&Compose, &Audiences<'_>),
    fleet: &Fleet<'_>,
) -> Result<(), CliError> {
    let session = parts.session;
    let tools = Tools::new(parts.session.context.screen);
    let images = Images::new(&tools, session.context.screen)?;
    let mut fetched: BTreeMap<(String, Vec<String>), Fetched> = BTreeMap::new();
    let mut all = Vec::new();
    for service in &project.services {
        // A service may run what another one builds.
        let name = project.image_name(service);
        let source = project
            .services
            .iter()
            .find(|other| project.is_built(other) && project.image_name(other) == name)
            .unwrap_or(service);
        let wanted = session.targets(&service.component, &audiences[service.name.as_str()])?.platforms;
        let key = (name, wanted.known.iter().cloned().collect());
        let image = match fetched.get(&key) {
            Some(image) => image.clone(),
            None => project.fetch(source, wanted, &images).map_err(|error| CliError {
                what: format!("{}, since {} has no image", error.what, service.name),
                ..error
            })?,
        };
        all.push((service, project.translate(service, &image, fleet), image.clone()));
        fetched.insert(key, image);
    }
    project.check()?;
    let mut digests: BTreeMap<&str, Digest> = BTreeMap::new();
    for (service, mut own, mut image) in all {
        // So that it changes with them.
        own.definition.extend(own.follows.iter().filter_map(|other| {
            Some(format!("# restarts with {other} {}\n", digests.get(other.as_str())?.short()))
        }));
        digests.insert(&service.name, Digest::of_parts("definition", &[own.definition.as_bytes()]));
        parts.audience = audiences[service.name.as_str()].clone();
        let is_open = parts.audience.classes.is_empty() && parts.audience.labels.is_empty();
        if own.has_named_volume() && is_open && !service.placement.is_global {
            parts.warnings.push(format!(
                "a machine that joins later would run its own {}, with empty volumes: bind it to this one by a label in `deploy.placement.constraints`",
                service.name
            ));
        }
        if !own.values.is_empty() {
            parts.add_values(&service.values, &own.values, &args.secrets_key)?;
        }
        let trees = write_trees(
            (&image, &images),
            &own.definition,
            &project.folder,
            &|_| session.new_tree(),
            &|tree| project.copy_mounted(&own, tree),
        )?;
        let made = Made {
            set_aside: vec!["fleet".into(), ".env".into()],
            warnings: std::mem::take(&mut image.warnings),
            trees,
            image: Some(image),
        };
        args.add_made(parts, &service.component, (made, &project.folder))?;
    }
    Ok(())
}

/// The services as they are done in another environment, with the values that the project has now.
fn add_same(
    args: &DeployArgs,
    parts: &mut Parts<'_>,
    (project, audiences): (&Compose, &Audiences<'_>),
    rough: &[Translated],
    environment: &str,
) -> Result<(), CliError> {
    for (service, own) in project.services.iter().zip(rough) {
        parts.audience = audiences[service.name.as_str()].clone();
        let there =
            definition_of(&parts.done_in(&service.component, environment)?.0.manifest).unwrap_or_default();
        if let Some(name) = there.all_secrets().into_iter().find(|name| !own.values.contains_key(*name)) {
            let why = format!(
                "{} in {environment} reads the sealed value {name}, which the project does not have now",
                service.name
            );
            return Err(CliError::new(
                Code::Refused,
                UNDEPLOYED,
                why,
                "give it a value, or deploy without --same-as",
            ));
        }
        if !there.config.is_empty() {
            parts.add_values(&service.values, &own.values, &args.secrets_key)?;
        }
        args.add_same(parts, &service.component, environment)?;
    }
    Ok(())
}

/// Nothing is removed unasked.
fn left_behind(
    deployed: &[Deployed],
    (project, audiences): (&Compose, &Audiences<'_>),
    (whole, session): (&Select, &Session),
) -> Vec<String> {
    let here = deployed
        .iter()
        .filter(|one| placement::without(one.manifest.select.clone(), &one.mark.placed_by) == *whole);
    let warning = |Deployed { manifest, mark }: &Deployed| {
        let Some(service) = project.services.iter().find(|one| one.component == manifest.component) else {
            let values = definition_of(manifest)
                .and_then(|one| one.config.first().map(|name| format!("; then remove {name}")));
            return Some(format!(
                "{} keeps running, although the project has no such service now. Once this is done, `swell component remove {}{}` ends it{}",
                mark.service,
                manifest.component,
                audiences::options(&manifest.select),
                values.unwrap_or_default()
            ));
        };
        let now = &audiences[service.name.as_str()];
        let staying: BTreeSet<_> = audiences::members(&session.node, now).map(|one| one.node).collect();
        let has_left =
            audiences::members(&session.node, &manifest.select).any(|one| !staying.contains(&one.node));
        has_left.then(|| {
            format!(
                "{} also keeps running on the other machines of {}, until it is removed there",
                mark.service,
                describe(&manifest.select)
            )
        })
    };
    here.filter_map(warning).collect()
}
