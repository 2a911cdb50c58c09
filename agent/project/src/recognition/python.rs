//! Recognises a Python project: Django, another web framework, or a plain script.

use std::path::Path;

use super::sources::{SourceFile, health_route, port_note, read_sources};
use super::{Recognised, words};
use crate::files::read_or_empty;

const PACKAGE_LISTS: [&str; 3] = ["requirements.txt", "pyproject.toml", "Pipfile"];
/// The classes of which an application is made, each with the server that runs it.
const FRAMEWORKS: [(&str, Server); 6] = [
    ("Flask", Server::Gunicorn),
    ("Bottle", Server::Gunicorn),
    ("FastAPI", Server::Uvicorn),
    ("Starlette", Server::Uvicorn),
    ("Quart", Server::Uvicorn),
    ("Litestar", Server::Uvicorn),
];

#[derive(Clone, Copy)]
enum Server {
    Gunicorn,
    /// It runs asynchronous applications.
    Uvicorn,
}

impl Server {
    fn name(self) -> &'static str {
        match self {
            Self::Gunicorn => "gunicorn",
            Self::Uvicorn => "uvicorn",
        }
    }
}

/// A web application, and how to serve it.
struct Application {
    framework: &'static str,
    server: Server,
    /// What the server must load, like `shop.main:app`, or `shop:create_app()` for a factory.
    target: String,
}

pub(super) fn recognise(folder: &Path) -> Option<Recognised> {
    let sources = read_sources(folder, &[".py"]);
    let script = ["app.py", "main.py", "server.py"].into_iter().find(|name| folder.join(name).is_file());
    if sources.is_empty() || (!has_package_list(folder) && script.is_none()) {
        return None;
    }

    let mut found = Recognised {
        live: health_route(&sources),
        build: vec![("dependencies", "python".into())],
        ..Recognised::default()
    };
    let django = find_django(folder, &sources);
    if django.is_some() {
        apply_django_settings(&sources, &mut found);
    }

    if let Some(application) = django.or_else(|| sources.iter().find_map(find_application)) {
        found.what = format!("{} under {}", application.framework, application.server.name());
        found.run = application.command();
        let missing = application.missing_packages(folder);
        if !missing.is_empty() {
            found.build.push(("add", missing.into()));
        }
    } else if let Some(script) = script {
        found.what = "a Python program".to_owned();
        found.run = words(&format!("python3 {script}"));
        found.notes.extend(port_note(&sources));
    }

    let package: serde_json::Value =
        serde_json::from_str(&read_or_empty(folder, "package.json")).unwrap_or_default();
    if package["scripts"]["build"].is_string() {
        found.notes.push(
            "package.json has a build script: if the release needs what that makes, add `npm ci && npm run build` to `command` \
             in [build], and its folder to `files`"
                .to_owned(),
        );
    }
    Some(found)
}

fn has_package_list(folder: &Path) -> bool {
    PACKAGE_LISTS.iter().any(|name| folder.join(name).exists())
}

impl Application {
    fn command(&self) -> Vec<String> {
        let is_in_src = self.target.starts_with("src.");
        let target = self.target.strip_prefix("src.").unwrap_or(&self.target);
        match self.server {
            Server::Gunicorn => {
                let root = if is_in_src { "--pythonpath src" } else { "" };
                words(&format!("gunicorn --bind 127.0.0.1:${{PORT}} --workers 2 --threads 4 {root} {target}"))
            }
            Server::Uvicorn => {
                let factory = if target.ends_with("()") { "--factory" } else { "" };
                let root = if is_in_src { "--app-dir src" } else { "" };
                let target = target.trim_end_matches("()");
                words(&format!("uvicorn --host 127.0.0.1 --port ${{PORT}} {factory} {root} {target}"))
            }
        }
    }

    /// Returns the server if the project does not list it, and the framework too if it has no list at all.
    fn missing_packages(&self, folder: &Path) -> Vec<String> {
        let mut needed = vec![self.server.name().to_owned()];
        if !has_package_list(folder) {
            needed.push(self.framework.to_lowercase());
        }
        let listed = PACKAGE_LISTS.map(|name| read_or_empty(folder, name)).concat().to_lowercase();
        needed.retain(|name| !listed.contains(name));
        needed
    }
}

fn module_of(path: &str) -> String {
    path.trim_end_matches(".py").trim_end_matches("/__init__").replace('/', ".")
}

fn find_django(folder: &Path, sources: &[SourceFile]) -> Option<Application> {
    if !folder.join("manage.py").exists() {
        return None;
    }
    let wsgi = sources.iter().find(|source| source.path.ends_with("wsgi.py"))?;
    let target = format!("{}:application", module_of(&wsgi.path));
    Some(Application { framework: "Django", server: Server::Gunicorn, target })
}

/// Adds Django's migrations and static files, and notes on settings that will not work on the machines.
fn apply_django_settings(sources: &[SourceFile], found: &mut Recognised) {
    found.migrate = Some(words("python3 manage.py migrate --noinput"));
    // Its routes are patterns, and it refuses a probe's Host unless told otherwise.
    found.live = None;

    let files = sources.iter().filter(|source| source.path.contains("settings"));
    let settings: String = files.map(|source| source.text.as_str()).collect();
    if settings.contains("BASE_DIR / 'db.sqlite3'") || settings.contains("BASE_DIR / \"db.sqlite3\"") {
        found.migrate = None;
        found.notes.push(
            "its database lies beside the code, which is read-only on the machines: use a database server, and then \
             migrate = [\"python3\", \"manage.py\", \"migrate\"] in [hooks]"
                .to_owned(),
        );
    }

    let root = settings
        .lines()
        .find(|line| line.starts_with("STATIC_ROOT"))
        .and_then(|line| line.rsplit(['"', '\'']).nth(1));
    if let Some(root) = root
        && !root.starts_with('/')
        && settings.contains("whitenoise")
    {
        found.build.push(("command", "python3 manage.py collectstatic --noinput".into()));
        found.build.push(("files", vec![".", root].into()));
        found
            .notes
            .push("its static files are collected here, so deploy from its virtual environment".to_owned());
    }

    if settings.contains("ALLOWED_HOSTS = []") {
        found
            .notes
            .push("it answers only to localhost: add the names of your site to ALLOWED_HOSTS".to_owned());
    }
}

/// Looks for a line like `app = Flask(__name__)`.
fn find_application(source: &SourceFile) -> Option<Application> {
    let mut function = None;
    for line in source.text.lines() {
        if let Some(signature) = line.strip_prefix("def ") {
            function = signature.split('(').next();
        }
        let Some((variable, class)) = parse_assignment(line) else { continue };
        let Some((framework, server)) = FRAMEWORKS.into_iter().find(|(framework, _)| *framework == class)
        else {
            continue;
        };

        // An application that is made within a function is loaded by calling that function.
        let name = if line.starts_with(char::is_whitespace) {
            let Some(function) = function else { continue };
            format!("{function}()")
        } else {
            variable.to_owned()
        };
        let target = format!("{}:{name}", module_of(&source.path));
        return Some(Application { framework, server, target });
    }
    None
}

/// Returns the variable and the class of a line like `api: FastAPI = fastapi.FastAPI()`.
fn parse_assignment(line: &str) -> Option<(&str, &str)> {
    let (left, right) = line.split_once('=')?;
    let variable = left.split([':', ',']).next()?.trim();
    let (callee, _) = right.trim().split_once('(')?;
    let class = callee.rsplit('.').next()?;
    Some((variable, class))
}
