//! Recognises what kind of project a folder holds, and writes its first definition.
//!
//! A Dockerfile decides alone. Otherwise the first language that fits is taken, and a Procfile may replace its command. The
//! last guess is a static site.
//!
//! | module | job |
//! |---|---|
//! | `python`, `node`, `compiled` | recognise a language and its frameworks; the last has Go and Rust |
//! | `sources` | reads source files, and searches them for routes and for `PORT` |
//! | `template` | writes the definition |

mod compiled;
mod node;
mod python;
mod sources;
mod template;

use std::path::Path;

use toml::Value;

pub use self::template::heading;
use crate::files::read_or_empty;

/// What a project needs, as far as its files tell.
#[derive(Debug, Default)]
pub struct Recognised {
    /// What it is, such as "Flask under gunicorn".
    pub what: String,
    /// What its owner should know or do.
    pub notes: Vec<String>,
    run: Vec<String>,
    /// The folder to serve, if it is a static site.
    serve: Option<&'static str>,
    /// Its Dockerfile.
    image: Option<&'static str>,
    /// Where a container listens, if its image does not say.
    inside: Option<u16>,
    /// The keys and values of `[build]`.
    build: Vec<(&'static str, Value)>,
    migrate: Option<Vec<String>>,
    /// A path that it seems to answer.
    live: Option<&'static str>,
    pub has_no_port: bool,
}

/// Returns what the project in `folder` needs, or `None` if it is of no known kind.
pub fn recognise(folder: &Path) -> Option<Recognised> {
    if let Some(found) = dockerfile(folder) {
        return Some(found);
    }
    let mut found = python::recognise(folder)
        .or_else(|| node::recognise(folder))
        .or_else(|| compiled::recognise_go(folder))
        .or_else(|| compiled::recognise_rust(folder))
        .unwrap_or_default();
    apply_procfile(folder, &mut found);
    if found.run.is_empty() && found.serve.is_none() {
        return static_site(folder);
    }
    Some(found)
}

fn dockerfile(folder: &Path) -> Option<Recognised> {
    let name =
        ["Dockerfile", "Containerfile", "dockerfile"].into_iter().find(|name| folder.join(name).is_file())?;
    let text = read_or_empty(folder, name).to_uppercase();
    let mut found = Recognised { what: format!("a {name}"), image: Some(name), ..Recognised::default() };
    if !text.lines().any(|line| line.trim_start().starts_with("EXPOSE")) {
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
    Some(found)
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

/// A line of a Procfile.
struct Process<'a> {
    name: &'a str,
    command: &'a str,
}

fn parse_procfile(text: &str) -> Vec<Process<'_>> {
    let mut processes = Vec::new();
    for line in text.lines() {
        let Some((name, command)) = line.split_once(':') else { continue };
        let process = Process { name: name.trim(), command: command.trim() };
        if !process.name.starts_with('#') && !process.command.is_empty() {
            processes.push(process);
        }
    }
    processes
}

/// Lets a Procfile, if there is one, say what to run: its process `web`, or else its first.
fn apply_procfile(folder: &Path, found: &mut Recognised) {
    let text = read_or_empty(folder, "Procfile");
    let mut processes = parse_procfile(&text);
    let release = processes.extract_if(.., |process| process.name == "release").next();
    if processes.is_empty() {
        return;
    }
    let main = processes.iter().position(|process| process.name == "web").unwrap_or(0);
    let Process { name, command } = processes.remove(main);

    // The name of a compiled program is up to the build, which is ours.
    let is_compiled = found.run.first().is_some_and(|program| program.starts_with("./"));
    if !is_compiled {
        found.run = shell_command(command);
        found.serve = None;
        // The server that was guessed is added only if this command uses it.
        found.build.retain(|(key, value)| {
            *key != "add" || value[0].as_str().is_some_and(|server| command.contains(server))
        });
        found.what = format!("the process {name} of a Procfile");
    }
    found.has_no_port = name != "web";
    if let Some(release) = release {
        found.migrate = Some(shell_command(release.command));
    }
    for Process { name, .. } in processes {
        let note = format!(
            "{name} of the Procfile needs a definition of its own: copy this one, and use `swell deploy --definition FILE`"
        );
        found.notes.push(note);
    }
}

fn static_site(folder: &Path) -> Option<Recognised> {
    let root = [".", "public", "dist", "_site", "site", "www"]
        .into_iter()
        .find(|root| folder.join(root).join("index.html").is_file())?;
    let mut build = Vec::new();
    if root != "." {
        build.push(("files", vec![root].into()));
    }
    Some(Recognised { what: "a static site".to_owned(), serve: Some(root), build, ..Recognised::default() })
}

fn words(line: &str) -> Vec<String> {
    line.split_whitespace().map(str::to_owned).collect()
}

/// Turns a line for a shell into a program and its arguments. A shell runs it only if it needs one.
fn shell_command(line: &str) -> Vec<String> {
    if !line.contains(|letter| "$&|;<>()*?'\"`\\~=".contains(letter)) {
        return words(line);
    }
    let is_one_program = !line.contains(['&', '|', ';'])
        && line.split_whitespace().next().is_some_and(|first| !first.contains('='));
    // `exec` lets signals reach the program.
    let script = if is_one_program { format!("exec {line}") } else { line.to_owned() };
    vec!["sh".to_owned(), "-c".to_owned(), script]
}

#[cfg(test)]
mod tests {
    use groundswell_protocol::trust::names::ComponentName;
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
