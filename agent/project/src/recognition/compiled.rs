//! Recognises Go and Rust projects. Their releases hold only the compiled program and its assets.

use std::path::Path;

use super::Recognised;
use super::sources::{SourceFile, health_route, port_note, read_sources};
use crate::files::read_toml;

pub(super) fn recognise_go(folder: &Path) -> Option<Recognised> {
    if !folder.join("go.mod").exists() {
        return None;
    }
    let sources = read_sources(folder, &[".go"]);
    let main = sources.iter().find(|source| source.text.lines().any(|line| line.trim() == "package main"))?;
    let package = match main.path.rsplit_once('/') {
        Some((inner, _)) => format!("./{inner}"),
        None => ".".to_owned(),
    };
    let command =
        format!("CGO_ENABLED=0 go build -trimpath -buildvcs=false -o \"$SWELL_OUTPUT/server\" {package}");
    Some(compiled("a Go program", command, "./server".to_owned(), folder, &sources))
}

pub(super) fn recognise_rust(folder: &Path) -> Option<Recognised> {
    let manifest = read_toml(folder, "Cargo.toml");
    let first_binary = manifest.get("bin").and_then(|binaries| binaries.get(0));
    let name = first_binary.or(manifest.get("package"))?.get("name")?.as_str()?;
    let locked = if folder.join("Cargo.lock").exists() { " --locked" } else { "" };
    let command = format!("cargo install --path . --bin {name}{locked} --no-track --root \"$SWELL_OUTPUT\"");
    Some(compiled(
        "a Rust program",
        command,
        format!("./bin/{name}"),
        folder,
        &read_sources(folder, &[".rs"]),
    ))
}

/// Describes a project whose build `command` makes `program`.
fn compiled(
    what: &str,
    command: String,
    program: String,
    folder: &Path,
    sources: &[SourceFile],
) -> Recognised {
    let assets: Vec<&str> = ["assets", "migrations", "public", "static", "templates"]
        .into_iter()
        .filter(|name| folder.join(name).is_dir())
        .collect();
    let build = vec![("command", command.into()), ("files", assets.into())];
    let mut found = Recognised {
        what: what.to_owned(),
        run: vec![program],
        build,
        live: health_route(sources),
        ..Recognised::default()
    };
    found.notes.extend(port_note(sources));
    found
}
