//! What Docker and podman know of a registry on this machine: its login, certificates and mirrors, and whether it needs TLS.

use std::net::IpAddr;
use std::path::PathBuf;

use docker_credential::{CredentialRetrievalError as Error, DockerCredential};
use oci_client::client::{Certificate, CertificateEncoding};
use oci_client::secrets::RegistryAuth;

use crate::files::readable_entries;

/// Docker Hub's name in `config.json` and for credential helpers.
const HUB: &str = "https://index.docker.io/v1/";
const HUB_HOSTS: [&str; 3] = ["docker.io", "index.docker.io", "registry-1.docker.io"];
/// Azure's registries take an identity token as this user's password.
const TOKEN_USER: &str = "00000000-0000-0000-0000-000000000000";

/// How to log in to a registry.
pub(super) struct Login {
    pub(super) auth: RegistryAuth,
    /// Why it is anonymous, if there may be a login that could not be read or sent.
    pub(super) problem: Option<String>,
}

/// Returns Docker's login for a registry, or else podman's.
pub(super) fn login_for(registry: &str) -> Login {
    let credential = docker_credential::get_credential(server_name(registry))
        .or_else(|error| docker_credential::get_podman_credential(registry).map_err(|_| error));
    let auth = match credential {
        Ok(DockerCredential::UsernamePassword(user, password)) => RegistryAuth::Basic(user, password),
        Ok(DockerCredential::IdentityToken(token)) => RegistryAuth::Basic(TOKEN_USER.to_owned(), token),
        Err(error) => return Login { auth: RegistryAuth::Anonymous, problem: describe_problem(error) },
    };
    Login { auth, problem: None }
}

/// Returns the name under which Docker keeps a registry's login.
fn server_name(registry: &str) -> &str {
    if HUB_HOSTS.contains(&registry) { HUB } else { registry }
}

/// Returns `None` if the error only means that there is no login.
fn describe_problem(error: Error) -> Option<String> {
    match error {
        Error::NoCredentialConfigured | Error::ConfigNotFound | Error::ConfigReadError => None,
        Error::HelperFailure { stdout, .. } if stdout.contains("credentials not found") => None,
        Error::HelperFailure { helper, stdout, stderr } => {
            Some(format!("{helper} fails: {}", (stdout + &stderr).trim()))
        }
        Error::HelperCommunicationError => {
            Some("the credential helper that config.json names cannot be run".to_owned())
        }
        other => Some(format!("its login in config.json cannot be used: {other}")),
    }
}

fn in_home(path: &str) -> Option<PathBuf> {
    Some(PathBuf::from(std::env::var_os("HOME")?).join(path))
}

/// Returns the files with this ending that the engines keep for a registry.
fn certificate_files(registry: &str, ending: &str) -> Vec<PathBuf> {
    let mut folders: Vec<PathBuf> = vec!["/etc/docker/certs.d".into(), "/etc/containers/certs.d".into()];
    folders.extend(in_home(".docker/certs.d"));
    folders.extend(in_home(".config/docker/certs.d"));
    folders.extend(in_home(".config/containers/certs.d"));

    let mut files = Vec::new();
    for folder in folders {
        for entry in readable_entries(&folder.join(registry)) {
            files.push(entry.path());
        }
    }
    files.retain(|file| file.extension().is_some_and(|found| found == ending));
    files
}

/// Returns the certificate authorities that the engines trust for a registry.
pub(super) fn certificates_for(registry: &str) -> Vec<Certificate> {
    let contents = certificate_files(registry, "crt").into_iter().filter_map(|file| std::fs::read(file).ok());
    contents.map(|data| Certificate { encoding: CertificateEncoding::Pem, data }).collect()
}

/// Returns whether the engines show a client certificate to this registry, or to one of its mirrors.
pub(super) fn has_client_certificate(registry: &str) -> bool {
    let has_file = |host: &str| !certificate_files(host, "cert").is_empty();
    has_file(registry) || mirrors_of(registry).iter().any(|mirror| has_file(&mirror.registry))
}

/// An entry of Docker's `registry-mirrors`.
pub(super) struct Mirror {
    pub(super) registry: String,
    pub(super) has_tls: bool,
}

/// Returns a registry's mirrors, in the order in which to ask them. As in Docker, only Docker Hub has any.
pub(super) fn mirrors_of(registry: &str) -> Vec<Mirror> {
    if !HUB_HOSTS.contains(&registry) {
        return Vec::new();
    }
    let mut mirrors = Vec::new();
    for url in daemon_setting("registry-mirrors") {
        if let Some((scheme, rest)) = url.split_once("://") {
            mirrors
                .push(Mirror { registry: rest.trim_end_matches('/').to_owned(), has_tls: scheme != "http" });
        }
    }
    mirrors
}

pub(super) fn is_on_this_machine(registry: &str) -> bool {
    let host = registry.rsplit_once(':').map_or(registry, |(host, _)| host);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// Returns whether Docker would do without TLS: for a registry on this machine, or one of `insecure-registries`.
pub(super) fn is_insecure(registry: &str) -> bool {
    if is_on_this_machine(registry) {
        return true;
    }
    // An entry may begin with `http://`.
    daemon_setting("insecure-registries").iter().any(|entry| entry.rsplit("//").next() == Some(registry))
}

/// Returns the entries of a list in Docker's `daemon.json`.
fn daemon_setting(key: &str) -> Vec<String> {
    let files = [
        in_home(".docker/daemon.json"),
        in_home(".config/docker/daemon.json"),
        Some("/etc/docker/daemon.json".into()),
    ];
    let mut entries = Vec::new();
    for file in files.iter().flatten() {
        let Ok(bytes) = std::fs::read(file) else { continue };
        let Ok(settings) = serde_json::from_slice::<serde_json::Value>(&bytes) else { continue };
        let listed = settings[key].as_array().into_iter().flatten();
        entries.extend(listed.filter_map(serde_json::Value::as_str).map(str::to_owned));
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_docker_hub_gets_its_login() {
        let config = serde_json::json!({ "auths": { HUB: { "auth": "bWU6cmlnaHQ=" } } }).to_string();
        let has_login = |registry: &str| {
            docker_credential::get_credential_from_reader(config.as_bytes(), server_name(registry)).is_ok()
        };
        for registry in HUB_HOSTS {
            assert!(has_login(registry), "{registry}");
        }
        for registry in ["made-up-docker.io", "made-up.docker.io", "index.docker.io.test", "docker.io:5000"] {
            assert!(!has_login(registry), "{registry}");
        }
    }
}
