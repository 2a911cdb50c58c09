//! Builds the variables and finds the secrets that all programs of a version get, while it is loaded.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use groundswell_config::ComponentConfig;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::definition::{STATE_VARIABLE, variable_name};
use groundswell_release::placeholders::secret_names;
use groundswell_running::service::image::ROOTS_VARIABLE;
use groundswell_running::service::tool::SYSTEM_PATH;
use groundswell_running::service::{expand, port_variables};
use groundswell_secrets::mask;

use super::Version;
use crate::links::Links;
use crate::offer::OfferedVariables;
use crate::permission::Verdict;

impl Version {
    /// Sets the programs' environment, and what `${NAME}` may stand for in the definition. Passwords that the definition
    /// has in plain text are masked from now on.
    pub(super) fn set_environment(&mut self, component: &str) {
        let mut environment = self.basic_variables(component);
        if self.is_released {
            environment.extend(self.release_variables());
            self.variables.clone_from(&environment);
        }

        if self.definition.has_own_user() {
            // That user has no home, and many programs want one.
            environment.insert("HOME".to_owned(), self.folders.cache.display().to_string());
            if !crate::bare_system::has_shared_tmp() {
                environment.insert("TMPDIR".to_owned(), self.folders.cache.display().to_string());
            }
        }
        if let Some(dependencies) = self.definition.build.as_ref().and_then(|build| build.dependencies) {
            let path = std::env::var("PATH").unwrap_or_else(|_| SYSTEM_PATH.to_owned());
            for (name, value) in dependencies.variables(&self.base.slot, &path) {
                environment.insert(name.to_owned(), value);
            }
        }

        for (name, value) in &self.definition.environment {
            let names_a_secret = secret_names(value).next().is_some();
            let expanded = expand(value, &self.variables);
            mask::learn_variable(name, &expanded);
            if names_a_secret {
                self.base.secret_variables.insert(name.clone(), expanded);
            } else {
                environment.insert(name.clone(), expanded);
            }
        }
        self.base.environment = environment;
    }

    /// Adds what `swell env` has set, in place of the definition's values. Nothing in it is expanded.
    pub(crate) fn add_application_variables(&mut self, source: ComponentName, variables: OfferedVariables) {
        for name in variables.plain.keys().chain(variables.secrets.keys()) {
            // A proxy would fill in the definition's value again.
            self.definition.environment.remove(name);
            self.base.environment.remove(name);
            self.base.secret_variables.remove(name);
        }
        self.base.environment.extend(variables.plain.clone());
        for (name, file) in &variables.secrets {
            // The definition may have a secret of the same name.
            let secret = format!("variable.{name}");
            self.base.secret_variables.insert(name.clone(), format!("${{secret:{secret}}}"));
            self.base.secrets.insert(secret, file.clone());
        }
        self.add_database_certificates(&variables);
        self.variables_source = Some(source);
        self.application_variables = variables;
    }

    /// Shows a client the file that its URL names, and gives a server `$CREDENTIALS_DIRECTORY/variable.NAME.pem`. Each
    /// gets both, since it could derive them from the URL.
    fn add_database_certificates(&mut self, variables: &OfferedVariables) {
        let Some(certificates) = &variables.certificates else { return };
        self.base.environment.insert(ROOTS_VARIABLE.to_owned(), certificates.roots.display().to_string());
        for (name, server) in &certificates.servers {
            // agent.toml may have replaced the variable.
            let Some(url) = variables.secrets.get(name) else { continue };
            let secret = format!("variable.{server}");
            self.base.secrets.insert(secret.clone(), url.with_file_name(server));
            if let Some(setup) = &mut self.base.container {
                setup.add_secret_file(secret);
            }
        }
    }

    /// Returns the variables for the component's name and, outside a container, its folders.
    fn basic_variables(&self, component: &str) -> BTreeMap<String, String> {
        let mut variables = BTreeMap::new();
        if self.definition.container().is_none() {
            for (name, folder) in self.folders.variables() {
                variables.insert(name.to_owned(), folder.display().to_string());
            }
            if let Some(stand_in) = &self.closed_state {
                variables.insert(STATE_VARIABLE.to_owned(), stand_in.display().to_string());
            }
            variables.insert("SWELL_SLOT".to_owned(), self.base.slot.display().to_string());
        }
        variables.insert("SWELL_COMPONENT".to_owned(), component.to_owned());
        variables
    }

    /// Returns the variables that only a release with a definition gets: its version, ports and settings.
    fn release_variables(&self) -> BTreeMap<String, String> {
        let mut variables = BTreeMap::new();
        variables.insert("SWELL_VERSION".to_owned(), self.name.clone());
        for port in &self.definition.ports {
            let address = match self.definition.container() {
                Some(container) => (Ipv4Addr::UNSPECIFIED, container.inside_of(port)).into(),
                None => port.address,
            };
            variables.extend(port_variables(&port.name, address));
        }
        for settings in &self.definition.config {
            let files = self.links.files(settings);
            variables.insert(variable_name("SWELL_CONFIG", settings.as_str()), files.display().to_string());
        }
        variables
    }
}

/// Returns the file of each secret, by name: from `agent.toml`, or else from the first settings that have it. A secret
/// that is nowhere is left out.
pub(super) fn secret_files(
    verdict: &Verdict,
    links: &Links,
    config: &ComponentConfig,
) -> BTreeMap<String, PathBuf> {
    let definition = verdict.definition();
    let wanted = definition.all_secrets();
    let mut files = config.secrets.clone();
    if verdict.released().is_some() {
        files.retain(|name, _| wanted.contains(name.as_str()));
    }

    for name in wanted {
        if config.secrets.contains_key(name) {
            continue;
        }
        let mut candidates = definition.config.iter().map(|settings| links.secrets(settings).join(name));
        if let Some(path) = candidates.find(|path| path.exists()) {
            files.insert(name.to_owned(), path);
        }
    }
    files
}
