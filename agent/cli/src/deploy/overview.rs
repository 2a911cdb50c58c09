//! What a deployment says of itself before it is signed, in words and as JSON.

use std::fmt::Write;
use std::path::PathBuf;

use groundswell_project::compose::Mark;
use groundswell_protocol::facts::RolloutId;
use groundswell_protocol::trust::builds::Builds;
use groundswell_protocol::trust::directive::GroupId;
use groundswell_protocol::trust::manifest::{ComponentKind, Manifest};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::audiences::{self, members_of_release};
use groundswell_release::definition::{Source, SwitchMode};
use groundswell_release::exposure;
use groundswell_release::release_set::ReleaseSet;
use groundswell_units::formatting::{bytes, count, roughly, truncated_list};
use serde::Serialize;

use super::changes::Changes;
use super::parts::{Part, Parts, definition_of};
use super::session::Session;
use crate::following::{Followed, estimate_for};
use crate::release::publish::render_unwatched;
use crate::release::render_warnings;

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
    pub(super) warnings: Vec<String>,
    /// Unless it was not followed.
    pub(super) result: Option<&'a Followed>,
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

pub(super) fn describe(set: &ReleaseSet, report: &Report<'_>, parts: &Parts<'_>) -> String {
    let session = parts.session;
    let screen = parts.session.context.screen;
    let mut text = String::new();
    let all: Vec<&Manifest> = set.manifests().collect();
    let services: Vec<&Manifest> =
        all.iter().copied().filter(|one| one.kind != ComponentKind::Config).collect();
    for (index, (manifest, one)) in all.iter().zip(&report.releases).enumerate() {
        let before = one
            .part
            .before
            .as_ref()
            .map_or_else(|| "its first release".to_owned(), |before| format!("after {before}"));
        let _ = writeln!(
            text,
            "release {}, {before}",
            screen.strong(&format!("{} {}", one.component, one.version))
        );
        match &one.part.image {
            Some(image) => text += &describe_image(image, manifest),
            None => text.extend(one.part.changes.iter().flat_map(Changes::lines).map(|line| line + "\n")),
        }
        text += &describe_container(manifest);
        let _ = match (
            definition_of(manifest),
            one.delta_bytes.or(one.part.new_bytes.filter(|new| *new < one.bytes / 10 * 9)),
        ) {
            (Some(definition), _) if definition.is_removal() => {
                writeln!(text, "        {}", screen.warn(&manifest.note))
            }
            _ if manifest.kind == ComponentKind::Config => Ok(()),
            (_, Some(delta)) => {
                writeln!(text, "sends   {} of {} to each machine", bytes(delta), bytes(one.bytes))
            }
            (_, None) => writeln!(text, "sends   {} to each machine", bytes(one.bytes)),
        };
        let serves_in_turn = definition_of(manifest).is_some_and(|definition| {
            !definition.ports.is_empty() && definition.switch_mode() != SwitchMode::Overlap
        });
        if serves_in_turn && one.part.before.is_some() {
            text += "back    if it fails, the old version must start again, since the two cannot overlap\n";
        }
        text.extend(manifest.migrates.then_some("first   its migration runs, on one machine\n"));
        if manifest.kind != ComponentKind::Config && index + 1 < all.len() {
            text += &describe_machines(manifest, session);
        }
    }
    let Some(last) = all.last() else { return text };
    text += &describe_machines(last, session);
    if !services.is_empty() && services.iter().all(|one| one.builds.is_some()) && !report.unchanged.is_empty()
    {
        let _ = writeln!(text, "keeps   {}", truncated_list(report.unchanged, 16));
    }
    let mut warnings = report.warnings.clone();
    let left_out = last.left_out.indexes().count() as u64;
    warnings.extend((left_out > 0).then(|| {
        format!("it leaves out {} with an agent before {}", count(left_out, "machine"), last.needs_agent)
    }));
    let as_root = |one: &Manifest| {
        let is_refused =
            session.node.takes_all && definition_of(one).is_none_or(|own| own.container().is_none());
        let refusal = if is_refused { "; machines that joined without --component refuse root" } else { "" };
        let name = if services.len() > 1 { format!("{}: ", one.component) } else { String::new() };
        Some(name + &exposure::as_root(one, session.fleet.newest_policy())? + refusal)
    };
    warnings.extend(set.manifests().filter_map(as_root));
    let is_compose = |one: &&Manifest| one.definition.as_deref().and_then(Mark::of).is_some();
    let unwatched = match services.iter().any(is_compose) {
        true => services.iter().filter_map(|one| unwatched_of_service(one)).collect(),
        false => exposure::unwatched(last),
    };
    text + &render_warnings(&warnings, screen) + &render_unwatched(&unwatched, screen)
}

/// In the words of a Compose file.
fn unwatched_of_service(manifest: &Manifest) -> Option<String> {
    let definition = definition_of(manifest).filter(|_| !exposure::unwatched(manifest).is_empty())?;
    let what = match (definition.own_probe().is_some(), definition.is_counted()) {
        (_, true) => return None,
        (true, false) => "the errors and latency of {}, since it has no port for HTTP",
        (false, false) => "whether {} answers, since it has no healthcheck and no port for HTTP",
    };
    Some(what.replace("{}", manifest.component.as_str()))
}

fn describe_image((name, origin): &(String, &str), manifest: &Manifest) -> String {
    let (name, digits) = name.split_once("@sha256:").unwrap_or((name, ""));
    let platforms: Vec<&String> = manifest.builds.iter().flat_map(Builds::platforms).collect();
    format!("image   {name} ({digits:.12}) for {}, from {origin}\n", truncated_list(&platforms, 8))
}

/// What it opens and keeps on each machine, since an image may ask for that by itself.
fn describe_container(manifest: &Manifest) -> String {
    let mut text = String::new();
    let Some((definition, own)) =
        definition_of(manifest).and_then(|one| Some((one.clone(), one.container()?.clone())))
    else {
        return text;
    };
    let ports = definition.ports.iter().map(|port| format!("{} to {}", port.address, own.inside_of(port)));
    let ports: Vec<String> = ports.chain(own.option_values("--publish").map(str::to_owned)).collect();
    let state: Vec<&String> = own
        .volumes
        .iter()
        .filter(|one| matches!(one.source, Source::Own(_)))
        .map(|one| &one.target)
        .collect();
    text.extend((!ports.is_empty()).then(|| format!("ports   {}\n", truncated_list(&ports, 8))));
    text.extend(
        (!state.is_empty())
            .then(|| format!("state   {}, so the old version stops first\n", truncated_list(&state, 8)))
            .filter(|_| definition.switch_mode() == SwitchMode::InTurn),
    );
    text
}

fn describe_machines(last: &Manifest, session: &Session) -> String {
    let (Some(census), mut text) = (session.fleet.census(), String::new()) else { return String::new() };
    let machines = count(members_of_release(census, last), "machine");
    let _ = write!(
        text,
        "for     {machines}{}",
        if last.select.is_everybody() {
            String::new()
        } else {
            format!(" of {}", audiences::describe(&last.select))
        }
    );
    if let Some(estimate) = estimate_for(last, &session.fleet) {
        let steps: Vec<u32> = estimate
            .rings
            .iter()
            .flat_map(|ring| {
                ring.steps.iter().scan(0, |before, step| Some(step - std::mem::replace(before, *step)))
            })
            .collect();
        let [least, likely] = [estimate.earliest_end, estimate.likeliest_end]
            .map(|end| roughly(end.saturating_sub(estimate.begins)));
        let _ = write!(text, ", in steps of {}; {least} to {likely}", truncated_list(&steps, 8));
    }
    text + "\n" + &describe_replicas(last, session)
}

/// Where they are and will be.
fn describe_replicas(manifest: &Manifest, session: &Session) -> String {
    let (Some(placement), Some(census)) = (&manifest.placement, session.fleet.census()) else {
        return String::new();
    };
    let wording = session.context.wording(&session.node);
    let machines = |is_added: bool| {
        let indexes =
            placement.members.indexes().filter(|index| placement.added.contains(*index) == is_added);
        let nodes: Vec<_> = indexes.filter_map(|index| Some(census.members.get(index)?.node)).collect();
        (!nodes.is_empty()).then(|| wording.machines(&nodes))
    };
    let id = GroupId::of(&manifest.component, &manifest.select);
    let wanted =
        session.node.placement.groups.iter().find(|group| group.id == id).map_or(0, |group| group.wanted);
    let wanted = wanted.clamp(placement.replicas.min, placement.replicas.max);
    let is_extra = placement.members.indexes().count() > usize::from(wanted);
    let kept = machines(false).map(|machines| format!("stays   on {machines}\n"));
    let added = machines(true).map(|machines| {
        format!(
            "starts  on {machines}{}\n",
            if is_extra { ", as an extra replica until it is done" } else { "" }
        )
    });
    kept.into_iter().chain(added).collect()
}
