//! Recognises what kind of project a folder holds, and writes its first definition.

use std::fmt::Write;
use std::path::Path;

use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::OWN_USER_PREFIX;
use groundswell_release::disk::read_bounded;
use groundswell_release::text;
use toml::Value;

const FILE_BYTES_MAX: usize = 1 << 20;
const SOURCES_MAX: usize = 300;
const DEPTH_MAX: usize = 3;
const NO_SOURCES: [&str; 10] =
    ["node_modules", "target", "vendor", "venv", "env", "tests", "test", "dist", "build", "examples"];
const USER_BYTES_MAX: usize = 32;
const RETRY: &str = "
# During a trial, a GET that the new version fails is also sent to the old one, and the client gets that answer.
# Take this out if a GET may work only once, as a link that confirms a purchase does.
retry_on_old_version = true
";
const IN_TURN: &str = "
# The old version runs on through a trial. If it keeps a file's data in memory, it may overwrite what the new one wrote.
# switch = \"in_turn\"
";
const BIND: &str = "127.0.0.1:${PORT}";

/// What a project needs, as far as its files tell.
#[derive(Debug, Default)]
pub struct Recognised {
    /// Such as "Flask under gunicorn".
    pub what: String,
    /// What its owner should know or do.
    pub notes: Vec<String>,
    run: Vec<String>,
    serve: Option<&'static str>,
    /// Its Dockerfile.
    image: Option<&'static str>,
    /// Where a container listens, if its image does not say.
    inside: Option<u16>,
    /// Of `[build]`.
    build: Vec<(&'static str, Value)>,
    migrate: Option<Vec<String>>,
    /// A path that it seems to answer.
    live: Option<&'static str>,
    pub has_no_port: bool,
}

/// Empty if it is not there, or no text.
pub(super) fn read(folder: &Path, name: &str) -> String {
    let bytes = read_bounded(&folder.join(name), FILE_BYTES_MAX).ok();
    bytes.and_then(|bytes| text::decode(bytes).ok()).unwrap_or_default()
}

pub(super) fn read_toml(folder: &Path, name: &str) -> toml::Table {
    read(folder, name).parse().unwrap_or_default()
}

/// Paths and texts, those near the top first.
fn sources(top: &Path, endings: &[&str]) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mut folders = vec![String::new()];
    for _ in 0..DEPTH_MAX {
        let entries = std::mem::take(&mut folders).into_iter().flat_map(|folder| {
            let names = std::fs::read_dir(top.join(&folder)).into_iter().flatten().flatten();
            let names = names.filter_map(|entry| entry.file_name().into_string().ok());
            names
                .filter(|name| !name.starts_with('.') && !NO_SOURCES.contains(&name.as_str()))
                .map(move |name| format!("{folder}{name}"))
        });
        let mut paths: Vec<String> = entries.collect();
        paths.sort();
        for path in paths {
            if top.join(&path).is_dir() {
                folders.extend((!top.join(&path).join("pyvenv.cfg").exists()).then(|| path + "/"));
            } else if found.len() < SOURCES_MAX && endings.iter().any(|ending| path.ends_with(ending)) {
                found.push((path.clone(), read(top, &path)));
            }
        }
    }
    found
}

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

/// A line for a shell. `exec` lets signals reach the program.
fn shell(line: &str) -> Vec<String> {
    if !line.contains(|letter| "$&|;<>()*?'\"`\\~=".contains(letter)) {
        return words(line);
    }
    let is_one_program = !line.contains(['&', '|', ';'])
        && line.split_whitespace().next().is_some_and(|first| !first.contains('='));
    vec![
        "sh".to_owned(),
        "-c".to_owned(),
        if is_one_program { format!("exec {line}") } else { line.to_owned() },
    ]
}

/// A path for the probe, if a route for it is in plain sight.
fn route(sources: &[(String, String)]) -> Option<&'static str> {
    let has = |path: &&str| {
        let is_route = |line: &str| {
            ["(\"", "('", "(`", "(\"GET ", "== \"", "== '"].iter().any(|open| {
                line.split(&format!("{open}{path}")).skip(1).any(|rest| rest.starts_with(['"', '\'', '`']))
            }) && ["route", "get", "handle", "url", "path"]
                .iter()
                .any(|word| line.to_lowercase().contains(word))
                && !["split(", "join(", "with(", "strip("]
                    .iter()
                    .any(|word| line.to_lowercase().contains(word))
        };
        sources.iter().any(|(_, text)| text.lines().any(is_route))
    };
    ["/health", "/healthz", "/up", "/ping"].into_iter().find(has)
}

pub fn recognise(folder: &Path) -> Option<Recognised> {
    dockerfile(folder).or_else(|| of_sources(folder))
}

fn dockerfile(folder: &Path) -> Option<Recognised> {
    let name =
        ["Dockerfile", "Containerfile", "dockerfile"].into_iter().find(|name| folder.join(name).is_file())?;
    let text = read(folder, name).to_uppercase();
    let mut found = Recognised { what: format!("a {name}"), image: Some(name), ..Recognised::default() };
    if !text.lines().any(|line| line.trim_start().starts_with("EXPOSE")) {
        let numbers = text
            .lines()
            .filter(|line| ["CMD", "ENTRYPOINT", "ENV"].iter().any(|word| line.starts_with(word)));
        let mut numbers = numbers
            .flat_map(|line| line.split(|letter: char| !letter.is_ascii_digit()))
            .flat_map(str::parse::<u16>);
        found.inside = numbers.find(|port| [80, 3000, 5000, 8000, 8080].contains(port));
        found.notes.push(format!(
            "the {name} has no EXPOSE: see that `inside` in [ports] is where it listens, or empty [ports]"
        ));
    }
    let is_ignored = read(folder, ".dockerignore")
        .lines()
        .any(|line| ["fleet", "*"].contains(&line.trim().trim_matches('/')));
    if folder.join("fleet").is_dir() && !is_ignored {
        found.notes.push("name `fleet` in .dockerignore, or the image may get your keys".to_owned());
    }
    Some(found)
}

fn of_sources(folder: &Path) -> Option<Recognised> {
    let found = [python, node, go, rust].iter().find_map(|look| look(folder));
    let found = with_procfile(folder, found).or_else(|| site(folder))?;
    (!found.run.is_empty() || found.serve.is_some()).then_some(found)
}

fn with_procfile(folder: &Path, found: Option<Recognised>) -> Option<Recognised> {
    let text = read(folder, "Procfile");
    let lines = text
        .lines()
        .filter(|line| !line.trim_start().starts_with('#'))
        .filter_map(|line| line.split_once(':'));
    let mut processes: Vec<_> =
        lines.map(|(name, line)| (name.trim(), line.trim())).filter(|(_, line)| !line.is_empty()).collect();
    let release = processes.extract_if(.., |(name, _)| *name == "release").next();
    if processes.is_empty() {
        return found.filter(|found| !found.run.is_empty() || found.serve.is_some());
    }
    let (name, line) = processes.remove(processes.iter().position(|(name, _)| *name == "web").unwrap_or(0));
    let mut found = found.unwrap_or_default();
    // The name of a compiled program is up to the build, which is ours.
    if !found.run.first().is_some_and(|program| program.starts_with("./")) {
        found.run = shell(line);
        found.serve = None;
        found.build.retain(|(key, value)| {
            *key != "add" || value[0].as_str().is_some_and(|server| line.contains(server))
        });
        found.what = format!("the process {name} of a Procfile");
    }
    found.has_no_port = name != "web";
    found.migrate = release.map(|(_, line)| shell(line)).or(found.migrate);
    found.notes.extend(processes.iter().map(|(name, _)| {
        format!("{name} of the Procfile needs a definition of its own: copy this one, and use `swell deploy --definition FILE`")
    }));
    Some(found)
}

fn python(folder: &Path) -> Option<Recognised> {
    let lists = ["requirements.txt", "pyproject.toml", "Pipfile"];
    let listed = lists.map(|name| read(folder, name)).concat().to_lowercase();
    let sources = sources(folder, &[".py"]);
    let has_list = lists.iter().any(|name| folder.join(name).exists());
    let script = ["app.py", "main.py", "server.py"].into_iter().find(|name| folder.join(name).is_file());
    if sources.is_empty() || !has_list && script.is_none() {
        return None;
    }
    let mut found = Recognised {
        live: route(&sources),
        build: vec![("dependencies", "python".into())],
        ..Recognised::default()
    };
    let mut server = None;
    if let Some((framework, target, is_async)) =
        django(folder, &sources, &mut found).or_else(|| application(&sources))
    {
        let (root, target) =
            target.strip_prefix("src.").map_or(("", target.as_str()), |inner| ("src", inner));
        let (name, line, in_root) = match is_async {
            true => (
                "uvicorn",
                format!(
                    "--host 127.0.0.1 --port ${{PORT}}{}",
                    if target.ends_with("()") { " --factory" } else { "" }
                ),
                "--app-dir",
            ),
            false => ("gunicorn", format!("--bind {BIND} --workers 2 --threads 4"), "--pythonpath"),
        };
        let in_root = if root.is_empty() { String::new() } else { format!("{in_root} {root}") };
        let target = if is_async { target.trim_end_matches("()") } else { target };
        found.what = format!("{framework} under {name}");
        found.run = words(&format!("{name} {line} {in_root} {target}"));
        server = Some((name, framework.to_lowercase()));
    } else if let Some(script) = script {
        found.what = "a Python program".to_owned();
        found.run = words(&format!("python3 {script}"));
        check_port(&sources, &mut found);
    }
    if serde_json::from_str(&read(folder, "package.json"))
        .is_ok_and(|package: serde_json::Value| package["scripts"]["build"].is_string())
    {
        found.notes.push(
            "package.json has a build script: if the release needs what that makes, add `npm ci && npm run build` to `command` \
             in [build], and its folder to `files`"
                .to_owned(),
        );
    }
    let wanted = server
        .into_iter()
        .flat_map(|(server, framework)| [Some(server.to_owned()), (!has_list).then_some(framework)]);
    let missing: Vec<String> = wanted.flatten().filter(|name| !listed.contains(name)).collect();
    found.build.extend((!missing.is_empty()).then(|| ("add", missing.into())));
    Some(found)
}

fn module_of(path: &str) -> String {
    path.trim_end_matches(".py").trim_end_matches("/__init__").replace('/', ".")
}

/// The framework, what its server must load, and whether that is asynchronous.
type Application = (&'static str, String, bool);

fn django(folder: &Path, sources: &[(String, String)], found: &mut Recognised) -> Option<Application> {
    let (path, _) = sources
        .iter()
        .find(|(path, _)| path.ends_with("wsgi.py"))
        .filter(|_| folder.join("manage.py").exists())?;
    found.migrate = Some(words("python3 manage.py migrate --noinput"));
    // Its routes are patterns, and it refuses a probe's Host unless told otherwise.
    found.live = None;
    let settings: String =
        sources.iter().filter(|(path, _)| path.contains("settings")).map(|(_, text)| text.as_str()).collect();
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
    if let Some(root) = root.filter(|root| settings.contains("whitenoise") && !root.starts_with('/')) {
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
    Some(("Django", format!("{}:application", module_of(path)), false))
}

fn application(sources: &[(String, String)]) -> Option<Application> {
    let frameworks = [
        ("Flask", false),
        ("Bottle", false),
        ("FastAPI", true),
        ("Starlette", true),
        ("Quart", true),
        ("Litestar", true),
    ];
    let in_source = |(path, text): &(String, String)| {
        let mut function = None;
        text.lines().find_map(|line| {
            function = line.strip_prefix("def ").and_then(|rest| rest.split('(').next()).or(function);
            let (name, value) = line.split_once('=')?;
            let made = value.trim().split_once('(')?.0.rsplit('.').next()?;
            let (framework, is_async) = frameworks.into_iter().find(|(framework, _)| *framework == made)?;
            let name = if line.starts_with(char::is_whitespace) {
                format!("{}()", function?)
            } else {
                name.split([':', ',']).next()?.trim().to_owned()
            };
            Some((framework, format!("{}:{name}", module_of(path)), is_async))
        })
    };
    sources.iter().find_map(in_source)
}

fn check_port(sources: &[(String, String)], found: &mut Recognised) {
    if !sources
        .iter()
        .any(|(_, text)| ["\"PORT\"", "'PORT'", ".PORT", "{ PORT"].iter().any(|read| text.contains(read)))
    {
        found.notes.push(
            "it does not seem to read the variable PORT: it must listen on the port that this names"
                .to_owned(),
        );
    }
}

fn node(folder: &Path) -> Option<Recognised> {
    let package: serde_json::Value = serde_json::from_str(&read(folder, "package.json")).ok()?;
    let script = |name: &str| package["scripts"][name].as_str();
    let sources = sources(folder, &[".js", ".mjs", ".cjs", ".ts"]);
    let uses =
        |name: &str| ["dependencies", "devDependencies"].iter().any(|list| !package[list][name].is_null());
    let install =
        if folder.join("package-lock.json").exists() { "npm ci" } else { "npm install --no-package-lock" };
    let command = script("build").map(|_| ("command", Value::from(format!("{install} && npm run build"))));
    let outputs =
        [("next", ".next"), ("nuxt", ".output"), ("react-scripts", "build"), ("@sveltejs/kit", "build")];
    let output = outputs.into_iter().find(|(tool, _)| uses(tool)).map_or("dist", |(_, output)| output);
    let is_for_developers = |line: &&str| {
        ["react-scripts", "vite", "ng serve", "astro dev"].iter().any(|tool| line.starts_with(tool))
    };
    let start = script("start").filter(|line| !is_for_developers(line));
    let mains = package["main"].as_str().into_iter().chain([
        "server.js",
        "index.js",
        "app.js",
        "server.mjs",
        "index.mjs",
    ]);
    let main = mains.into_iter().find(|name| folder.join(name).is_file());
    let Some(run) = start.map(shell).or_else(|| Some(vec!["node".to_owned(), main?.to_owned()])) else {
        let build = vec![command?, ("files", vec![output].into())];
        return Some(Recognised {
            what: "a site that npm builds".to_owned(),
            serve: Some(output),
            build,
            ..Recognised::default()
        });
    };
    let mut found =
        Recognised { what: "a Node program".to_owned(), run, live: route(&sources), ..Recognised::default() };
    let is_output_known = output != "dist"
        || start.into_iter().chain(package["main"].as_str()).any(|line| line.contains(output));
    found.build.extend(command.iter().cloned());
    found.build.extend(command.filter(|_| is_output_known).map(|_| ("files", vec![".", output].into())));
    found.build.push(("dependencies", "node".into()));
    found.migrate = script("migrate").map(shell);
    if output == "dist" {
        check_port(&sources, &mut found);
    }
    Some(found)
}

fn go(folder: &Path) -> Option<Recognised> {
    let sources = folder.join("go.mod").exists().then(|| sources(folder, &[".go"]))?;
    let (main, _) =
        sources.iter().find(|(_, text)| text.lines().any(|line| line.trim() == "package main"))?;
    let package = main.rsplit_once('/').map_or(".".to_owned(), |(inner, _)| format!("./{inner}"));
    let command =
        format!("CGO_ENABLED=0 go build -trimpath -buildvcs=false -o \"$SWELL_OUTPUT/server\" {package}");
    Some(compiled("a Go program", command, "./server".to_owned(), folder, &sources))
}

fn rust(folder: &Path) -> Option<Recognised> {
    let manifest = read_toml(folder, "Cargo.toml");
    let name =
        manifest.get("bin").and_then(|all| all.get(0)).or(manifest.get("package"))?.get("name")?.as_str()?;
    let locked = if folder.join("Cargo.lock").exists() { " --locked" } else { "" };
    let command = format!("cargo install --path . --bin {name}{locked} --no-track --root \"$SWELL_OUTPUT\"");
    Some(compiled("a Rust program", command, format!("./bin/{name}"), folder, &sources(folder, &[".rs"])))
}

fn compiled(
    what: &str,
    command: String,
    program: String,
    folder: &Path,
    sources: &[(String, String)],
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
        live: route(sources),
        ..Recognised::default()
    };
    check_port(sources, &mut found);
    found
}

fn site(folder: &Path) -> Option<Recognised> {
    let root = [".", "public", "dist", "_site", "site", "www"]
        .into_iter()
        .find(|root| folder.join(root).join("index.html").is_file())?;
    let build = (root != ".").then(|| ("files", vec![root].into())).into_iter().collect();
    Some(Recognised { what: "a static site".to_owned(), serve: Some(root), build, ..Recognised::default() })
}

/// The lines that every new definition begins with.
pub fn heading(name: &ComponentName) -> String {
    let mut user = format!("{OWN_USER_PREFIX}{name}").replace('.', "-");
    user.truncate(USER_BYTES_MAX);
    format!("name = \"{name}\"\nuser = \"{user}\" # each machine makes it\n")
}

impl Recognised {
    pub fn definition(&self, name: &ComponentName, port: u16) -> String {
        if let Some(file) = self.image {
            let address = self
                .inside
                .map_or(port.to_string(), |inside| format!("{{ address = {port}, inside = {inside} }}"));
            return format!(
                "# How {name} is built and run. `swell deploy` signs this file with each release.\nname = \"{name}\"\n\
                 image = \"{file}\" # or a name like \"registry.example/shop/web:1.4\"\n{RETRY}\n\
                 [ports] # clients come to this address; the image's EXPOSE, or `inside`, says where it listens\nhttp = {address}\n"
            );
        }
        let mut text = format!(
            "# How {name} is built and run. `swell deploy` signs this file with each release.\n{}",
            heading(name)
        );
        let _ = match self.serve {
            Some(folder) => writeln!(text, "serve = \"{folder}\""),
            None => writeln!(text, "run = {}", Value::from(self.run.clone())),
        };
        if !self.has_no_port {
            text += RETRY;
        }
        if !self.has_no_port && self.serve.is_none() {
            text += IN_TURN;
        }
        if !self.build.is_empty() {
            text += "\n[build]\n";
            text.extend(self.build.iter().map(|(key, value)| format!("{key} = {value}\n")));
        }
        if !self.has_no_port {
            let _ =
                writeln!(text, "\n[ports] # clients come to this address, and the program listens on $PORT");
            let _ = writeln!(text, "http = {{ address = {port}, opened_by = \"proxy\" }}");
            // A wrong guess would restart a sound service, so its owner must turn the probe on.
            let path = self.live.unwrap_or("/health");
            let _ = writeln!(
                text,
                "\n# [live] # it is restarted when this fails, so name a path that needs no database\n# http = \"{path}\""
            );
        }
        if let Some(migrate) = &self.migrate {
            let _ = writeln!(
                text,
                "\n[hooks] # once, on one machine, before any switches\nmigrate = {}",
                Value::from(migrate.clone())
            );
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use groundswell_release::definition::Definition;

    use super::*;

    /// Files, and what their definition must hold.
    type Case<'a> = (&'a [(&'a str, &'a str)], &'a [&'a str]);

    #[test]
    fn usual_projects_get_a_definition_that_is_valid() {
        let flask = ("app.py", "import flask\r\napp = flask.Flask(__name__)\r\n@app.get('/health')\r\n");
        let cases: [Case<'_>; 12] = [
            (
                &[
                    ("manage.py", ""),
                    ("shop/wsgi.py", ""),
                    ("requirements.txt", ""),
                    ("shop/settings.py", "'whitenoise'\nSTATIC_ROOT = BASE_DIR / \"out\""),
                ],
                &["collectstatic", "files = [\".\", \"out\"]"],
            ),
            (
                &[flask, ("requirements.txt", "Flask")],
                &["\"app:app\"", "add = [\"gunicorn\"]", "\n# http = \"/health\""],
            ),
            (&[flask], &["add = [\"gunicorn\", \"flask\"]"]),
            (
                &[("src/shop/__init__.py", "def create_app():\n    a = Flask(x)"), ("pyproject.toml", "")],
                &["\"src\", \"shop:create_app()\""],
            ),
            (
                &[("api/main.py", "api: FastAPI = FastAPI()"), ("requirements.txt", "uvicorn")],
                &["[\"uvicorn\"", "\"api.main:api\"", "# [live]"],
            ),
            (
                &[("manage.py", ""), ("shop/wsgi.py", ""), ("requirements.txt", "")],
                &["shop.wsgi:application", "\nmigrate = "],
            ),
            (
                &[flask, ("Procfile", "release: ./up\r\nweb: gunicorn -b :$PORT app:app\r\n")],
                &["exec gunicorn -b :$PORT app:app\"]", "[\"./up\"]"],
            ),
            (
                &[("package.json", r#"{"scripts":{"start":"node dist/a.js","build":"tsc"}}"#)],
                &["[\"node\", \"dist/a.js\"]", "[\".\", \"dist\"]"],
            ),
            (
                &[("package.json", r#"{"scripts":{"build":"vite build"}}"#), ("index.html", "")],
                &["serve = \"dist\""],
            ),
            (&[("go.mod", ""), ("cmd/api/main.go", "package main")], &["./cmd/api", "files = []"]),
            (&[("Cargo.toml", "[package]\nname = 'api'")], &["./bin/api"]),
            (&[("public/index.html", "")], &["serve = \"public\""]),
        ];
        for (files, expected) in cases {
            let folder = tempfile::tempdir().unwrap();
            for (path, text) in files.iter().map(|(path, text)| (folder.path().join(path), text)) {
                std::fs::create_dir_all(path.parent().unwrap()).unwrap();
                std::fs::write(path, text).unwrap();
            }
            let text =
                recognise(folder.path()).unwrap().definition(&ComponentName::new("web").unwrap(), 8080);
            assert!(expected.iter().all(|words| text.contains(words)), "{expected:?} in\n{text}");
            assert!(Definition::parse(&text).unwrap().has_own_user());
        }
    }
}
