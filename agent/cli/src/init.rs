//! `swell init`: writes a project's first definition, and later updates the files that it has written.

use std::path::{Path, PathBuf};

use clap::{Args, value_parser};
use groundswell_operations::context::{Context, path_word};
use groundswell_operations::init::{self, Outcome, Request};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::Host;
use groundswell_release::problem::{Problem, ProblemKind};
use groundswell_terminal::screen::{CommandOutput, Screen};

use crate::options::next;

/// Writes a project's component.toml: how to build and run it
#[derive(Args, Debug)]
#[command(
    after_help = "It recognises a Dockerfile, Python (Flask, FastAPI, Django), Node (Next.js, Nuxt, SvelteKit, Nest,
Astro, Vite), Go, Rust, a static site, a Procfile, a GGUF file and Ollama's Modelfile.
If several match, it picks one and lists the others. A Compose file needs no component.toml.

It can also write a PostgreSQL for an application: `--use postgres` runs Debian's package, and
`--use postgres:image` the official image.

Run it again to update the scripts that it has written. It never replaces one that you have edited.

EXAMPLES:
  swell init
  swell init --host shop.example
  swell init ./shop --name web --port 80
  swell init --use node                # although there is a Dockerfile
  swell init db --use postgres --for shop"
)]
pub struct InitArgs {
    /// The project's directory
    #[arg(default_value = ".")]
    folder: PathBuf,
    /// The component's name [default: the directory's name]
    #[arg(long, value_parser = ComponentName::new)]
    name: Option<ComponentName>,
    /// Serve it over HTTPS at this host name, such as shop.example or shop.example/api; can be repeated
    #[arg(long = "host", value_name = "NAME", value_delimiter = ',')]
    hosts: Vec<Host>,
    /// The port that clients connect to [default: none with --host, a database's usual one, else the first from 8080
    /// that no neighbouring project uses]
    #[arg(long, value_parser = value_parser!(u16).range(1..))]
    port: Option<u16>,
    /// The project type, such as dockerfile, node, python or go:cmd/server; `template` writes a generic file
    #[arg(long = "use", value_name = "CANDIDATE")]
    choice: Option<String>,
    /// With --use postgres: the application that may connect to it
    #[arg(long = "for", value_name = "APPLICATION", value_parser = ComponentName::new, conflicts_with = "hosts")]
    client: Option<ComponentName>,
}

pub(crate) fn run(args: InitArgs, context: &Context, screen: Screen) -> Result<CommandOutput, Problem> {
    let InitArgs { folder, name, hosts, port, choice, client } = args;
    let outcome = init::run(&Request { folder: folder.clone(), name, hosts, port, choice, client })?;

    let place = if folder == Path::new(".") { String::new() } else { format!(" {}", path_word(&folder)) };
    let next_steps = |sequel: Option<&str>| {
        let mut text = next(&format!("deploy{place}"), context, screen);
        text.extend(sequel.map(|command| next(command, context, screen)));
        text
    };
    match outcome {
        Outcome::Written(written) => {
            let mut text = format!("found   {}\n", written.draft.found) + &file_line("wrote", &written.file);
            text.extend(written.companions.iter().map(|path| file_line("wrote", path)));
            text += &render_notes(&written.draft.notes, screen);
            text += &next_steps(written.draft.sequel.as_deref());
            Ok(CommandOutput::new(text, &written))
        }
        Outcome::Renewed(renewed) => {
            let mut text = String::new();
            for path in &renewed.updated {
                let verb = if renewed.added.contains(path) { "wrote" } else { "updated" };
                text += &file_line(verb, &folder.join(path));
            }
            text += &render_notes(&renewed.notes, screen);
            if !renewed.edited.is_empty() {
                return Ok(CommandOutput::new(text, &renewed).with_failure(Some(ProblemKind::Refused)));
            }
            if renewed.updated.is_empty() {
                text += "The files that `swell init` has written are up to date.\n";
            } else {
                text += &next_steps(renewed.sequel.as_deref());
            }
            Ok(CommandOutput::new(text, &renewed))
        }
        Outcome::Compose(file) => {
            let mut text = format!(
                "found   {}, which needs no component.toml; with --name or --use, one is written for this \
                 directory's own program\n",
                file.found
            );
            text += &render_notes(&file.notes, screen);
            text += &next_steps(None);
            Ok(CommandOutput::new(text, &file))
        }
    }
}

fn file_line(verb: &str, path: &Path) -> String {
    format!("{verb:8}{}\n", path.trim_prefix(".").display())
}

fn render_notes(notes: &[String], screen: Screen) -> String {
    notes.iter().map(|note| screen.warn(&format!("note: {note}")) + "\n").collect()
}
