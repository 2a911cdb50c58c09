//! Recognises a language model, and writes the definition of its server and a validation file.

mod gguf;

use std::path::Path;

use groundswell_protocol::trust::names::ComponentName;
use toml::Value;

use self::gguf::Weights;
use super::sources::{file_name, folders, paths_in};
use super::{Candidate, Clients, Companion, Evidence, Recognised, heading, shell};

const VALIDATION_FILE: &str = "validation.jsonl";
const OLLAMA_SCRIPT: &str = "ollama-create.sh";
const OPEN_TO_ALL: &str =
    "it asks clients for no key: its port is opened on 127.0.0.1 only, but a `host` serves anybody";
const RESOURCES: &str = "
# [resources] # a machine on which two versions do not fit stops the old one first
# gpus = 1
# gpu_memory = \"16 GiB\"
";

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

    /// Each validation file has questions, and texts to continue. Those suit a model that is not made for chat too, and
    /// one that reasons at length before it answers.
    pub(super) fn companions(&self, name: &ComponentName) -> Vec<Companion> {
        let validation = |lines: &str| Companion {
            path: VALIDATION_FILE.to_owned(),
            text: lines.replace("NAME", name.as_str()),
        };
        match self {
            Self::LlamaCpp(_) => vec![validation(include_str!("llama-cpp.jsonl"))],
            Self::Ollama { .. } => vec![
                validation(include_str!("ollama.jsonl")),
                Companion {
                    path: OLLAMA_SCRIPT.to_owned(),
                    text: include_str!("ollama-create.sh").to_owned(),
                },
            ],
        }
    }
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
LLAMA_ARG_CTX_SIZE = "8192" # in tokens; a model's full context can take more memory than its weights

[ready]
http = "/health"

[model]
path = ["/v1/chat/completions", "/v1/completions", "/completion"]
validation = "{VALIDATION_FILE}"
"#
    )
}

fn ollama_keys(name: &ComponentName, modelfile: &str, clients: Clients<'_>) -> String {
    let command = Value::from(format!("sh {OLLAMA_SCRIPT} {name} {}", shell::quote(modelfile)));
    let address = if clients.hosts.is_empty() { "127.0.0.1" } else { "0.0.0.0" };
    format!(
        r#"run = ["ollama", "serve"]

[build] # the command puts the model into the release, under the name that clients ask for
command = {command}
files = ["{VALIDATION_FILE}"]

[environment]
# On 127.0.0.1, Ollama refuses requests for a public host name. On 0.0.0.0, only nftables keeps its own port private.
OLLAMA_HOST = "{address}:${{SWELL_PORT_HTTP}}"
OLLAMA_MODELS = "${{SWELL_SLOT}}/models"
OLLAMA_KEEP_ALIVE = "-1" # the weights stay loaded
OLLAMA_NO_CLOUD = "1"

[ready]
http = "/"

[model]
path = ["/v1/chat/completions", "/v1/completions", "/api/chat", "/api/generate"]
validation = "{VALIDATION_FILE}"
"#
    )
}
