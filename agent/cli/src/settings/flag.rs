//! `swell flag`: lists the feature flags that an agent answers for, and changes them in a folder of settings.

use clap::{Args, Subcommand};
use groundswell_api::settings::FlagView;
use groundswell_release::nearest::nearest;
use groundswell_settings::flags::{USUAL_FILES, file_name};
use groundswell_settings::overlay::Overlay;
use groundswell_settings::render::merged_value;
use groundswell_settings::set::{overriding, set_path};
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::screen::{CommandOutput, literal, table};
use serde_json::{Value, json};

use super::folder::{FolderArgs, OverlayArgs};
use super::kill::{self, KillArgs};
use super::publish::{Edit, SaveArgs, exceptions};
use crate::context::Context;

/// Lists, changes and kills feature flags
#[derive(Subcommand, Debug)]
pub enum FlagVerb {
    List(ListArgs),
    Set(Box<SetArgs>),
    Kill(Box<KillArgs>),
}

/// Lists the flags that an agent answers for
#[derive(Args, Debug)]
#[command(after_help = "EXAMPLES:
  swell flag list
  swell flag list --agent ssh://web-1 --json")]
pub struct ListArgs;

/// Gives a variant to everybody, or to a share of users
#[derive(Args, Debug)]
#[command(
    after_help = "A user stays in a share as it grows. The change goes out in waves; `swell flag kill` does not wait.

EXAMPLES:
  swell flag set new-checkout off --new
  swell flag set new-checkout on --percent 10 --publish
  swell flag set new-checkout on --ring staging --publish"
)]
pub struct SetArgs {
    flag: String,
    variant: String,
    /// Only this share of users gets it, by their targeting key; the others get the default variant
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

/// In hundredths of a per cent.
fn parse_percent(text: &str) -> Result<u32, String> {
    let number = text.trim_end_matches(['%', ' ']).replace(',', ".");
    let (whole, part) = number.split_once('.').unwrap_or((&number, ""));
    let read = format!("{whole}{part:0<2}")
        .parse()
        .ok()
        .filter(|share| part.len() <= 2 && *share <= 10_000 && !number.is_empty());
    read.ok_or_else(|| "write a number from 0 to 100, with at most two decimals".to_owned())
}

pub(crate) fn run(verb: FlagVerb, context: &Context) -> Result<CommandOutput, CliError> {
    match verb {
        FlagVerb::List(_) => list(context),
        FlagVerb::Set(args) => set(&args, context),
        FlagVerb::Kill(args) => kill::run(&args, context),
    }
}

fn list(context: &Context) -> Result<CommandOutput, CliError> {
    let screen = context.screen;
    let all = context.daemon()?.request(async |client| client.flags().await)?;
    let row = |one: &FlagView| {
        let state = match all.kills.iter().any(|kill| kill.flag == one.flag) {
            true => "killed",
            false if !one.enabled => "disabled",
            false if one.has_targeting => "by rule",
            false => "fixed",
        };
        let variants = one.variants.keys().cloned().collect::<Vec<_>>().join(" ");
        let default = one.default_variant.clone().unwrap_or_else(|| "-".to_owned());
        let from = format!("{} {}", one.component, one.version);
        [one.flag.clone(), state.to_owned(), default, variants, from].map(|cell| literal(&cell))
    };
    let mut text = match all.flags.iter().map(row).collect::<Vec<_>>() {
        rows if rows.is_empty() => "this machine has no flags\n".to_owned(),
        rows => table(screen, ["FLAG", "STATE", "DEFAULT", "VARIANTS", "FROM"], &rows),
    };
    for kill in &all.kills {
        let reason = if kill.reason.is_empty() { String::new() } else { format!(" ({})", kill.reason) };
        text += &(screen
            .warn(&literal(&format!("{} is killed{reason}, until `swell flag kill {0} --lift`", kill.flag)))
            + "\n");
    }
    let served = all.listen.map_or_else(
        || {
            "not served: none is released here, or 127.0.0.1:8016 is in use and agent.toml sets no `flags`"
                .to_owned()
        },
        |at| format!("OFREP at http://{at}"),
    );
    Ok(CommandOutput::new(text + &screen.faint(&served) + "\n", &all))
}

fn set(args: &SetArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let settings = args.folder.for_flags().lock(context)?;
    let key = args.flag.as_str();
    let refused = |why: String, todo: &str| {
        CliError::new(Code::BadInput, format!("cannot set the flag {key}"), why, todo)
    };
    let by_hand = |why: String| refused(why, "edit its file, and run `swell config check`");
    let overlay = settings.overlay(&args.overlay)?.unwrap_or_default();
    let mut folder = settings.folder.clone();
    let name = file_name(&settings.definition, |name| folder.files().any(|(_, other, _)| other == name));
    let name = name.unwrap_or_else(|| USUAL_FILES[0].to_owned());
    let document = merged_value(&folder, &[Overlay::Base, overlay.clone()], &name)
        .map_err(|mistake| by_hand(mistake.to_string()))?;
    if document["flags"].is_array() {
        return Err(by_hand("its flags are a list, and only a table can be changed".to_owned()));
    }
    let mut flag = document["flags"][key].clone();
    let mut changes = Vec::new();
    if flag.is_null() {
        let known: Vec<&str> = document["flags"]
            .as_object()
            .into_iter()
            .flat_map(|all| all.keys().map(String::as_str))
            .collect();
        if !args.new {
            let todo = nearest(key, &known).map_or_else(
                || "--new adds it".to_owned(),
                |near| format!("did you mean {near}? --new adds it"),
            );
            return Err(refused(format!("{name} has no such flag"), &todo));
        }
        flag =
            json!({ "state": "ENABLED", "variants": { "on": true, "off": false }, "defaultVariant": "off" });
        changes.push((Overlay::Base, vec!["flags", key], flag.clone()));
    }
    let variants = flag["variants"].as_object().cloned().unwrap_or_default();
    let is_meant = |(name, value): &(&String, &Value)| {
        name.eq_ignore_ascii_case(&args.variant) || value.to_string() == args.variant
    };
    let variant = variants
        .get_key_value(&args.variant)
        .or_else(|| variants.iter().find(is_meant))
        .map(|(name, _)| name.as_str());
    let names = || variants.keys().cloned().collect::<Vec<_>>().join(", ");
    let variant =
        variant.ok_or_else(|| refused(format!("its variants are {}", names()), "name one of them"))?;
    let rule = flag["targeting"].as_object().filter(|rule| !rule.is_empty());
    let is_share = |rule: &&serde_json::Map<_, _>| {
        rule.get("fractional")
            .and_then(Value::as_array)
            .is_some_and(|all| all.len() == 2 && all[0].is_array())
    };
    if rule.is_some_and(|rule| !is_share(&rule)) && !args.drop_rule {
        return Err(refused(
            "it has a rule that was written by hand".to_owned(),
            "edit that in its file, or add --drop-rule",
        ));
    }
    let mut change = |field, value| changes.push((overlay.clone(), vec!["flags", key, field], value));
    let whom = match args.percent {
        Some(share) => {
            let rest = flag["defaultVariant"].as_str().filter(|default| *default != variant);
            let rest = rest.or_else(|| {
                variants.keys().map(String::as_str).find(|other| variants.len() == 2 && *other != variant)
            });
            let rest = rest.ok_or_else(|| {
                refused(
                    format!("{variant} is its default, so the others would get it too"),
                    "set another default first",
                )
            })?;
            let unit = if share % 100 == 0 { 100 } else { 1 };
            change(
                "targeting",
                json!({ "fractional": [[variant, share / unit], [rest, (10_000 - share) / unit]] }),
            );
            change("defaultVariant", rest.into());
            format!("{} % of users", f64::from(share) / 100.0)
        }
        None => {
            // Also against a rule that the base gets later.
            if rule.is_some() || overlay != Overlay::Base {
                change("targeting", json!({}));
            }
            change("defaultVariant", variant.into());
            "everybody".to_owned()
        }
    };
    if flag["state"] != "ENABLED" {
        change("state", "ENABLED".into());
    }
    let mut files = std::collections::BTreeMap::new();
    for (overlay, path, value) in changes {
        let file = set_path(&folder, &overlay, &name, &path, &value.into()).map_err(by_hand)?.file;
        folder.overlays.entry(overlay.clone()).or_default().insert(name.clone(), file.clone());
        files.insert(overlay, file);
    }
    let files = files.into_iter().map(|(overlay, file)| (overlay, name.clone(), file)).collect();
    let own = |field| overriding(&folder, &overlay, &name, &["flags", key, field]);
    let others: std::collections::BTreeSet<String> =
        ["targeting", "defaultVariant", "state"].into_iter().flat_map(own).collect();
    let except = exceptions(&Vec::from_iter(others), &settings.context);
    let place = if overlay == Overlay::Base { String::new() } else { format!(" in {overlay}") };
    args.save.save(
        settings,
        &Edit {
            files,
            lines: vec![format!("flag {key}: {variant} for {whom}{place}{except}")],
            may_undo: true,
        },
        context.screen,
    )
}
