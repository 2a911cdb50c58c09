//! Recognises a project with a Dockerfile.

use std::path::Path;

use super::procfile::Procfile;
use super::{Candidate, Evidence, Recognised, python};
use crate::files::read_or_empty;

pub(super) fn candidate(folder: &Path, procfile: &Procfile) -> Option<Candidate> {
    let name =
        ["Dockerfile", "Containerfile", "dockerfile"].into_iter().find(|name| folder.join(name).is_file())?;
    let written = read_or_empty(folder, name);
    let text = written.to_uppercase();
    let mut found = Recognised { image: Some(name), ..Recognised::default() };
    procfile.apply(&mut found);
    found.what = format!("a {name}");
    // The image's own command fits the port that it exposes.
    if !found.has_no_port
        && text.lines().any(|line| line.starts_with("CMD") || line.starts_with("ENTRYPOINT"))
    {
        found.run.clear();
    }
    if found.run.concat().contains("PORT") {
        found.note("`run` reads $PORT: set that in [environment], to the port inside the container");
    }
    if !found.has_no_port && !text.lines().any(|line| line.trim_start().starts_with("EXPOSE")) {
        found.inside = guess_port(&text);
        found.notes.push(format!(
            "the {name} has no EXPOSE: see that `inside` in [ports] is where it listens, or empty [ports]"
        ));
    }
    found.notes.extend(python::notes_for_image(folder, &written));

    let is_ignored = read_or_empty(folder, ".dockerignore")
        .lines()
        .any(|line| ["fleet", "*"].contains(&line.trim().trim_matches('/')));
    if folder.join("fleet").is_dir() && !is_ignored {
        found.notes.push("name `fleet` in .dockerignore, or the image may get your keys".to_owned());
    }
    Some(Candidate::new("dockerfile", Evidence::Dockerfile, found))
}

/// Looks for a usual port in the commands and variables of a Dockerfile.
fn guess_port(dockerfile: &str) -> Option<u16> {
    let lines = dockerfile
        .lines()
        .filter(|line| ["CMD", "ENTRYPOINT", "ENV"].iter().any(|word| line.starts_with(word)));
    let mut numbers = lines
        .flat_map(|line| line.split(|letter: char| !letter.is_ascii_digit()))
        .flat_map(str::parse::<u16>);
    numbers.find(|port| [80, 3000, 5000, 8000, 8080].contains(port))
}
