//! Changes a feature flag in a folder of settings.

use std::collections::{BTreeMap, BTreeSet};

use groundswell_release::nearest::nearest;
use groundswell_release::problem::Problem;
use groundswell_settings::flags::{USUAL_FILES, file_name};
use groundswell_settings::folder::{File, Folder};
use groundswell_settings::overlay::Overlay;
use groundswell_settings::render::merged_value;
use groundswell_settings::set::{overriding, set_path};
use serde_json::{Map, Value, json};

use super::folder::Settings;
use super::publish::{Edit, EditedFile, exceptions};
use crate::context::Context;

/// The share that is all users. Shares are in hundredths of a per cent.
pub const ALL_USERS: u32 = 10_000;

/// The request to give a flag's variant to all users, or to a share of them.
pub struct SetFlag<'a> {
    pub flag: &'a str,
    pub variant: &'a str,
    /// This is in hundredths of a per cent. The others get the default variant.
    pub share: Option<u32>,
    /// A flag that does not exist is added, with the variants on and off.
    pub is_new: bool,
    /// A rule that was written by hand is removed.
    pub drops_rule: bool,
    pub overlay: Overlay,
}

impl SetFlag<'_> {
    pub fn edit(&self, settings: &Settings) -> Result<Edit, Problem> {
        let mut editor = FlagEditor::new(self, settings);
        let existing = editor.read_flag()?;
        let flag = existing.clone().unwrap_or_else(new_flag);
        let variant = find_variant(self, &flag)?;
        let fields = fields_to_set(self, &flag, &variant)?;

        if existing.is_none() {
            editor.add_flag(flag)?;
        }
        for (field, value) in fields {
            editor.set_field(field, value)?;
        }
        Ok(editor.finish(&variant, &settings.context))
    }

    fn refusal(&self, why: impl std::fmt::Display, todo: &str) -> Problem {
        Problem::bad_input(format!("cannot set the flag {}", self.flag), why, todo)
    }

    fn needs_manual_edit(&self, why: impl std::fmt::Display) -> Problem {
        self.refusal(why, "edit its file, and run `swell config check`")
    }
}

/// Returns the flag that `--new` adds, in flagd's format.
fn new_flag() -> Value {
    json!({ "state": "ENABLED", "variants": { "on": true, "off": false }, "defaultVariant": "off" })
}

fn keys_of(value: &Value) -> Vec<&str> {
    match value.as_object() {
        Some(object) => object.keys().map(String::as_str).collect(),
        None => Vec::new(),
    }
}

/// Finds the variant by its exact name, or else by its name in any case or by its value.
fn find_variant(request: &SetFlag<'_>, flag: &Value) -> Result<String, Problem> {
    let variants = &flag["variants"];
    let names = keys_of(variants);
    if names.contains(&request.variant) {
        return Ok(request.variant.to_owned());
    }
    for &name in &names {
        let value = variants[name].to_string();
        if name.eq_ignore_ascii_case(request.variant) || value == request.variant {
            return Ok(name.to_owned());
        }
    }
    Err(request.refusal(format!("its variants are {}", names.join(", ")), "name one of them"))
}

/// Returns the fields of the flag that must change in the overlay, with their new values.
fn fields_to_set(
    request: &SetFlag<'_>,
    flag: &Value,
    variant: &str,
) -> Result<Vec<(&'static str, Value)>, Problem> {
    let rule = flag["targeting"].as_object().filter(|rule| !rule.is_empty());
    if rule.is_some_and(|rule| !is_share_rule(rule)) && !request.drops_rule {
        let todo = "edit that in its file, or add --drop-rule";
        return Err(request.refusal("it has a rule that was written by hand", todo));
    }

    let mut fields = Vec::new();
    if let Some(share) = request.share {
        let Some(rest) = variant_for_others(flag, variant) else {
            let why = format!("{variant} is its default, so the others would get it too");
            return Err(request.refusal(why, "set another default first"));
        };
        fields.push(("targeting", share_rule(variant, share, rest)));
        fields.push(("defaultVariant", rest.into()));
    } else {
        // An overlay always gets an empty rule, against one that the base may get later.
        if rule.is_some() || request.overlay != Overlay::Base {
            fields.push(("targeting", json!({})));
        }
        fields.push(("defaultVariant", variant.into()));
    }
    if flag["state"] != "ENABLED" {
        fields.push(("state", "ENABLED".into()));
    }
    Ok(fields)
}

/// Returns what the users outside a share of `variant` get: the default, or else the other one of two variants.
fn variant_for_others<'a>(flag: &'a Value, variant: &str) -> Option<&'a str> {
    if let Some(default) = flag["defaultVariant"].as_str()
        && default != variant
    {
        return Some(default);
    }
    let names = keys_of(&flag["variants"]);
    if names.len() != 2 {
        return None;
    }
    names.into_iter().find(|name| *name != variant)
}

/// Returns the rule that gives `variant` to a share of users. Its weights are whole per cent where that is exact.
fn share_rule(variant: &str, share: u32, rest: &str) -> Value {
    let unit = if share.is_multiple_of(100) { 100 } else { 1 };
    json!({ "fractional": [[variant, share / unit], [rest, (ALL_USERS - share) / unit]] })
}

/// Returns whether the rule has the form that [`share_rule`] writes.
fn is_share_rule(rule: &Map<String, Value>) -> bool {
    let buckets = rule.get("fractional").and_then(Value::as_array);
    buckets.is_some_and(|buckets| buckets.len() == 2 && buckets[0].is_array())
}

/// Changes one flag in a copy of the folder, and collects the files to save.
struct FlagEditor<'a> {
    request: &'a SetFlag<'a>,
    folder: Folder,
    /// The name of the file that holds the flags.
    name: String,
    changed: BTreeMap<Overlay, File>,
}

impl<'a> FlagEditor<'a> {
    fn new(request: &'a SetFlag<'a>, settings: &Settings) -> Self {
        let folder = settings.folder.clone();
        let name = file_name(&settings.definition, |name| folder.files().any(|(_, other, _)| other == name));
        let name = name.unwrap_or_else(|| USUAL_FILES[0].to_owned());
        Self { request, folder, name, changed: BTreeMap::new() }
    }

    /// Returns the flag as the overlay's machines see it, or `None` if `--new` is to add it.
    fn read_flag(&self) -> Result<Option<Value>, Problem> {
        let request = self.request;
        let document = merged_value(&self.folder, &[Overlay::Base, self.request.overlay.clone()], &self.name)
            .map_err(|mistake| request.needs_manual_edit(mistake.to_string()))?;
        let flags = &document["flags"];
        if flags.is_array() {
            return Err(request.needs_manual_edit("its flags are a list, and only a table can be changed"));
        }

        let flag = &flags[request.flag];
        if !flag.is_null() {
            return Ok(Some(flag.clone()));
        }
        if request.is_new {
            return Ok(None);
        }
        let todo = match nearest(request.flag, &keys_of(flags)) {
            Some(near) => format!("did you mean {near}? --new adds it"),
            None => "--new adds it".to_owned(),
        };
        Err(request.refusal(format!("{} has no such flag", self.name), &todo))
    }

    fn add_flag(&mut self, flag: Value) -> Result<(), Problem> {
        self.set(Overlay::Base, &["flags", self.request.flag], flag)
    }

    fn set_field(&mut self, field: &str, value: Value) -> Result<(), Problem> {
        self.set(self.request.overlay.clone(), &["flags", self.request.flag, field], value)
    }

    fn set(&mut self, overlay: Overlay, path: &[&str], value: Value) -> Result<(), Problem> {
        let change = set_path(&self.folder, &overlay, &self.name, path, &value.into())
            .map_err(|why| self.request.needs_manual_edit(why))?;
        let files = self.folder.overlays.entry(overlay.clone()).or_default();
        files.insert(self.name.clone(), change.file.clone());
        self.changed.insert(overlay, change.file);
        Ok(())
    }

    /// Returns the changed files, and a line that says who gets `variant`.
    fn finish(self, variant: &str, context: &Context) -> Edit {
        let Self { request, folder, name, changed } = self;
        let key = request.flag;
        let overlay = &request.overlay;
        let whom = match request.share {
            Some(share) => format!("{} % of users", f64::from(share) / 100.0),
            None => "everybody".to_owned(),
        };
        let place = if *overlay == Overlay::Base { String::new() } else { format!(" in {overlay}") };

        let mut overriding_overlays = BTreeSet::new();
        for field in ["targeting", "defaultVariant", "state"] {
            overriding_overlays.extend(overriding(&folder, overlay, &name, &["flags", key, field]));
        }
        let except = exceptions(&Vec::from_iter(overriding_overlays), context);

        Edit {
            files: changed
                .into_iter()
                .map(|(overlay, file)| EditedFile { overlay, name: name.clone(), file })
                .collect(),
            lines: vec![format!("flag {key}: {variant} for {whom}{place}{except}")],
            note: None,
            may_undo: true,
        }
    }
}
