//! Recognises a language model, and writes the definition of its server and a validation file.

mod gguf;

use std::path::Path;

use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, Runs, ValidationBy};
use toml::Value;

use self::gguf::Weights;
use super::sources::{file_name, folders, paths_in};
use super::{Candidate, Clients, Evidence, Recognised, heading, shell};
use crate::companion::Companion;

const VALIDATION_FILE: &str = "validation.jsonl";
const OLLAMA_SCRIPT: &str = "ollama-create.sh";
const OPEN_TO_ALL: &str =
    "it asks clients for no key: its port is opened on 127.0.0.1 only, but a `host` serves anybody";
const RESOURCES: &str = "
# [resources] # a machine on which two versions do not fit stops the old one first
# gpus = 1
# gpu_memory = \"16 GiB\"
";

const CONTEXT_SIZE: &str = r#"LLAMA_ARG_CTX_SIZE = "8192" # in tokens; a model's full context can take more memory than its weights"#;
const CACHE_SIZE: &str = r#"LLAMA_ARG_CACHE_RAM = "1024" # MiB for earlier prompts; by default they take up to 8 GiB beside the weights"#;
const LLAMA_CPP_PATHS: &str =
    r#"path = ["/v1/chat/completions", "/v1/completions", "/v1/responses", "/v1/messages", "/completion"]"#;
const OLLAMA_PATHS: &str = r#"path = ["/v1/chat/completions", "/v1/completions", "/v1/responses", "/v1/messages", "/api/chat", "/api/generate"]"#;
const OLLAMA_RUN: &str = r#"run = ["sh", "ollama-serve.sh"] # the build writes this script"#;
const OLLAMA_NEEDS: &str = r#"needs_programs = ["ollama"]"#;
const NO_CLOUD: &str = r#"OLLAMA_NO_CLOUD = "1""#;

/// Lines that 0.5.0 wrote into definitions, and those that take their place.
const AMENDMENTS: [(&str, &[&str]); 6] = [
    (r#"run = ["ollama", "serve"]"#, &[OLLAMA_RUN, OLLAMA_NEEDS]),
    // This is for a definition that has `needs_programs` already.
    (r#"run = ["ollama", "serve"]"#, &[OLLAMA_RUN]),
    (r#"path = ["/v1/chat/completions", "/v1/completions", "/completion"]"#, &[LLAMA_CPP_PATHS]),
    (r#"path = ["/v1/chat/completions", "/v1/completions", "/api/chat", "/api/generate"]"#, &[OLLAMA_PATHS]),
    (CONTEXT_SIZE, &[CONTEXT_SIZE, CACHE_SIZE]),
    (NO_CLOUD, &[NO_CLOUD, CACHE_SIZE]),
];

#[derive(Debug)]
pub(super) enum ModelServer {
    LlamaCpp(Weights),
    Ollama { modelfile: String },
}

/// Returns the Modelfiles first, since a GGUF file beside one is usually what that names.
pub(super) fn candidates(project: &Path) -> Vec<Candidate> {
    let mut files = paths_in(project, "");
    for folder in folders(project) {
        files.extend(paths_in(project, &format!("{folder}/")));
    }
    files.retain(|path| project.join(path).is_file());
    files.sort_by_key(|path| (path.matches('/').count(), path.clone()));

    let mut candidates = Vec::new();
    for path in files.iter().filter(|path| is_modelfile(path)) {
        let mut found = ModelServer::Ollama { modelfile: path.clone() }.into_recognised();
        found.note("this computer and each machine need `ollama` in their PATH");
        candidates.push(Candidate::new(format!("ollama:{path}"), Evidence::Server, found));
    }
    for weights in gguf::find(project, &files) {
        let choice = format!("llama.cpp:{}", weights.model);
        let outcome = weights.check_complete(project).map(|()| {
            let notes = weights.notes.clone();
            let mut found = Recognised { notes, ..ModelServer::LlamaCpp(weights).into_recognised() };
            found.note("each machine needs `llama-server` in its PATH");
            found
        });
        candidates.push(Candidate { choice, evidence: Evidence::Server, outcome });
    }
    for found in candidates.iter_mut().flat_map(|candidate| &mut candidate.outcome) {
        found.note(OPEN_TO_ALL);
    }
    candidates
}

fn is_modelfile(path: &str) -> bool {
    let name = file_name(path);
    let ending = name.rsplit('.').next().unwrap_or(name);
    name.starts_with("Modelfile.") || ending.eq_ignore_ascii_case("modelfile")
}

impl ModelServer {
    fn into_recognised(self) -> Recognised {
        let what = match &self {
            Self::LlamaCpp(weights) => format!("{} under llama.cpp", weights.model),
            Self::Ollama { modelfile } => format!("{modelfile} under Ollama"),
        };
        Recognised { what, model: Some(self), ..Recognised::default() }
    }

    pub(super) fn definition(&self, name: &ComponentName, clients: Clients<'_>) -> String {
        let mut text = heading(name);
        if !clients.hosts.is_empty() {
            text += &clients.host_keys();
        }
        text += "trusted_proxies = [] # only these may set X-Forwarded-For\n";
        text += "grace = \"5 min\" # for an old version to finish its answers\n";
        text += &match self {
            Self::LlamaCpp(weights) => llama_cpp_keys(name, weights),
            Self::Ollama { modelfile } => ollama_keys(name, modelfile, clients),
        };
        if let Some(port) = clients.port {
            text += &format!(
                "\n[ports] # it asks for no key, so name clients on other machines: {{ address = {port}, from = [\"web\"] }}\n\
                 http = \"127.0.0.1:{port}\"\n"
            );
        }
        text + RESOURCES
    }

    pub(super) fn companions(&self, name: &ComponentName) -> Vec<Companion> {
        match self {
            Self::LlamaCpp(_) => vec![validation(include_str!("llama-cpp.jsonl"), name)],
            Self::Ollama { .. } => vec![validation(include_str!("ollama.jsonl"), name), ollama_script()],
        }
    }
}

/// Each validation file has questions, and texts to continue. Those suit a model that is not made for chat too, and
/// one that reasons at length before it answers.
fn validation(lines: &str, name: &ComponentName) -> Companion {
    Companion {
        path: VALIDATION_FILE.to_owned(),
        text: lines.replace("NAME", name.as_str()),
        former: Vec::new(),
    }
}

fn ollama_script() -> Companion {
    Companion {
        path: OLLAMA_SCRIPT.to_owned(),
        text: include_str!("ollama-create.sh").to_owned(),
        former: vec![include_str!("../../former/ollama-create.sh.0.5.0").to_owned()],
    }
}

fn is_built_by_script(definition: &Definition) -> bool {
    let command = definition.build.as_ref().and_then(|build| build.command.as_deref());
    command
        .is_some_and(|command| command.split_whitespace().any(|word| word.trim_prefix("./") == OLLAMA_SCRIPT))
}

/// Returns the files that the existing definition of a model uses.
pub(super) fn companions_of(definition: &Definition) -> Vec<Companion> {
    let Runs::Model { server, model } = &definition.runs else { return Vec::new() };
    let mut companions = Vec::new();
    let lines = if is_built_by_script(definition) {
        companions.push(ollama_script());
        include_str!("ollama.jsonl")
    } else if server.first().is_some_and(|program| program == "llama-server") {
        include_str!("llama-cpp.jsonl")
    } else {
        return Vec::new();
    };
    if let Some(name) = &definition.name
        && let Some(ValidationBy::File(file)) = model.validation.as_ref().map(|validation| &validation.by)
        && file == Path::new(VALIDATION_FILE)
    {
        companions.push(validation(lines, name));
    }
    companions
}

/// Returns a model's definition with today's lines in place of those that 0.5.0 wrote, if it still has any.
pub(crate) fn amended(definition: &Definition, text: &str) -> Option<String> {
    let Runs::Model { server, .. } = &definition.runs else { return None };
    let has_cache_option = server.iter().any(|word| word == "--cache-ram" || word == "-cram");
    let line_end = if text.contains("\r\n") { "\r\n" } else { "\n" };

    let mut amended = text.to_owned();
    for (old, new) in AMENDMENTS {
        if has_cache_option && new.contains(&CACHE_SIZE) {
            continue;
        }
        let changed = amended.replacen(
            &format!("\n{old}{line_end}"),
            &format!("\n{}{line_end}", new.join(line_end)),
            1,
        );
        // A key that its owner has set already would now be there twice.
        if Definition::parse(&changed).is_ok() {
            amended = changed;
        }
    }
    if amended == text { None } else { Some(amended) }
}

fn llama_cpp_keys(name: &ComponentName, weights: &Weights) -> String {
    let mut run = vec!["llama-server", "--model", weights.model.as_str()];
    let mut files = weights.parts.clone();
    for (option, path) in &weights.additions {
        run.extend([*option, path.as_str()]);
        files.push(path.clone());
    }
    run.extend(["--alias", name.as_str(), "--port", "${SWELL_PORT_HTTP}"]);
    files.push(VALIDATION_FILE.to_owned());

    let run = Value::from(run);
    let files = Value::from(files);
    format!(
        r#"run = {run}

[build]
files = {files} # even if git ignores them

[environment]
{CONTEXT_SIZE}
{CACHE_SIZE}

[ready]
http = "/health"

[model]
{LLAMA_CPP_PATHS}
validation = "{VALIDATION_FILE}"
"#
    )
}

fn ollama_keys(name: &ComponentName, modelfile: &str, clients: Clients<'_>) -> String {
    let command = Value::from(format!("sh {OLLAMA_SCRIPT} {name} {}", shell::quote(modelfile)));
    let address = if clients.hosts.is_empty() { "127.0.0.1" } else { "0.0.0.0" };
    format!(
        r#"{OLLAMA_RUN}
{OLLAMA_NEEDS}

[build] # the command puts the model into the release, under the name that clients ask for
command = {command}
files = ["{VALIDATION_FILE}"]

[environment]
# On 127.0.0.1, Ollama refuses requests for a public host name. On 0.0.0.0, only nftables keeps its own port private.
OLLAMA_HOST = "{address}:${{SWELL_PORT_HTTP}}"
OLLAMA_MODELS = "${{SWELL_SLOT}}/models"
OLLAMA_KEEP_ALIVE = "-1" # the weights stay loaded
{NO_CLOUD}
{CACHE_SIZE}

[ready]
http = "/"

[model]
{OLLAMA_PATHS}
validation = "{VALIDATION_FILE}"
"#
    )
}
