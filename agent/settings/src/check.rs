//! Finds what is wrong with a folder of settings, for every machine that it is for, before anything is signed.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::manifest::Select;
use groundswell_release::definition::Definition;
use jsonschema::Validator;
use serde::Serialize;

use crate::folder::{File, Folder};
use crate::formats::{Format, decode};
use crate::overlay::{self, Machine, Overlay};
use crate::render::{Rendered, render_with_doubts};
use crate::{Mistake, flags, schema, secrets, suggest};

const PLACEHOLDERS: [&str; 3] = ["secret", "value", "machine"];

#[derive(Clone, Debug, Default, Serialize)]
pub struct Findings {
    pub mistakes: Vec<Mistake>,
    /// Valid, and probably not meant.
    pub doubts: Vec<Mistake>,
    pub warnings: Vec<Mistake>,
    /// How many different sets of files the machines get.
    pub variants: usize,
}

pub fn check(folder: &Folder, definition: &Definition, fleet: Option<(&Census, &Select)>) -> Findings {
    let mut findings = Findings::default();
    let schemas = check_files(folder, &mut findings);
    fleet.iter().for_each(|(census, _)| check_overlays(folder, census, &mut findings));
    if !findings.mistakes.is_empty() {
        return findings;
    }
    let machines = folder.machines(fleet);
    findings.variants = machines.len();
    // For each finding, whether it is a doubt, and the overlays of the machines that have it.
    let mut found: BTreeMap<(Mistake, bool), Vec<Vec<Overlay>>> = BTreeMap::new();
    for machine in &machines {
        let (mistakes, doubts) = match render_with_doubts(folder, machine, None) {
            Ok((files, of_quoting)) => {
                let (mistakes, doubts) = check_rendered(folder, machine, &files, definition, &schemas);
                (mistakes, [doubts, of_quoting].concat())
            }
            Err(mistakes) => (mistakes, Vec::new()),
        };
        let all =
            mistakes.into_iter().map(|one| (one, false)).chain(doubts.into_iter().map(|one| (one, true)));
        all.for_each(|one| found.entry(one).or_default().push(folder.overlays_of(machine)));
    }
    for ((mut mistake, is_doubt), places) in found {
        // Without a census, machines that have no overlay may not exist.
        let is_assumed = fleet.is_none() && places.len() < machines.len() && mistake.lacks_secret;
        if places.len() < machines.len() {
            let names: Vec<String> = places[0].iter().map(ToString::to_string).collect();
            let first =
                if names.is_empty() { "machines without an overlay".to_owned() } else { names.join(", ") };
            mistake.why += &format!(" (for {first}{})", if places.len() > 1 { ", and others" } else { "" });
        }
        match (is_assumed, is_doubt) {
            (true, _) => findings.warnings.push(mistake),
            (_, true) => findings.doubts.push(mistake),
            _ => findings.mistakes.push(mistake),
        }
    }
    findings
}

/// Each file by itself, even if no machine gets it today. Returns the schemas by their origins.
fn check_files<'a>(folder: &'a Folder, findings: &mut Findings) -> BTreeMap<&'a str, Validator> {
    let described =
        folder.files().filter(|(_, name, _)| Format::of(name).is_some() && !schema::is_schema(name));
    let wanted: BTreeSet<String> = described.flat_map(|(_, name, _)| schema::names_for(name)).collect();
    let mut schemas = BTreeMap::new();
    for (_, name, file) in folder.files() {
        let checked = match Format::of(name) {
            _ if secrets::name_of(name).is_some() => secrets::about(file).map(drop),
            _ if name.starts_with("secrets/") => Err(Mistake::new(
                &file.origin,
                "it is not encrypted: add it with `swell secret set`, and remove this file",
            )),
            _ if schema::is_schema(name) && !wanted.contains(name) => {
                let near = suggest(name, wanted.iter().map(String::as_str));
                Err(Mistake::new(
                    &file.origin,
                    format!("no TOML, YAML, JSON, INI or .env file of this name is beside it{near}"),
                ))
            }
            _ if schema::is_schema(name) => {
                schema::compile(file).map(|one| drop(schemas.insert(file.origin.as_str(), one)))
            }
            Some(format) => file.parse(format).map(drop),
            None => Ok(()),
        };
        findings.mistakes.extend(checked.err());
        findings.doubts.extend(near_misses(folder, name, file).map(|why| Mistake::new(&file.origin, why)));
        if file.bytes.windows(16).any(|part| part == b"PRIVATE KEY-----") || name == "secrets.key" {
            let why = "it holds a private key, which every member could read: add it with `swell secret set`";
            findings.doubts.push(Mistake::new(&file.origin, why));
        }
    }
    schemas
}

/// Names and placeholders that are almost right, and would have no effect.
fn near_misses(folder: &Folder, name: &str, file: &File) -> impl Iterator<Item = String> {
    let base = folder.overlays.get(&Overlay::Base);
    let is_in_base = |name: &str| base.is_some_and(|files| files.contains_key(name));
    let stem = name.rsplit_once('.').map_or(name, |(stem, _)| stem);
    let ends = if stem == "values" { &["toml", "yaml", "yml", "json"][..] } else { &["yaml", "yml"] };
    let twins =
        ends.iter().map(|end| format!("{stem}.{end}")).filter(|other| other != name && is_in_base(other));
    let is_alike = ends.iter().any(|end| name.ends_with(end)) && (stem == "values" || !is_in_base(name));
    let twin =
        twins.take(is_alike.into()).map(|other| format!("it is not merged with {other}: give both one name"));
    let mut parts = name.split('/');
    let is_misnamed = parts.next().is_some_and(|first| {
        first.eq_ignore_ascii_case("overlay") || first.eq_ignore_ascii_case(overlay::FOLDER)
    });
    let misnamed = (is_misnamed && parts.count() > 1)
        .then(|| "every machine gets it: overlays are in the folder `overlays`".to_owned());
    let text = decode(&file.bytes).unwrap_or_default();
    let is_typo = |rest: &&str| {
        let inside = rest[..rest.floor_char_boundary(300)].lines().next().unwrap_or_default();
        inside.split_once(':').filter(|(_, after)| after.starts_with(char::is_alphabetic)).is_some_and(
            |(kind, _)| {
                let is_right = PLACEHOLDERS.contains(&kind);
                if is_right {
                    !inside.contains('}')
                } else {
                    PLACEHOLDERS.contains(&kind.to_lowercase().trim_end_matches('s'))
                }
            },
        )
    };
    let typo = text.split("${").skip(1).find(is_typo).map(|rest| {
        format!(
            "${{{}:… stays as it is: write ${{secret:NAME}}, ${{value:KEY}} or ${{machine:LABEL}}",
            rest.split(':').next().unwrap_or_default()
        )
    });
    twin.collect::<Vec<_>>().into_iter().chain(misnamed).chain(typo)
}

fn check_overlays(folder: &Folder, census: &Census, findings: &mut Findings) {
    for overlay in folder.overlays.keys() {
        let Some((kind, name)) = overlay.label() else { continue };
        let labels = match overlay {
            Overlay::Environment(_) => &census.rings[..],
            Overlay::Zone(_) => &census.zones,
            Overlay::Class(_) => &census.classes,
            _ if name.parse().is_ok_and(|node| census.member(&node).is_some()) => continue,
            _ => &[],
        };
        if labels.iter().all(|label| label != name) {
            let near = suggest(name, labels.iter().map(String::as_str));
            let list = if near.is_empty() { &mut findings.warnings } else { &mut findings.doubts };
            list.push(Mistake::new(&overlay.path(""), format!("the fleet has no {kind} {name}{near}")));
        }
    }
}

/// Returns mistakes and doubts.
fn check_rendered(
    folder: &Folder,
    machine: &Machine,
    files: &Rendered,
    definition: &Definition,
    schemas: &BTreeMap<&str, Validator>,
) -> (Vec<Mistake>, Vec<Mistake>) {
    let layers = folder.layers(machine);
    let mut mistakes = Vec::new();
    let mut doubts = Vec::new();
    for (name, file) in files {
        let schema =
            schema::names_for(name).iter().find_map(|name| layers.get(name.as_str())?.last().copied());
        let schema = schema.and_then(|file| schemas.get(file.origin.as_str()));
        if let (Some(schema), Some(value), Some(format)) = (schema, &file.value, Format::of(name)) {
            mistakes.extend(
                schema::violations(schema, value, format).into_iter().map(|why| Mistake::new(name, why)),
            );
        }
    }
    if let Some(name) = flags::file_name(definition, |name| files.contains_key(name)) {
        match files.get(&name).and_then(|file| Some((file.value.as_ref()?, file.secrets.is_empty()))) {
            Some((value, true)) => {
                let found = flags::check(value);
                mistakes.extend(found.mistakes.into_iter().map(|why| Mistake::new(&name, why)));
                doubts.extend(found.doubts.into_iter().map(|why| Mistake::new(&name, why)));
            }
            Some(_) => mistakes.push(Mistake::new(
                &name,
                "any program on a machine can ask for flags: keep secrets out of them",
            )),
            None => mistakes
                .push(Mistake::new(&name, "`flags` names it, and it is no JSON or YAML file in this folder")),
        }
    }
    (mistakes, doubts)
}
