//! Recognises a project with a Dockerfile.

use std::path::Path;

use groundswell_release::definition::Protocol;

use super::procfile::Procfile;
use super::{Candidate, Evidence, Recognised};
use crate::files::read_or_empty;

/// Databases, queues and model servers, by a word in the name of their image, and their ports.
const BACKENDS: [(&[&str], u16); 18] = [
    (&["postgres", "postgresql", "postgis", "pgvector", "timescaledb"], 5432),
    (&["mysql", "mariadb", "percona"], 3306),
    (&["redis", "valkey", "keydb", "dragonfly"], 6379),
    (&["mongo", "mongodb"], 27017),
    (&["mssql"], 1433),
    (&["memcached"], 11211),
    (&["cassandra", "scylla"], 9042),
    (&["couchdb"], 5984),
    (&["clickhouse"], 8123),
    (&["influxdb"], 8086),
    (&["elasticsearch", "opensearch"], 9200),
    (&["meilisearch"], 7700),
    (&["qdrant"], 6333),
    (&["rabbitmq"], 5672),
    (&["nats"], 4222),
    (&["ollama"], 11434),
    (&["vllm"], 8000),
    (&["llama.cpp"], 8080),
];
const HTTPS_PORTS: [u16; 2] = [443, 8443];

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
    if !found.has_no_port
        && let Some(port) = backend_port(&written.to_lowercase())
    {
        found.backend_port = Some(port);
        found.inside = Some(port);
        found.note("it seems to be no web application: its port takes only the clients in `from`, but a `host` serves anybody");
    } else if !found.has_no_port && !text.lines().any(|line| line.trim_start().starts_with("EXPOSE")) {
        found.inside = guess_port(&text);
        found.notes.push(format!(
            "the {name} has no EXPOSE: see that `inside` in [ports] is where it listens, or empty [ports]"
        ));
    }

    let is_ignored = read_or_empty(folder, ".dockerignore")
        .lines()
        .any(|line| ["fleet", "*"].contains(&line.trim().trim_matches('/')));
    if folder.join("fleet").is_dir() && !is_ignored {
        found.notes.push("name `fleet` in .dockerignore, or the image may get your keys".to_owned());
    }
    Some(Candidate::new("dockerfile", Evidence::Dockerfile, found))
}

/// Returns the port of a backend, which is known by the last stage's image or by what that exposes.
fn backend_port(dockerfile: &str) -> Option<u16> {
    let mut image = "";
    let mut exposed: Vec<u16> = Vec::new();
    for line in dockerfile.lines() {
        let mut words = line.split_whitespace().filter(|word| !word.starts_with("--"));
        match words.next() {
            Some("from") => {
                image = words.next().unwrap_or_default();
                exposed.clear();
            }
            Some("expose") => {
                exposed.extend(words.flat_map(|word| word.trim_end_matches("/tcp").parse::<u16>()));
            }
            _ => {}
        }
    }

    // A tag often names the database that a web application is built for.
    let name_parts = image.split('/').filter_map(|part| part.split([':', '@']).next());
    let words: Vec<&str> = name_parts.flat_map(|part| part.split('-')).collect();
    let known = BACKENDS.iter().find(|(names, _)| names.iter().any(|name| words.contains(name)));
    let first = exposed.first().copied();
    match known {
        Some((_, usual)) => first.or(Some(*usual)),
        None if exposed.iter().copied().all(is_backend_port) => first,
        None => None,
    }
}

fn is_backend_port(port: u16) -> bool {
    match Protocol::usual_on(port) {
        Protocol::Http => false,
        Protocol::Tcp => !HTTPS_PORTS.contains(&port),
        Protocol::Auto => BACKENDS.iter().any(|(_, usual)| *usual == port),
    }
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
