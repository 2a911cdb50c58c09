//! `swell init`: writes a project's first definition.

use std::path::{Path, PathBuf};

use clap::{Args, value_parser};
use groundswell_project::compose;
use groundswell_project::recognition::{heading, recognise};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, read_text, template};
use groundswell_release::disk::write_new;
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::screen::CommandOutput;

use crate::context::{Context, path_word};

const FIRST_PORT: u16 = 8080;

/// Writes a project's component.toml: how to build and run it
#[derive(Args, Debug)]
#[command(
    after_help = "It recognises a Dockerfile, Python (Flask, FastAPI, Django), Node, Go, Rust, a static site and a Procfile.
A Compose file needs no component.toml.

EXAMPLES:
  swell init
  swell init ./shop --name web --port 80"
)]
pub struct InitArgs {
    /// The project's folder
    #[arg(default_value = ".")]
    folder: PathBuf,
    /// What the fleet calls it [default: the folder's name]
    #[arg(long, alias = "component", value_parser = ComponentName::new)]
    name: Option<ComponentName>,
    /// The port to which its clients come [default: the first from 8080 that no project beside it has]
    #[arg(long, value_parser = value_parser!(u16).range(1..))]
    port: Option<u16>,
}

pub(crate) fn run(args: &InitArgs, context: &Context) -> Result<CommandOutput, CliError> {
    let folder = args.folder.canonicalize().map_err(|error| Problem::reading(&args.folder, &error))?;
    let place =
        if args.folder == Path::new(".") { String::new() } else { format!(" {}", path_word(&args.folder)) };
    let is_plain = args.name.is_none() && args.port.is_none() && !folder.join(DEFINITION_FILE).exists();
    if let Some(file) = compose::file_in(&folder).filter(|_| is_plain) {
        let found = file.file_name().unwrap_or_default().to_string_lossy();
        let lines = format!(
            "found   {found}, which needs no component.toml; with --name, one is written for this folder's own program\n"
        );
        let report = serde_json::json!({ "file": file.to_string_lossy(), "found": found, "notes": [] });
        return Ok(CommandOutput::new(lines + &context.next(&format!("deploy{place}")), &report));
    }
    let name = args.name.clone().or_else(|| name_of(&folder)).ok_or_else(|| {
        CliError::new(Code::Usage, "cannot name the component", "the folder's name will not do", "add --name")
    })?;
    let (what, text, notes) = match recognise(&folder) {
        Some(found) => {
            let port = args.port.unwrap_or_else(|| free_port_beside(&folder));
            let what = if found.has_no_port {
                found.what.clone()
            } else {
                format!("{}, for clients on port {port}", found.what)
            };
            (what, found.definition(&name, port), found.notes)
        }
        None if folder.read_dir().is_ok_and(|mut entries| entries.next().is_none()) => {
            let what = format!("cannot describe {}", folder.display());
            let todo = "name the folder of your project";
            return Err(CliError::new(Code::BadInput, what, "it is empty", todo));
        }
        None => {
            let note = "say in it what to run, and how; its comments show the keys".to_owned();
            (
                "no project that it knows".to_owned(),
                heading(&name) + &template_for(&folder)?.replacen("\n# user = ", "\n# or: user = ", 1),
                vec![note],
            )
        }
    };
    let file = write_definition(&args.folder, &text)?;
    let mut lines =
        format!("found   {what}\nwrote   {}\n", file.strip_prefix(".").unwrap_or(&file).display());
    lines.extend(notes.iter().map(|note| context.screen.warn(&format!("note: {note}")) + "\n"));
    let report = serde_json::json!({ "file": file.to_string_lossy(), "name": name, "found": what, "text": text, "notes": notes });
    Ok(CommandOutput::new(lines + &context.next(&format!("deploy{place}")), &report))
}

fn free_port_beside(folder: &Path) -> u16 {
    let others = folder.parent().and_then(|above| above.read_dir().ok()).into_iter().flatten().flatten();
    let definitions = others.filter_map(|other| {
        Definition::parse_in(&read_text(&other.path().join(DEFINITION_FILE)).ok()?, &other.path()).ok()
    });
    let taken: Vec<u16> = definitions.flat_map(|one| one.ports).map(|port| port.address.port()).collect();
    (FIRST_PORT..=u16::MAX).find(|port| !taken.contains(port)).unwrap_or(FIRST_PORT)
}

fn name_of(folder: &Path) -> Option<ComponentName> {
    let name = folder.file_name()?.to_string_lossy().to_lowercase();
    let words: Vec<&str> =
        name.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
    ComponentName::new(&words.join("-")).ok()
}

/// For files that are built already.
pub(crate) fn template_for(tree: &Path) -> Result<String, Problem> {
    template::for_tree(tree).map_err(|error| Problem::reading(tree, &error))
}

pub(crate) fn write_definition(folder: &Path, text: &str) -> Result<PathBuf, CliError> {
    let file = folder.join(DEFINITION_FILE);
    if file.symlink_metadata().is_ok() {
        let what = format!("cannot write {}", file.display());
        return Err(CliError::new(Code::Refused, what, "it exists", "edit it, or remove it first"));
    }
    write_new(&file, text.as_bytes(), 0o644)?;
    Ok(file)
}
