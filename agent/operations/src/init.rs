//! Writes a project's first definition, and later updates the files that it has written.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use groundswell_project::companion::Companion;
use groundswell_project::compose;
use groundswell_project::postgres::{self, Postgres, Programs};
use groundswell_project::recognition::{Clients, Recognised, heading, recognise};
use groundswell_project::renewal::{Renewal, Rewrite};
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{Definition, FRONT_PORTS, Host, read_text, template};
use groundswell_release::disk::{write_atomic, write_new};
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_units::formatting::shell_word;
use serde::Serialize;

use crate::context::path_word;

const FIRST_PORT: u16 = 8080;
const NO_DATABASE: &str = "cannot describe the database";

pub struct Request {
    pub folder: PathBuf,
    pub name: Option<ComponentName>,
    pub hosts: Vec<Host>,
    pub port: Option<u16>,
    /// The kind of project, such as `node`, if several match.
    pub choice: Option<String>,
    /// The application that may connect to a database.
    pub client: Option<ComponentName>,
}

pub enum Outcome {
    Written(Written),
    Renewed(Renewed),
    /// The project has a Compose file, which needs no definition.
    Compose(ComposeFile),
}

#[derive(Serialize)]
pub struct Written {
    #[serde(serialize_with = "lossy")]
    pub file: PathBuf,
    name: ComponentName,
    #[serde(flatten)]
    pub draft: Draft,
    /// These scripts were written beside the definition.
    #[serde(skip)]
    pub companions: Vec<PathBuf>,
}

#[derive(Serialize)]
pub struct Renewed {
    #[serde(serialize_with = "lossy")]
    file: PathBuf,
    name: Option<ComponentName>,
    found: Option<String>,
    /// These paths in the project were written, whether they were there or not.
    pub updated: Vec<String>,
    /// Those of them that were not there.
    #[serde(skip)]
    pub added: Vec<String>,
    /// These are outdated, and were left alone.
    pub edited: Vec<String>,
    pub notes: Vec<String>,
    /// A command of `swell` that must follow the next deployment.
    #[serde(skip)]
    pub sequel: Option<String>,
}

#[derive(Serialize)]
pub struct ComposeFile {
    #[serde(serialize_with = "lossy")]
    file: PathBuf,
    /// The file's name.
    pub found: String,
    pub notes: Vec<String>,
}

/// A path need not be text.
fn lossy<S: serde::Serializer>(path: &Path, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(&path.display())
}

impl Request {
    fn describes_project(&self) -> bool {
        self.name.is_some() || self.port.is_some() || self.choice.is_some() || !self.hosts.is_empty()
    }
}

/// A project's first definition.
#[derive(Default, Serialize)]
pub struct Draft {
    /// The kind of project that was found, in words.
    pub found: String,
    text: String,
    pub notes: Vec<String>,
    candidates: Vec<String>,
    #[serde(skip)]
    companions: Vec<Companion>,
    /// A command of `swell` that must follow the first deployment.
    #[serde(skip)]
    pub sequel: Option<String>,
}

/// A project that has its definition already.
struct Project {
    text: String,
    definition: Definition,
}

impl Project {
    fn read(folder: &Path) -> Option<Self> {
        let text = read_text(&folder.join(DEFINITION_FILE)).ok()?;
        let definition = Definition::parse_in(&text, folder).ok()?;
        Some(Self { text, definition })
    }

    fn database(&self) -> Option<Postgres> {
        Postgres::of(&self.definition, &self.text)
    }
}

pub fn run(request: &Request) -> Result<Outcome, Problem> {
    let database = wanted_database(request)?;
    if database.is_some() && !request.folder.exists() {
        std::fs::create_dir_all(&request.folder)
            .map_err(|error| Problem::writing(&request.folder, &error))?;
    }
    let folder = request.folder.canonicalize().map_err(|error| Problem::reading(&request.folder, &error))?;
    if folder.is_file() {
        let what = format!("cannot describe {}", request.folder.display());
        return Err(Problem::usage(what, "it is a file", "name the directory that it is in"));
    }

    // Options ask for a new definition. They may also be the first command, repeated to get the current scripts.
    if let Some(renewal) = Renewal::of(&folder)
        && (!request.describes_project() || !renewal.is_empty())
    {
        return renew(&renewal, request).map(Outcome::Renewed);
    }

    let wants_definition = request.name.is_some()
        || request.port.is_some()
        || request.choice.is_some()
        || folder.join(DEFINITION_FILE).exists();
    if !wants_definition && let Some(file) = compose::file_in(&folder) {
        return Ok(Outcome::Compose(describe_compose_file(file, &request.hosts)));
    }

    let name = request.name.clone().or_else(|| name_of(&folder)).ok_or_else(|| {
        Problem::usage(
            "cannot name the component",
            "the directory's name is not a valid component name",
            "add --name",
        )
    })?;
    let draft = match database {
        Some((programs, client)) => {
            let port = request.port.unwrap_or_else(|| free_port_beside(&folder, postgres::FIRST_PORT));
            let variable = free_variable_beside(&folder, &name, client);
            draft_database(
                &Postgres { programs, name: name.clone(), client: client.clone(), port, variable },
                &request.folder,
            )?
        }
        None => draft(&folder, &name, request)?,
    };
    let file = write_definition(&request.folder, &draft.text)?;
    let companions = write_companions(&request.folder, &draft.companions)?;
    Ok(Outcome::Written(Written { file, name, draft, companions }))
}

/// Writes those that are missing, and returns their paths.
fn write_companions(folder: &Path, companions: &[Companion]) -> Result<Vec<PathBuf>, Problem> {
    let mut written = Vec::new();
    for companion in companions {
        let path = folder.join(&companion.path);
        // One from an earlier run may have been edited.
        if path.symlink_metadata().is_err() {
            write_new(&path, companion.stamped().as_bytes(), 0o644)?;
            written.push(path);
        }
    }
    Ok(written)
}

/// Updates the files of an existing project, but for those that have been edited.
fn renew(renewal: &Renewal, request: &Request) -> Result<Renewed, Problem> {
    let folder = &request.folder;
    let had_tls = std::fs::read(folder.join(postgres::SCRIPT))
        .is_ok_and(|script| !postgres::is_script_without_tls(&script));

    for Rewrite { path, text } in &renewal.missing {
        write_new(&folder.join(path), text.as_bytes(), 0o644)?;
    }
    for Rewrite { path, text } in &renewal.outdated {
        replace(&folder.join(path), text)?;
    }

    let mut notes: Vec<String> = renewal.edited.iter().map(|path| describe_edited(folder, path)).collect();
    if request.describes_project() {
        notes.push(format!("the options had no effect, since {DEFINITION_FILE} exists"));
    }

    let project = Project::read(folder);
    let database = project.as_ref().and_then(Project::database);
    // The server must offer TLS before a URL requires it.
    let sequel = if had_tls { None } else { database.as_ref().map(|database| set_url(database, folder)) };
    Ok(Renewed {
        file: folder.join(DEFINITION_FILE),
        name: project.and_then(|project| project.definition.name),
        found: database.as_ref().map(describe_database),
        updated: renewal.missing.iter().chain(&renewal.outdated).map(|file| file.path.clone()).collect(),
        added: renewal.missing.iter().map(|file| file.path.clone()).collect(),
        edited: renewal.edited.clone(),
        notes,
        sequel,
    })
}

/// Keeps the file's permissions, and any link that leads to it.
fn replace(path: &Path, text: &str) -> Result<(), Problem> {
    let file = path.canonicalize().map_err(|error| Problem::reading(path, &error))?;
    let metadata = file.metadata().map_err(|error| Problem::reading(path, &error))?;
    write_atomic(&file, text.as_bytes(), metadata.permissions().mode() & 0o777)
}

/// Says which of a project's files lack later fixes, and how they get them.
pub(crate) fn outdated_files(folder: &Path) -> Vec<String> {
    let Some(renewal) = Renewal::of(folder) else { return Vec::new() };
    let mut warnings: Vec<String> = renewal.edited.iter().map(|path| describe_edited(folder, path)).collect();
    if !renewal.outdated.is_empty() {
        let paths: Vec<&str> = renewal.outdated.iter().map(|file| file.path.as_str()).collect();
        warnings.push(format!(
            "`{}` has fixes for {}: run it, and deploy again",
            command_for(folder),
            paths.join(" and ")
        ));
    }
    warnings
}

fn describe_edited(folder: &Path, path: &str) -> String {
    format!(
        "{} is outdated, and is not replaced since it has been edited: rename it, run `{}`, and repeat your edits in the new one",
        folder.join(path).trim_prefix(".").display(),
        command_for(folder)
    )
}

fn command_for(folder: &Path) -> String {
    if folder == Path::new(".") {
        "swell init".to_owned()
    } else {
        format!("swell init {}", path_word(folder))
    }
}

fn describe_compose_file(file: PathBuf, hosts: &[Host]) -> ComposeFile {
    let mut notes = Vec::new();
    if !hosts.is_empty() {
        let names: Vec<String> = hosts.iter().map(ToString::to_string).collect();
        notes.push(format!(
            "give the service that takes the clients `x-swell: {{ host: [{}] }}`",
            names.join(", ")
        ));
    }
    ComposeFile { found: file.file_name().unwrap_or_default().to_string_lossy().into_owned(), file, notes }
}

/// Returns the database that the request asks for, and its client.
fn wanted_database(request: &Request) -> Result<Option<(Programs, &ComponentName)>, Problem> {
    match (request.choice.as_deref().and_then(Programs::named), &request.client) {
        (Some(programs), Some(client)) => Ok(Some((programs, client))),
        (None, None) => Ok(None),
        _ => {
            let why = "it needs both --for and --use, with `postgres` or `postgres:image`";
            Err(Problem::usage(NO_DATABASE, why, "write `swell init db --use postgres --for APPLICATION`"))
        }
    }
}

fn draft_database(database: &Postgres, folder: &Path) -> Result<Draft, Problem> {
    let Postgres { programs, name, client, variable, .. } = database;
    if name == client {
        let todo = format!("give it its own directory and name, such as {client}-db");
        return Err(Problem::usage(NO_DATABASE, "it has the name of its application", todo));
    }
    let mut notes = vec![programs.requirement().to_owned()];
    if variable != postgres::VARIABLE {
        notes.push(format!("{client} has a database already, so it finds this one in {variable}"));
    }
    Ok(Draft {
        found: describe_database(database),
        text: database.definition(),
        notes,
        candidates: Vec::new(),
        companions: database.companions(),
        // An application that runs already restarts with the URL, so the database must be there by then.
        sequel: Some(set_url(database, folder)),
    })
}

fn describe_database(database: &Postgres) -> String {
    format!("PostgreSQL, for {} on port {}", database.client, database.port)
}

/// Returns the command that gives a database and its client a new URL.
fn set_url(database: &Postgres, folder: &Path) -> String {
    let Postgres { name, client, variable, .. } = database;
    let new_url = format!("sh {} new-url", path_word(folder.join(postgres::SCRIPT)));
    format!("env set {name},{client} {variable} --from-command {}", shell_word(&new_url))
}

/// Drafts the definition of a recognised project, or else a template to fill in.
fn draft(folder: &Path, name: &ComponentName, request: &Request) -> Result<Draft, Problem> {
    if let Some(found) = recognise(folder, request.choice.as_deref())? {
        let mut port = request.port.or(found.fixed_port);
        let mut what = found.what.clone();
        if !request.hosts.is_empty() {
            check_takes_host(&found, port)?;
            let urls: Vec<String> = request.hosts.iter().map(Host::url).collect();
            what += &format!(", for clients at {}", urls.join(", "));
        } else if !found.has_no_port {
            port = port.or(found.backend_port);
            let number = port.get_or_insert_with(|| free_port_beside(folder, FIRST_PORT));
            what += &format!(", for clients on port {number}");
        }
        let text = found.definition(name, Clients { hosts: &request.hosts, port });
        let companions = found.companions(name);
        // A model's definition names files that are yet to be written.
        if !found.is_model() {
            groundswell_project::Project::check_draft(folder, &text).map_err(|problem| Problem {
                what: "cannot describe the project".to_owned(),
                todo: format!(
                    "`swell init --use template` writes a definition to fill in; then {}",
                    problem.todo
                ),
                ..problem
            })?;
        }
        return Ok(Draft {
            found: what,
            text,
            companions,
            notes: found.notes,
            candidates: found.choices,
            sequel: None,
        });
    }

    if folder.read_dir().is_ok_and(|mut entries| entries.next().is_none()) {
        let what = format!("cannot describe {}", folder.display());
        let todo = "name the directory of your project";
        return Err(Problem::bad_input(what, "it is empty", todo));
    }
    let template = template::for_tree(folder).map_err(|error| Problem::reading(folder, &error))?;
    // The heading names a user already.
    let template = template.replacen("\n# user = ", "\n# or: user = ", 1);
    let note = "edit it to say what to run, and how; its comments show the keys".to_owned();
    Ok(Draft {
        found: "no known project type".to_owned(),
        text: heading(name) + &Clients { hosts: &request.hosts, port: None }.host_keys() + &template,
        notes: vec![note],
        ..Draft::default()
    })
}

fn check_takes_host(found: &Recognised, port: Option<u16>) -> Result<(), Problem> {
    let what = "cannot give it a host";
    if found.has_no_port {
        return Err(Problem::usage(what, "it takes no clients", "leave --host out"));
    }
    if port.is_some_and(|port| FRONT_PORTS.contains(&port)) {
        let todo = "leave --port out, and let the program listen on $PORT";
        return Err(Problem::usage(what, "the ingress needs ports 80 and 443", todo));
    }
    Ok(())
}

/// Returns the lowest port from `first` on that no project beside `folder` uses.
fn free_port_beside(folder: &Path, first: u16) -> u16 {
    let mut taken = Vec::new();
    for project in projects_beside(folder) {
        taken.extend(project.definition.ports.iter().map(|port| port.address.port()));
    }
    (first..=u16::MAX).find(|port| !taken.contains(port)).unwrap_or(first)
}

/// Returns the usual variable for the URL of the database `name`, unless another one beside `folder` gives that to `client`.
fn free_variable_beside(folder: &Path, name: &ComponentName, client: &ComponentName) -> String {
    for other in projects_beside(folder).iter().filter_map(Project::database) {
        if other.name != *name && other.client == *client && other.variable == postgres::VARIABLE {
            return postgres::own_variable(name);
        }
    }
    postgres::VARIABLE.to_owned()
}

fn projects_beside(folder: &Path) -> Vec<Project> {
    let Some(Ok(neighbours)) = folder.parent().map(Path::read_dir) else { return Vec::new() };
    neighbours.filter_map(|neighbour| Project::read(&neighbour.ok()?.path())).collect()
}

/// Makes a component's name of a folder's, like `my-shop` of `My Shop`.
fn name_of(folder: &Path) -> Option<ComponentName> {
    let name = folder.file_name()?.to_string_lossy().to_lowercase();
    let words: Vec<&str> =
        name.split(|letter: char| !letter.is_ascii_alphanumeric()).filter(|word| !word.is_empty()).collect();
    ComponentName::new(&words.join("-")).ok()
}

/// Writes a new `component.toml` into `folder`, and returns its path.
fn write_definition(folder: &Path, text: &str) -> Result<PathBuf, Problem> {
    let file = folder.join(DEFINITION_FILE);
    if file.symlink_metadata().is_ok() {
        let what = format!("cannot write {}", file.display());
        return Err(Problem::refused(what, "it exists", "edit it, or remove it first"));
    }
    write_new(&file, text.as_bytes(), 0o644)?;
    Ok(file)
}
