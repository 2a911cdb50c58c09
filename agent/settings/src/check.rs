//! Finds what is wrong with a folder of settings, for every machine that it is for, before anything is signed.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_protocol::trust::census::Census;
use groundswell_protocol::trust::manifest::Select;
use groundswell_release::definition::Definition;
use jsonschema::Validator;
use serde::Serialize;

use crate::flags::FlagFindings;
use crate::folder::{File, Folder};
use crate::formats::typography::describe_misreading;
use crate::formats::{Format, decode};
use crate::overlay::{self, Machine, Overlay};
use crate::render::{RenderedFile, render_with_doubts};
use crate::{Mistake, flags, schema, secrets, suggest};

/// How far after `${` the end of a placeholder is looked for.
const PLACEHOLDER_BYTES_MAX: usize = 300;
const PLACEHOLDERS: [&str; 3] = ["secret", "value", "machine"];

#[derive(Clone, Debug, Default, Serialize)]
pub struct Findings {
    pub mistakes: Vec<Mistake>,
    /// What is valid, and probably not meant.
    pub doubts: Vec<Mistake>,
    /// What stops nothing, such as what concerns only machines that may not exist.
    pub warnings: Vec<Mistake>,
    /// How many different sets of files the machines get.
    pub variants: usize,
}

/// Which list of [`Findings`] something in a machine's files belongs to.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Severity {
    Mistake,
    Doubt,
}

/// Checks each file by itself and, if all can be read, the files that each kind of machine would get.
pub fn check(folder: &Folder, definition: &Definition, fleet: Option<(&Census, &Select)>) -> Findings {
    let mut findings = Findings::default();
    let schemas = check_files(folder, &mut findings);
    if let Some((census, _)) = fleet {
        check_overlays(folder, census, &mut findings);
    }
    if !findings.mistakes.is_empty() {
        return findings;
    }

    let machines = folder.machines(fleet);
    findings.variants = machines.len();
    let mut affected_by: BTreeMap<(Mistake, Severity), Vec<&Machine>> = BTreeMap::new();
    for machine in &machines {
        for finding in check_machine(folder, machine, definition, &schemas) {
            affected_by.entry(finding).or_default().push(machine);
        }
    }

    for ((mut mistake, severity), affected) in affected_by {
        let affects_only_some = affected.len() < machines.len();
        if affects_only_some {
            mistake.why += &format!(" (for {})", describe_machines(folder, &affected));
        }
        // Without a census, machines that have no overlay may not exist.
        if fleet.is_none() && affects_only_some && mistake.lacks_secret {
            findings.warnings.push(mistake);
        } else if severity == Severity::Doubt {
            findings.doubts.push(mistake);
        } else {
            findings.mistakes.push(mistake);
        }
    }
    findings
}

/// Names the first of `machines` by its overlays, and says whether there are more.
fn describe_machines(folder: &Folder, machines: &[&Machine]) -> String {
    let names: Vec<String> = folder.overlays_of(machines[0]).iter().map(ToString::to_string).collect();
    let first = if names.is_empty() { "machines without an overlay".to_owned() } else { names.join(", ") };
    if machines.len() > 1 { format!("{first}, and others") } else { first }
}

/// Checks each file by itself, even if no machine gets it today. Returns the schemas by their origins.
fn check_files<'a>(folder: &'a Folder, findings: &mut Findings) -> BTreeMap<&'a str, Validator> {
    let described =
        folder.files().filter(|(_, name, _)| Format::of(name).is_some() && !schema::is_schema(name));
    let wanted: BTreeSet<String> = described.flat_map(|(_, name, _)| schema::names_for(name)).collect();
    let mut schemas = BTreeMap::new();
    for (_, name, file) in folder.files() {
        if secrets::name_of(name).is_some() {
            findings.mistakes.extend(secrets::about(file).err());
        } else if name.starts_with("secrets/") {
            let why = "it is not encrypted: add it with `swell secret set`, and remove this file";
            findings.mistakes.push(Mistake::new(&file.origin, why));
        } else if schema::is_schema(name) && !wanted.contains(name) {
            let near = suggest(name, wanted.iter().map(String::as_str));
            let why = format!("no TOML, YAML, JSON, INI or .env file of this name is beside it{near}");
            findings.mistakes.push(Mistake::new(&file.origin, why));
        } else if schema::is_schema(name) {
            match schema::compile(file) {
                Ok(schema) => {
                    schemas.insert(file.origin.as_str(), schema);
                }
                Err(mistake) => findings.mistakes.push(mistake),
            }
        } else if let Some(format) = Format::of(name) {
            match file.parse(format) {
                Ok(document) => {
                    let why = describe_misreading(format, &document.text, &document.value);
                    findings.warnings.extend(why.map(|why| Mistake::new(&file.origin, why)));
                }
                Err(mistake) => findings.mistakes.push(mistake),
            }
        }

        // These are almost right, and would have no effect.
        let near_misses = [unmerged_twin(folder, name), misnamed_overlay(name), mistyped_placeholder(file)];
        for why in near_misses.into_iter().flatten() {
            findings.doubts.push(Mistake::new(&file.origin, why));
        }
    }
    schemas
}

/// Warns if the base has this file under another extension, such as `app.yaml` for an overlay's `app.yml`.
fn unmerged_twin(folder: &Folder, name: &str) -> Option<String> {
    let base = folder.overlays.get(&Overlay::Base)?;
    let stem = name.rsplit_once('.').map_or(name, |(stem, _)| stem);
    let is_values = stem == "values";
    if !is_values && base.contains_key(name) {
        return None;
    }
    let extensions: &[&str] = if is_values { &["toml", "yaml", "yml", "json"] } else { &["yaml", "yml"] };
    if !extensions.iter().any(|extension| name.ends_with(extension)) {
        return None;
    }

    let mut spellings = extensions.iter().map(|extension| format!("{stem}.{extension}"));
    let twin = spellings.find(|other| other != name && base.contains_key(other))?;
    Some(format!("it is not merged with {twin}: give both one name"))
}

/// Warns of a file under a folder such as `overlay` or `Overlays`.
fn misnamed_overlay(name: &str) -> Option<String> {
    let (top, rest) = name.split_once('/')?;
    let is_similar = top.eq_ignore_ascii_case("overlay") || top.eq_ignore_ascii_case(overlay::FOLDER);
    if is_similar && rest.contains('/') {
        return Some("every machine gets it: overlays are in the directory `overlays`".to_owned());
    }
    None
}

/// Warns of the first placeholder that is misspelled, like `${Secrets:name}`, or is not closed.
fn mistyped_placeholder(file: &File) -> Option<String> {
    let text = decode(&file.bytes).ok()?;
    for rest in text.split("${").skip(1) {
        let inside =
            rest[..rest.floor_char_boundary(PLACEHOLDER_BYTES_MAX)].lines().next().unwrap_or_default();
        let Some((kind, name)) = inside.split_once(':') else { continue };
        let is_mistyped = if PLACEHOLDERS.contains(&kind) {
            !inside.contains('}')
        } else {
            PLACEHOLDERS.contains(&kind.to_lowercase().trim_end_matches('s'))
        };
        if is_mistyped && name.starts_with(char::is_alphabetic) {
            return Some(format!(
                "${{{kind}:… stays as it is: write ${{secret:NAME}}, ${{value:KEY}} or ${{machine:LABEL}}"
            ));
        }
    }
    None
}

/// Reports overlays that match no machine. One that looks like a typing error is a doubt, any other a warning.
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
            let finding = Mistake::new(&overlay.path(""), format!("the fleet has no {kind} {name}{near}"));
            if near.is_empty() {
                findings.warnings.push(finding);
            } else {
                findings.doubts.push(finding);
            }
        }
    }
}

/// Renders one machine's files, and checks them against their schemas and as feature flags.
fn check_machine(
    folder: &Folder,
    machine: &Machine,
    definition: &Definition,
    schemas: &BTreeMap<&str, Validator>,
) -> Vec<(Mistake, Severity)> {
    let (files, doubts) = match render_with_doubts(folder, machine, None) {
        Ok(rendered) => rendered,
        Err(mistakes) => return mistakes.into_iter().map(|mistake| (mistake, Severity::Mistake)).collect(),
    };
    let mut found: Vec<_> = doubts.into_iter().map(|doubt| (doubt, Severity::Doubt)).collect();
    let mut note = |file: &str, reasons: Vec<String>, severity: Severity| {
        found.extend(reasons.into_iter().map(|why| (Mistake::new(file, why), severity)));
    };

    let layers = folder.layers(machine);
    for (name, file) in &files {
        let schema_file =
            schema::names_for(name).iter().find_map(|name| layers.get(name.as_str())?.last().copied());
        let schema = schema_file.and_then(|file| schemas.get(file.origin.as_str()));
        if let (Some(schema), Some(value), Some(format)) = (schema, &file.value, Format::of(name)) {
            note(name, schema::violations(schema, value, format), Severity::Mistake);
        }
    }
    if let Some(name) = flags::file_name(definition, |name| files.contains_key(name)) {
        let FlagFindings { mistakes, doubts } = check_flag_file(files.get(&name));
        note(&name, mistakes, Severity::Mistake);
        note(&name, doubts, Severity::Doubt);
    }
    found
}

fn check_flag_file(file: Option<&RenderedFile>) -> FlagFindings {
    let refuse = |why: &str| FlagFindings { mistakes: vec![why.to_owned()], doubts: Vec::new() };
    let Some(RenderedFile { value: Some(value), secrets, .. }) = file else {
        return refuse("`flags` names it, and it is no JSON or YAML file in this directory");
    };
    if !secrets.is_empty() {
        return refuse("any program on a machine can ask for flags: keep secrets out of them");
    }
    flags::check(value)
}
