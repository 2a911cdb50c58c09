//! Finds the secret that `[https] certificate` names, in a project's folders of settings.

use std::path::{Path, PathBuf};

use groundswell_protocol::trust::manifest::Select;
use groundswell_release::definition::Definition;
use groundswell_release::encryption::source::KeySource;
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_settings::certificates::{CertificateError, Certified};
use groundswell_settings::folder::{File, Folder};
use groundswell_settings::overlay::Overlay;
use groundswell_settings::secrets::{self, Stored};
use groundswell_units::clock::unix_seconds;

use crate::context::{Context, path_word};
use crate::settings::folder::{Settings, SettingsFolder};

/// Messages suggest this folder. Any other serves too.
const USUAL_FOLDER: &str = "certificates";

pub struct CertificateSecret {
    name: String,
    folder: PathBuf,
    origin: String,
    pub stored: Stored,
}

impl CertificateSecret {
    /// Finds the value for an application that runs on `audience`.
    pub fn find(
        name: &str,
        audience: &Select,
        project: &Path,
        context: &Context,
    ) -> Result<Option<Self>, Problem> {
        let mut found: Option<Self> = None;
        for folder in SettingsFolder::inside(project) {
            let settings = folder.open(context)?;
            let Some(file) = choose_file(&settings.folder, name, audience)? else { continue };
            if let Some(first) = &found {
                let why = format!("both {} and {} have it", first.folder.display(), settings.path.display());
                return Err(unusable(name, why, "remove one"));
            }
            let stored = Stored::read(file)
                .map_err(|mistake| unusable(name, mistake.why, how_to_set(name, &settings.path)))?;
            found = Some(Self {
                name: name.to_owned(),
                folder: settings.path.clone(),
                origin: file.origin.clone(),
                stored,
            });
        }
        Ok(found)
    }

    /// Decrypts it, and checks that it can serve `host`.
    pub fn open(&self, host: &str, key: &dyn KeySource) -> Result<Certified, Problem> {
        let refuse = |why: CertificateError| unusable(&self.name, why, how_to_set(&self.name, &self.folder));
        let certified = Certified::parse(&self.stored.value(&self.origin, key)?).map_err(refuse)?;
        certified.check(host, unix_seconds()).map_err(refuse)?;
        Ok(certified)
    }
}

/// Whether these settings hold a certificate of the application. Fails if the application also reads them.
pub(crate) fn holds_certificate(settings: &Settings, definition: &Definition) -> Result<bool, Problem> {
    let held = secrets::names(&settings.folder);
    let mut definitions = vec![definition];
    definitions.extend(definition.processes.values().map(|process| &process.definition));
    let sites: Vec<_> = definitions.iter().flat_map(|process| process.sites(&Select::default())).collect();
    let mut named = sites.iter().filter_map(|site| site.https.certificate.as_ref());
    let Some(name) = named.find(|name| held.contains(*name)) else { return Ok(false) };

    let component = settings.component()?;
    if definitions.iter().any(|process| process.config.contains(&component)) {
        let why = format!("it is in the settings {component}, which go to the application's machines");
        let todo =
            format!("move {} to a settings directory that `config` does not name", secrets::path_of(name));
        return Err(unusable(name, why, todo));
    }
    Ok(true)
}

pub fn missing(name: &str, project: &Path) -> Problem {
    let folder = project.join(USUAL_FOLDER);
    let definition = path_word(folder.join(DEFINITION_FILE));
    let todo = format!("write kind = \"config\" into {definition}, and {}", how_to_set(name, &folder));
    unusable(name, "no settings directory in the project has that secret", todo)
}

/// Returns the file of the audience's environment, or else the one for all.
fn choose_file<'a>(folder: &'a Folder, name: &str, audience: &Select) -> Result<Option<&'a File>, Problem> {
    let mut chosen = None;
    for (overlay, _, file) in folder.files().filter(|(_, path, _)| secrets::name_of(path) == Some(name)) {
        match (overlay, &audience.rings[..]) {
            (Overlay::Base, _) => chosen = Some(file),
            (Overlay::Environment(ring), [only]) if ring == only => chosen = Some(file),
            (Overlay::Environment(_), [_]) => {}
            _ => {
                let why = format!("it has a value for {overlay}, and all ingresses of a name get the same");
                let todo =
                    "set it for all machines; or for each environment, and deploy with one --environment";
                return Err(unusable(name, why, todo));
            }
        }
    }
    Ok(chosen)
}

fn how_to_set(name: &str, folder: &Path) -> String {
    format!("run `cat fullchain.pem key.pem | swell secret set {name} --tree {}`", path_word(folder))
}

fn unusable(name: &str, why: impl std::fmt::Display, todo: impl Into<String>) -> Problem {
    Problem::bad_input(format!("cannot use the certificate {name}"), why, todo)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_environments_value_serves_only_that_environment() {
        let origins = ["secrets/tls.secret", "overlays/environment/live/secrets/tls.secret"];
        let mut folder = Folder::default();
        for origin in origins {
            folder
                .insert(File { origin: origin.to_owned(), bytes: Vec::new(), is_executable: false })
                .unwrap();
        }
        for (ring, origin) in ["staging", "live"].into_iter().zip(origins) {
            let audience = Select { rings: vec![ring.to_owned()], ..Select::default() };
            assert_eq!(choose_file(&folder, "tls", &audience).unwrap().unwrap().origin, origin);
        }
        assert!(choose_file(&folder, "tls", &Select::default()).is_err());
    }
}
