//! What a deployment says of itself before it is signed, in words and as JSON.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::path::PathBuf;

use groundswell_application::environment;
use groundswell_explain::environments;
use groundswell_project::compose::Mark;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::builds::Builds;
use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::directive::GroupId;
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences::{self, members_of_release};
use groundswell_release::contents::name_some;
use groundswell_release::definition::{Definition, Source, SwitchMode};
use groundswell_release::directory::ReleaseDirectory;
use groundswell_release::exposure;
use groundswell_release::plan_file::estimate::Estimate;
use groundswell_release::release_set::ReleaseSet;
use groundswell_settings::variables::read_by;
use groundswell_terminal::screen::render_warnings;
use groundswell_units::formatting::{bytes, count, roughly, truncated_list};
use serde::Serialize;

use super::hosts::Address;
use super::parts::Part;
use super::session::Session;
use crate::catalog::variables::Record;
use crate::catalog::{application_of, definition_of, title_of};
use crate::definition_lines;
use crate::following::{Followed, estimate_for};
use crate::ingress::endpoints::Endpoint;
use crate::options::render_unwatched;

#[derive(Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum State {
    Unchanged,
    DryRun,
    /// It needs more signatures.
    Unsigned,
    Published,
}

#[derive(Serialize)]
pub(super) struct Report<'a> {
    pub(super) state: State,
    pub(super) releases: Vec<ReleaseReport<'a>>,
    /// The components of the project that are not released.
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    pub(super) unchanged: &'a [ComponentName],
    /// Where it waits for more signatures.
    pub(super) directory: Option<PathBuf>,
    /// Where the project takes connections, and from whom.
    pub(super) endpoints: BTreeSet<Endpoint>,
    pub(super) warnings: Vec<String>,
    /// How the rollout has gone, if it was followed.
    pub(super) result: Option<&'a Followed>,
    /// Whether its hosts are served, once it is done.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub(super) hosts: Vec<Address>,
}

#[derive(Serialize)]
pub(super) struct ReleaseReport<'a> {
    pub(super) component: ComponentName,
    pub(super) version: String,
    pub(super) rollout: RolloutId,
    pub(super) bytes: u64,
    pub(super) delta_bytes: Option<u64>,
    #[serde(flatten)]
    pub(super) part: &'a Part,
}

impl<'a> ReleaseReport<'a> {
    /// Reports on `release`, which is `part` as it will be signed. Bundling gives a part a new rollout id.
    pub(super) fn of(release: &ReleaseDirectory, part: &'a Part) -> Self {
        let manifest = release.manifest();
        Self {
            component: manifest.component.clone(),
            version: manifest.version.clone(),
            rollout: release.rollout(),
            bytes: manifest.bytes,
            delta_bytes: manifest.deltas.first().map(|delta| delta.bytes),
            part,
        }
    }
}

/// Returns the overview: each release with its machines, and then the warnings.
pub(super) fn describe(set: &ReleaseSet, report: &Report<'_>, session: &Session) -> String {
    let screen = session.context.screen;
    let main = set.manifests().filter(|manifest| application_of(manifest).is_none()).last();
    let Some(last) = main.or(set.manifests().last()) else { return String::new() };
    let is_dry_run = matches!(report.state, State::DryRun);
    let mut text = String::new();
    for (manifest, release) in set.manifests().zip(&report.releases) {
        if application_of(manifest).is_some() && !manifest.removes {
            let _ =
                writeln!(text, "process {}, from the same files", screen.strong(manifest.component.as_str()));
            text += &describe_machines(manifest, session);
        } else {
            text += &describe_release(manifest, release, session);
            if is_service(manifest) || manifest.component == last.component {
                text += &describe_machines(manifest, session);
            }
        }
        if is_dry_run {
            text += &describe_setup(manifest, session).concat();
            text += &describe_set_variables(manifest, session);
        } else {
            text += &only_new(manifest, session, |manifest| describe_setup(manifest, session)).concat();
        }
    }

    let services: Vec<&Manifest> = set.manifests().filter(|manifest| is_service(manifest)).collect();
    let has_platform_builds = !services.is_empty() && services.iter().all(|service| service.builds.is_some());
    if has_platform_builds && !report.unchanged.is_empty() {
        let _ = writeln!(text, "keeps   {}", truncated_list(report.unchanged, 16));
    }
    text += &super::ingress::describe(report);

    let mut warnings = report.warnings.clone();
    let left_out = last.left_out.indexes().count() as u64;
    if left_out > 0 {
        let machines = count(left_out, "machine");
        warnings.push(format!("it leaves out {machines} with an agent before {}", last.needs_agent));
    }
    for manifest in set.manifests() {
        if let Some(warning) = root_warning(manifest, session) {
            let prefix = if services.len() > 1 { format!("{}: ", manifest.component) } else { String::new() };
            warnings.push(prefix + &warning);
        }
    }

    let is_compose =
        services.iter().any(|service| service.definition.as_deref().and_then(Mark::parse).is_some());
    let unwatched = if is_compose {
        services.iter().filter_map(|service| unwatched_of_service(service)).collect()
    } else if is_dry_run {
        exposure::unwatched(last)
    } else {
        only_new(last, session, exposure::unwatched)
    };
    text + &render_warnings(&warnings, screen) + &render_unwatched(&unwatched, screen)
}

/// Leaves out what was also true of each release that this one replaces.
fn only_new(
    manifest: &Manifest,
    session: &Session,
    describe: impl Fn(&Manifest) -> Vec<String>,
) -> Vec<String> {
    let replaced = session.model.done(&manifest.component, &manifest.select);
    let before: Vec<_> = replaced.iter().map(|release| describe(&release.manifest)).collect();
    let mut texts = describe(manifest);
    texts.retain(|text| before.is_empty() || before.iter().any(|known| !known.contains(text)));
    texts
}

/// Describes what seldom changes from one release to the next, in one text for each topic.
fn describe_setup(manifest: &Manifest, session: &Session) -> Vec<String> {
    let definition = definition_of(manifest).unwrap_or_default();
    let mut texts = vec![describe_hosts(manifest), definition_lines::schedules(&definition)];
    if definition.application.is_none() {
        texts.push(describe_container(&definition));
        texts.push(super::snapshots::describe(&definition, session.node.members.len()));
        texts.push(definition_lines::variables(&definition));
    }
    texts
}

/// Names the variables that an application has from `swell env` in each of its environments.
fn describe_set_variables(manifest: &Manifest, session: &Session) -> String {
    let definition = definition_of(manifest).unwrap_or_default();
    let Some(component) = read_by(&manifest.component, &definition) else { return String::new() };
    if definition.application.is_some() || session.model.releases(&component).is_empty() {
        return String::new();
    }
    let mut text = String::new();
    for name in session.model.environments(&manifest.select) {
        let place =
            if environments::are_named(&session.node) { format!(" in {name}") } else { String::new() };
        let origin = format!("`swell env`{place}");
        let record = Record::read(&component, session.agent(), &session.fleet);
        text += &match record.and_then(|record| record.variables(&environment(name))) {
            Ok(variables) => definition_lines::variable_names(&Vec::from_iter(variables.keys()), &origin),
            Err(error) => format!("env     those from {origin} are not known: {}\n", error.why),
        };
    }
    text
}

fn is_service(manifest: &Manifest) -> bool {
    manifest.kind != ComponentKind::Config
}

fn describe_release(manifest: &Manifest, release: &ReleaseReport<'_>, session: &Session) -> String {
    let screen = session.context.screen;
    let part = release.part;
    let title = screen.strong(&title_of(manifest));
    let mut text = match &part.before {
        Some(before) => format!("release {title}, after {before}\n"),
        None => format!("release {title}, its first release\n"),
    };
    if let Some((name, origin)) = &part.image {
        text += &describe_image(name, origin, manifest);
    } else if let Some(changes) = &part.changes {
        text += &changes.describe();
    }
    if !part.built.is_empty() {
        let _ = writeln!(text, "built   {}", name_some(&part.built));
    }

    let definition = definition_of(manifest).unwrap_or_default();
    if definition.is_removal() {
        let _ = writeln!(text, "        {}", screen.warn(&manifest.note));
    } else if is_service(manifest) {
        text += &describe_transfer(release);
    }

    let serves_in_turn = !definition.ports.is_empty() && definition.switch_mode() != SwitchMode::Overlap;
    if serves_in_turn && part.before.is_some() {
        text += "back    if it fails, the old version must be restarted, since the two cannot overlap\n";
    }
    if definition.overlaps_only_if_it_fits() && part.before.is_some() {
        text += "switch  in turn where two versions do not fit; connections then wait while it loads\n";
    }
    if definition.state.is_some() && !definition.has_project_state() && !definition.processes.is_empty() {
        text += "state   is not shared with its other processes\n";
    }
    if manifest.migrates {
        text +=
            "first   its migration runs, on one machine, after a snapshot of the state that it can reach\n";
    }
    text
}

fn describe_transfer(release: &ReleaseReport<'_>) -> String {
    // Chunks that machines have already are mentioned only if they save a tenth.
    let new_bytes = release.part.new_bytes.filter(|new| *new < release.bytes / 10 * 9);
    match release.delta_bytes.or(new_bytes) {
        Some(sent) => {
            format!("sends   at most {} of {} to each machine\n", bytes(sent), bytes(release.bytes))
        }
        None => format!("sends   at most {} to each machine\n", bytes(release.bytes)),
    }
}

fn root_warning(manifest: &Manifest, session: &Session) -> Option<String> {
    let mut warning = exposure::as_root(manifest, session.fleet.newest_policy())?;
    let is_container = definition_of(manifest).is_some_and(|definition| definition.container().is_some());
    if session.node.takes_all && !is_container {
        warning += "; machines that joined without `--allow root` refuse root";
    }
    Some(warning)
}

/// Says what a service's rollout would not notice, in the words of a Compose file.
fn unwatched_of_service(manifest: &Manifest) -> Option<String> {
    let definition = definition_of(manifest)?;
    if definition.is_counted() || exposure::unwatched(manifest).is_empty() {
        return None;
    }
    let name = &manifest.component;
    if definition.own_probe().is_some() {
        Some(format!("the errors and latency of {name}, since it has no port for HTTP"))
    } else {
        Some(format!("whether {name} answers, since it has no healthcheck and no port for HTTP"))
    }
}

fn describe_image(reference: &str, origin: &str, manifest: &Manifest) -> String {
    let (name, digits) = reference.split_once("@sha256:").unwrap_or((reference, ""));
    let platforms: Vec<&String> = manifest.builds.iter().flat_map(Builds::platforms).collect();
    format!("image   {name} ({digits:.12}) for {}, from {origin}\n", truncated_list(&platforms, 8))
}

/// Says what a container opens and keeps on each machine, since an image may ask for that by itself.
fn describe_container(definition: &Definition) -> String {
    let mut text = String::new();
    let Some(container) = definition.container() else { return text };

    let mut ports = Vec::new();
    for port in &definition.ports {
        let outside = if port.address.port() == 0 { "its host".to_owned() } else { port.address.to_string() };
        ports.push(format!("{outside} to {}", container.inside_of(port)));
    }
    if !ports.is_empty() {
        let _ = writeln!(text, "ports   {}", truncated_list(&ports, 8));
    }

    let own_volumes = container.volumes.iter().filter(|volume| matches!(volume.source, Source::Own(_)));
    let state: Vec<&String> = own_volumes.map(|volume| &volume.target).collect();
    if !state.is_empty() && definition.switch_mode() == SwitchMode::InTurn {
        let _ = writeln!(text, "state   {}, so the old version stops first", truncated_list(&state, 8));
    }
    text
}

fn describe_machines(manifest: &Manifest, session: &Session) -> String {
    let Some(census) = session.fleet.census() else { return String::new() };
    let mut text = format!("for     {}", count(members_of_release(census, manifest), "machine"));
    let audience = audiences::as_named(&session.node, &manifest.select);
    if !audience.is_everybody() {
        let _ = write!(text, " of {}", audiences::describe(&audience));
    }
    if let Some(estimate) = estimate_for(manifest, &session.fleet) {
        let steps = truncated_list(&step_sizes(&estimate), 8);
        let least = roughly(estimate.earliest_end.saturating_sub(estimate.begins));
        let likely = roughly(estimate.likeliest_end.saturating_sub(estimate.begins));
        let _ = write!(text, ", in steps of {steps}; {least} to {likely}");
    }
    text + "\n" + &describe_replicas(manifest, census, session)
}

fn describe_hosts(manifest: &Manifest) -> String {
    let definition = definition_of(manifest).unwrap_or_default();
    let sites = definition.sites(&manifest.select);
    let mut text = String::new();
    for group in sites.chunk_by(|first, second| first.https.fronts == second.https.fronts) {
        let hosts: Vec<_> = group.iter().map(|site| site.host.clone()).collect();
        let _ = write!(text, "host    {}", truncated_list(&hosts, 8));
        if let Some(fronts) = &group[0].https.fronts {
            let _ = write!(text, ", through the machines of {}", audiences::describe(fronts));
        }
        text.push('\n');
    }
    text
}

/// Returns how many machines each step opens.
fn step_sizes(estimate: &Estimate) -> Vec<u32> {
    let mut sizes = Vec::new();
    for ring in &estimate.rings {
        let mut open_before = 0;
        for &open in &ring.steps {
            sizes.push(open - open_before);
            open_before = open;
        }
    }
    sizes
}

/// Says where replicas stay, and where new ones start.
fn describe_replicas(manifest: &Manifest, census: &Census, session: &Session) -> String {
    let Some(placement) = &manifest.placement else { return String::new() };
    let mut kept = Vec::new();
    let mut added = Vec::new();
    for index in placement.members.indexes() {
        let Some(member) = census.members.get(index) else { continue };
        if placement.added.contains(index) {
            added.push(member.node);
        } else {
            kept.push(member.node);
        }
    }

    let id = GroupId::of(&manifest.component, &manifest.select);
    let group = session.node.placement.groups.iter().find(|group| group.id == id);
    if group.is_some_and(|group| group.scaled_to == Some(0)) {
        return "stays   at 0 replicas, so no machine starts it\n".to_owned();
    }
    let wanted = group.map_or(0, |group| group.wanted).clamp(placement.replicas.min, placement.replicas.max);
    let has_extra = placement.members.indexes().count() > usize::from(wanted);

    let wording = session.context.wording(&session.node);
    if definition_of(manifest).is_some_and(|definition| !definition.has_replicas()) {
        kept.extend(added);
        return format!(
            "stays   on {}, with the data; no other machine starts it\n",
            wording.machines(&kept)
        );
    }
    let mut text = String::new();
    if !kept.is_empty() {
        let _ = writeln!(text, "stays   on {}", wording.machines(&kept));
    }
    if !added.is_empty() {
        let extra = if has_extra { ", as an extra replica until it is done" } else { "" };
        let _ = writeln!(text, "starts  on {}{extra}", wording.machines(&added));
    }
    text
}
