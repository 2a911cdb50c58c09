//! Finds the web applications in Python sources, and how a server imports them.

use std::path::Path;

use crate::recognition::shell::words;
use crate::recognition::sources::{SourceFile, file_name};

/// The classes of which an application is made, each with the server that runs it.
const FRAMEWORKS: [(&str, Server); 7] = [
    ("Flask", Server::Gunicorn),
    ("APIFlask", Server::Gunicorn),
    ("Bottle", Server::Gunicorn),
    ("FastAPI", Server::Uvicorn),
    ("Starlette", Server::Uvicorn),
    ("Quart", Server::Uvicorn),
    ("Litestar", Server::Uvicorn),
];
const ENTRY_FILES: [&str; 7] =
    ["wsgi.py", "asgi.py", "main.py", "app.py", "application.py", "server.py", "run.py"];

#[derive(Clone, Copy)]
pub(super) enum Server {
    Gunicorn,
    /// It runs asynchronous applications.
    Uvicorn,
}

impl Server {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Gunicorn => "gunicorn",
            Self::Uvicorn => "uvicorn",
        }
    }
}

/// A web application, and how to serve it.
pub(super) struct Application {
    pub(super) framework: &'static str,
    pub(super) server: Server,
    /// Its file within the project.
    pub(super) path: String,
    /// The folder from which that is imported. It is empty or ends in a slash.
    pub(super) root: String,
    /// Its variable, or a call like `create_app()`.
    pub(super) name: String,
}

impl Application {
    pub(super) fn command(&self) -> Vec<String> {
        let mut command = words(match self.server {
            Server::Gunicorn => "gunicorn --bind 127.0.0.1:${PORT} --workers 2 --threads 4",
            Server::Uvicorn => "uvicorn --host 127.0.0.1 --port ${PORT}",
        });
        let mut name = self.name.as_str();
        if matches!(self.server, Server::Uvicorn) && name.ends_with("()") {
            command.push("--factory".to_owned());
            name = name.trim_end_matches("()");
        }
        if let Some(root) = self.root.strip_suffix('/') {
            let option = match self.server {
                Server::Gunicorn => "--pythonpath",
                Server::Uvicorn => "--app-dir",
            };
            command.extend([option.to_owned(), root.to_owned()]);
        }
        command.push(format!("{}:{name}", self.module()));
        command
    }

    pub(super) fn module(&self) -> String {
        let path = self.path.trim_prefix(self.root.as_str());
        path.trim_end_matches(".py").trim_end_matches("/__init__").replace('/', ".")
    }
}

/// A class or function whose call gives an application.
#[derive(Clone, Copy)]
struct Maker<'a> {
    name: &'a str,
    framework: &'static str,
    server: Server,
}

/// A line like `app = Flask(__name__)` or `return FastAPI()`.
struct Call<'a> {
    source: &'a SourceFile,
    variable: &'a str,
    callee: &'a str,
    /// The function that it stands in.
    function: Option<&'a str>,
}

/// Returns the applications, one for a file, and the likeliest first.
pub(super) fn find(folder: &Path, sources: &[SourceFile]) -> Vec<Application> {
    let calls: Vec<Call<'_>> = sources.iter().flat_map(calls_in).collect();
    let makers = makers_in(sources, &calls);
    let mut applications = Vec::new();
    for call in &calls {
        let Some(maker) = makers.iter().find(|maker| maker.name == call.callee) else { continue };
        let name = match call.function {
            None => call.variable.to_owned(),
            Some(function) => {
                // Where the project calls its factory, it also knows the arguments.
                let is_called = calls.iter().any(|other| {
                    other.callee == function
                        && other.function.is_none()
                        && is_importable(folder, other.source)
                });
                if is_called || !is_plain_factory(call, function) {
                    continue;
                }
                format!("{function}()")
            }
        };
        if is_importable(folder, call.source) {
            let root = import_root(folder, call.source);
            applications.push(Application {
                framework: maker.framework,
                server: maker.server,
                path: call.source.path.clone(),
                root,
                name,
            });
        }
    }
    applications.sort_by_key(|application| {
        let usual = ENTRY_FILES.iter().position(|name| *name == file_name(&application.path));
        let depth = application.module().matches('.').count();
        (depth, usual.unwrap_or(ENTRY_FILES.len()), application.path.clone(), application.name != "app")
    });
    applications.dedup_by(|later, earlier| later.path == earlier.path);
    applications
}

/// A package `app` hides the file `app.py` beside it.
fn is_importable(folder: &Path, source: &SourceFile) -> bool {
    !folder.join(source.path.trim_end_matches(".py")).join("__init__.py").exists()
}

/// Returns the frameworks' classes, the project's subclasses of them, and its factories.
fn makers_in<'a>(sources: &'a [SourceFile], calls: &[Call<'a>]) -> Vec<Maker<'a>> {
    let mut makers: Vec<Maker<'a>> = Vec::new();
    for (name, server) in FRAMEWORKS {
        makers.push(Maker { name, framework: name, server });
    }
    let mut derive = |name: &'a str, from: &str| {
        if let Some(maker) = makers.iter().find(|maker| maker.name == from).copied() {
            makers.push(Maker { name, ..maker });
        }
    };
    for line in sources.iter().flat_map(|source| source.text.lines()) {
        if let Some((name, base)) = line.strip_prefix("class ").and_then(|rest| rest.split_once('(')) {
            derive(name, base.trim_end_matches([')', ':']).rsplit('.').next().unwrap_or_default());
        }
    }
    for call in calls {
        if let Some(function) = call.function {
            derive(function, call.callee);
        }
    }
    makers
}

fn calls_in(source: &SourceFile) -> Vec<Call<'_>> {
    let mut calls = Vec::new();
    // The last line that was not indented.
    let mut block = "";
    for line in source.text.lines() {
        if line.starts_with(|letter: char| letter.is_alphabetic() || letter == '_') {
            block = line;
        }
        if block.starts_with("class ") || block.starts_with("async ") || block.contains("__main__") {
            continue;
        }
        let line = line.trim();
        let returned = line.strip_prefix("return ").map(|value| ("", value));
        let Some((left, value)) = returned.or_else(|| line.split_once('=')) else { continue };
        let Some((callee, _)) = value.trim().split_once('(') else { continue };
        let variable = left.split([':', ',']).next().unwrap_or_default().trim();
        if variable.chars().all(|letter| letter.is_alphanumeric() || letter == '_') {
            let function = block.strip_prefix("def ").and_then(|signature| signature.split('(').next());
            calls.push(Call {
                source,
                variable,
                callee: callee.rsplit('.').next().unwrap_or_default(),
                function,
            });
        }
    }
    calls
}

/// Returns whether `function` needs no arguments, and seems to return the application.
fn is_plain_factory(call: &Call<'_>, function: &str) -> bool {
    let Some((_, rest)) = call.source.text.split_once(&format!("def {function}(")) else { return false };
    // If the first parameter has a default, all have. The commas of a type like `dict[str, int]` do not end it.
    let parameters = rest.split(')').next().unwrap_or_default().trim();
    let before_default = parameters.split(['=', '[']).next().unwrap_or_default();
    let has_default = parameters.contains('=') && !before_default.contains(',');
    let returns_it = function.contains("app") || rest.contains(&format!("return {}", call.variable));
    returns_it && (parameters.is_empty() || parameters.starts_with('*') || has_default)
}

/// Tells from a file's imports which folder it expects on Python's path.
fn import_root(folder: &Path, source: &SourceFile) -> String {
    let mut imported = Vec::new();
    for line in source.text.lines().map(str::trim) {
        if let Some(rest) = line.strip_prefix("from ").or_else(|| line.strip_prefix("import ")) {
            imported.extend(rest.split(['.', ' ', ',']).next());
        }
    }
    let Some((parent, name)) = source.path.rsplit_once('/') else { return String::new() };

    let mut root = String::new();
    for package in parent.split('/') {
        if imported.contains(&package) {
            // In `shop/shop/main.py`, the outer folder is usually just the project's.
            if source.path.starts_with(&format!("{root}{package}/{package}/")) {
                return format!("{root}{package}/");
            }
            return root;
        }
        root = format!("{root}{package}/");
    }

    // A relative import leaves an empty name.
    let is_in_package = name == "__init__.py" || imported.contains(&"");
    let beside = folder.join(parent);
    let imports_neighbour = imported
        .iter()
        .any(|module| beside.join(module).is_dir() || beside.join(format!("{module}.py")).is_file());
    if !is_in_package && (imports_neighbour || parent == "src") {
        return root;
    }
    if parent.starts_with("src/") { "src/".to_owned() } else { String::new() }
}
