//! `swell flag`: lists the feature flags that an agent answers for, and changes them in a folder of settings.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;

use clap::{Args, Subcommand};
use groundswell_api::settings::{FlagList, FlagView};
use groundswell_release::nearest::nearest;
use groundswell_release::problem::Problem;
use groundswell_settings::flags::{USUAL_FILES, file_name};
use groundswell_settings::folder::{File, Folder};
use groundswell_settings::overlay::Overlay;
use groundswell_settings::render::merged_value;
use groundswell_settings::set::{overriding, set_path};
use groundswell_terminal::screen::{CommandOutput, table};
use groundswell_units::formatting::literal;
use serde_json::{Map, Value, json};

use super::folder::{FolderArgs, OverlayArgs, Settings};
use super::kill::{self, KillArgs};
use super::publish::{Edit, EditedFile, SaveArgs, exceptions};
use crate::context::Context;

/// The share that is all users. Shares are in hundredths of a per cent.
const ALL_USERS: u32 = 10_000;

/// Lists, changes and kills feature flags
#[derive(Subcommand, Debug)]
pub enum FlagVerb {
    List(ListArgs),
    Set(Box<SetArgs>),
    Kill(Box<KillArgs>),
}

/// Lists the flags that an agent serves
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell flag list
  swell flag list --agent ssh://web-1 --json")]
pub struct ListArgs;

/// Sets a flag's variant for all users, or for a percentage of them
#[derive(Args, Debug)]
#[command(
    after_help = "Users who have the variant keep it as the percentage grows. The change goes out in waves; `swell \
        flag kill` does not wait.

EXAMPLES:
  swell flag set new-checkout off --new
  swell flag set new-checkout on --percent 10 --publish
  swell flag set new-checkout on --ring staging --publish"
)]
pub struct SetArgs {
    flag: String,
    variant: String,
    /// Only this percentage of users gets the variant, by their targeting key; the others get the default variant
    #[arg(long, value_name = "N", value_parser = parse_percent)]
    percent: Option<u32>,
    /// Add the flag, with the variants on and off
    #[arg(long)]
    new: bool,
    /// Remove a rule that was written by hand
    #[arg(long)]
    drop_rule: bool,
    #[command(flatten)]
    overlay: OverlayArgs,
    #[command(flatten)]
    folder: FolderArgs,
    #[command(flatten)]
    save: SaveArgs,
}

/// Parses a percentage into hundredths of a per cent.
fn parse_percent(text: &str) -> Result<u32, String> {
    let number = text.trim_end_matches(['%', ' ']).replace(',', ".");
    let (whole, decimals) = number.split_once('.').unwrap_or((&number, ""));
    let is_well_formed = !number.is_empty() && decimals.len() <= 2;
    match format!("{whole}{decimals:0<2}").parse() {
        Ok(share) if is_well_formed && share <= ALL_USERS => Ok(share),
        _ => Err("write a number from 0 to 100, with at most two decimals".to_owned()),
    }
}

pub fn run(verb: FlagVerb, context: &Context) -> Result<CommandOutput, Problem> {
    match verb {
        FlagVerb::List(_) => list(context),
        FlagVerb::Set(args) => set(&args, context),
        FlagVerb::Kill(args) => kill::run(&args, context),
    }
}

fn list(context: &Context) -> Result<CommandOutput, Problem> {
    let screen = context.screen;
    let list = context.daemon()?.request(async |client| client.flags().await)?;
    let rows: Vec<_> = list.flags.iter().map(|view| row(view, &list)).collect();
    let mut text = if rows.is_empty() {
        "this machine has no flags\n".to_owned()
    } else {
        table(screen, ["FLAG", "STATE", "DEFAULT", "VARIANTS", "FROM"], &rows)
    };

    for kill in &list.kills {
        let reason = if kill.reason.is_empty() { String::new() } else { format!(" ({})", kill.reason) };
        let line = format!("{} is killed{reason}, until `swell flag kill {0} --lift`", kill.flag);
        let _ = writeln!(text, "{}", screen.warn(&literal(&line)));
    }

    let served = match list.listen {
        Some(address) => &format!("OFREP at http://{address}"),
        None => {
            "not served: none is released here, or 127.0.0.1:8016 is in use and agent.toml sets no `flags`"
        }
    };
    let _ = writeln!(text, "{}", screen.faint(served));
    Ok(CommandOutput::new(text, &list))
}

fn row(view: &FlagView, list: &FlagList) -> [String; 5] {
    let is_killed = list.kills.iter().any(|kill| kill.flag == view.flag);
    let state = if is_killed {
        "killed"
    } else if !view.enabled {
        "disabled"
    } else if view.has_targeting {
        "by rule"
    } else {
        "fixed"
    };
    let variants = view.variants.keys().cloned().collect::<Vec<_>>().join(" ");
    let default = view.default_variant.clone().unwrap_or_else(|| "-".to_owned());
    let from = format!("{} {}", view.component, view.version);
    [view.flag.clone(), state.to_owned(), default, variants, from].map(|cell| literal(&cell))
}

fn set(args: &SetArgs, context: &Context) -> Result<CommandOutput, Problem> {
    let settings = args.folder.for_flags().lock(context)?;
    let overlay = settings.overlay(&args.overlay)?.unwrap_or_default();
    let mut editor = FlagEditor::new(args, &settings, overlay);

    let existing = editor.read_flag()?;
    let flag = existing.clone().unwrap_or_else(new_flag);
    let variant = find_variant(args, &flag)?;
    let fields = fields_to_set(args, &flag, &variant, &editor.overlay)?;

    if existing.is_none() {
        editor.add_flag(flag)?;
    }
    for (field, value) in fields {
        editor.set_field(field, value)?;
    }
    let edit = editor.finish(&variant, &settings.context);
    args.save.save(settings, &edit, context.screen)
}

impl SetArgs {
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
fn find_variant(args: &SetArgs, flag: &Value) -> Result<String, Problem> {
    let variants = &flag["variants"];
    let names = keys_of(variants);
    if names.contains(&args.variant.as_str()) {
        return Ok(args.variant.clone());
    }
    for &name in &names {
        let value = variants[name].to_string();
        if name.eq_ignore_ascii_case(&args.variant) || value == args.variant {
            return Ok(name.to_owned());
        }
    }
    Err(args.refusal(format!("its variants are {}", names.join(", ")), "name one of them"))
}

/// Returns the fields of the flag that must change in `overlay`, with their new values.
fn fields_to_set(
    args: &SetArgs,
    flag: &Value,
    variant: &str,
    overlay: &Overlay,
) -> Result<Vec<(&'static str, Value)>, Problem> {
    let rule = flag["targeting"].as_object().filter(|rule| !rule.is_empty());
    if rule.is_some_and(|rule| !is_share_rule(rule)) && !args.drop_rule {
        let todo = "edit that in its file, or add --drop-rule";
        return Err(args.refusal("it has a rule that was written by hand", todo));
    }

    let mut fields = Vec::new();
    if let Some(share) = args.percent {
        let Some(rest) = variant_for_others(flag, variant) else {
            let why = format!("{variant} is its default, so the others would get it too");
            return Err(args.refusal(why, "set another default first"));
        };
        fields.push(("targeting", share_rule(variant, share, rest)));
        fields.push(("defaultVariant", rest.into()));
    } else {
        // An overlay always gets an empty rule, against one that the base may get later.
        if rule.is_some() || *overlay != Overlay::Base {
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
    args: &'a SetArgs,
    folder: Folder,
    overlay: Overlay,
    /// The name of the file that holds the flags.
    name: String,
    changed: BTreeMap<Overlay, File>,
}

impl<'a> FlagEditor<'a> {
    fn new(args: &'a SetArgs, settings: &Settings, overlay: Overlay) -> Self {
        let folder = settings.folder.clone();
        let name = file_name(&settings.definition, |name| folder.files().any(|(_, other, _)| other == name));
        let name = name.unwrap_or_else(|| USUAL_FILES[0].to_owned());
        Self { args, folder, overlay, name, changed: BTreeMap::new() }
    }

    /// Returns the flag as the overlay's machines see it, or `None` if `--new` is to add it.
    fn read_flag(&self) -> Result<Option<Value>, Problem> {
        let args = self.args;
        let document = merged_value(&self.folder, &[Overlay::Base, self.overlay.clone()], &self.name)
            .map_err(|mistake| args.needs_manual_edit(mistake.to_string()))?;
        let flags = &document["flags"];
        if flags.is_array() {
            return Err(args.needs_manual_edit("its flags are a list, and only a table can be changed"));
        }

        let flag = &flags[&args.flag];
        if !flag.is_null() {
            return Ok(Some(flag.clone()));
        }
        if args.new {
            return Ok(None);
        }
        let todo = match nearest(&args.flag, &keys_of(flags)) {
            Some(near) => format!("did you mean {near}? --new adds it"),
            None => "--new adds it".to_owned(),
        };
        Err(args.refusal(format!("{} has no such flag", self.name), &todo))
    }

    fn add_flag(&mut self, flag: Value) -> Result<(), Problem> {
        self.set(Overlay::Base, &["flags", &self.args.flag], flag)
    }

    fn set_field(&mut self, field: &str, value: Value) -> Result<(), Problem> {
        self.set(self.overlay.clone(), &["flags", &self.args.flag, field], value)
    }

    fn set(&mut self, overlay: Overlay, path: &[&str], value: Value) -> Result<(), Problem> {
        let change = set_path(&self.folder, &overlay, &self.name, path, &value.into())
            .map_err(|why| self.args.needs_manual_edit(why))?;
        let files = self.folder.overlays.entry(overlay.clone()).or_default();
        files.insert(self.name.clone(), change.file.clone());
        self.changed.insert(overlay, change.file);
        Ok(())
    }

    /// Returns the changed files, and a line that says who gets `variant`.
    fn finish(self, variant: &str, context: &Context) -> Edit {
        let Self { args, folder, overlay, name, changed } = self;
        let key = &args.flag;
        let whom = match args.percent {
            Some(share) => format!("{} % of users", f64::from(share) / 100.0),
            None => "everybody".to_owned(),
        };
        let place = if overlay == Overlay::Base { String::new() } else { format!(" in {overlay}") };

        let mut overriding_overlays = BTreeSet::new();
        for field in ["targeting", "defaultVariant", "state"] {
            overriding_overlays.extend(overriding(&folder, &overlay, &name, &["flags", key, field]));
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
