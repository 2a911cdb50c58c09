//! Recognises a project with a `package.json`: a Node program, or a site that npm builds.

use std::path::Path;

use serde_json::Value;

use super::sources::{health_route, port_note, read_sources};
use super::{Recognised, shell_command};
use crate::files::read_or_empty;

/// The frameworks that are known, each with the folder that it builds into.
const FRAMEWORK_OUTPUTS: [(&str, &str); 4] =
    [("next", ".next"), ("nuxt", ".output"), ("react-scripts", "build"), ("@sveltejs/kit", "build")];
const DEVELOPMENT_SERVERS: [&str; 4] = ["react-scripts", "vite", "ng serve", "astro dev"];
const USUAL_MAIN_FILES: [&str; 5] = ["server.js", "index.js", "app.js", "server.mjs", "index.mjs"];

pub(super) fn recognise(folder: &Path) -> Option<Recognised> {
    let package: Value = serde_json::from_str(&read_or_empty(folder, "package.json")).ok()?;
    let build_command = build_command(folder, &package);
    let framework_output = framework_output(&package);
    let output = framework_output.unwrap_or("dist");

    let Some(run) = run_command(folder, &package) else {
        let build = vec![("command", build_command?.into()), ("files", vec![output].into())];
        return Some(Recognised {
            what: "a site that npm builds".to_owned(),
            serve: Some(output),
            build,
            ..Recognised::default()
        });
    };

    let sources = read_sources(folder, &[".js", ".mjs", ".cjs", ".ts"]);
    let mut found = Recognised {
        what: "a Node program".to_owned(),
        run,
        live: health_route(&sources),
        ..Recognised::default()
    };
    if let Some(command) = build_command {
        found.build.push(("command", command.into()));
        let entry_points = [start_script(&package), package["main"].as_str()];
        let runs_from_output = entry_points.iter().flatten().any(|line| line.contains(output));
        if framework_output.is_some() || runs_from_output {
            found.build.push(("files", vec![".", output].into()));
        }
    }
    found.build.push(("dependencies", "node".into()));
    found.migrate = package["scripts"]["migrate"].as_str().map(shell_command);
    if framework_output.is_none() {
        found.notes.extend(port_note(&sources));
    }
    Some(found)
}

fn build_command(folder: &Path, package: &Value) -> Option<String> {
    if !package["scripts"]["build"].is_string() {
        return None;
    }
    let install =
        if folder.join("package-lock.json").exists() { "npm ci" } else { "npm install --no-package-lock" };
    Some(format!("{install} && npm run build"))
}

fn framework_output(package: &Value) -> Option<&'static str> {
    let uses =
        |name: &str| ["dependencies", "devDependencies"].iter().any(|list| !package[list][name].is_null());
    let (_, output) = FRAMEWORK_OUTPUTS.into_iter().find(|(framework, _)| uses(framework))?;
    Some(output)
}

/// Returns the script `start`, unless that runs a server for developers.
fn start_script(package: &Value) -> Option<&str> {
    let script = package["scripts"]["start"].as_str()?;
    if DEVELOPMENT_SERVERS.iter().any(|server| script.starts_with(server)) {
        return None;
    }
    Some(script)
}

fn run_command(folder: &Path, package: &Value) -> Option<Vec<String>> {
    if let Some(script) = start_script(package) {
        return Some(shell_command(script));
    }
    let mut candidates = package["main"].as_str().into_iter().chain(USUAL_MAIN_FILES);
    let main = candidates.find(|name| folder.join(name).is_file())?;
    Some(vec!["node".to_owned(), main.to_owned()])
}
