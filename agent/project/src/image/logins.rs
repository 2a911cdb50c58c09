//! What Docker and podman know of a registry on this machine: its login, its certificates, and whether it needs TLS.

use std::net::IpAddr;
use std::path::{Path, PathBuf};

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

/// Returns the certificate authorities that the engines trust for a registry.
pub(super) fn certificates_for(registry: &str) -> Vec<Certificate> {
    let mut folders: Vec<PathBuf> = vec!["/etc/docker/certs.d".into(), "/etc/containers/certs.d".into()];
    folders.extend(in_home(".docker/certs.d"));
    folders.extend(in_home(".config/containers/certs.d"));

    let mut certificates = Vec::new();
    for folder in folders {
        for entry in readable_entries(&folder.join(registry)) {
            let path = entry.path();
            if path.extension().is_some_and(|ending| ending == "crt")
                && let Ok(data) = std::fs::read(&path)
            {
                certificates.push(Certificate { encoding: CertificateEncoding::Pem, data });
            }
        }
    }
    certificates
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
    let files = [
        in_home(".docker/daemon.json"),
        in_home(".config/docker/daemon.json"),
        Some("/etc/docker/daemon.json".into()),
    ];
    files.iter().flatten().any(|file| lists_as_insecure(file, registry))
}

fn lists_as_insecure(daemon_json: &Path, registry: &str) -> bool {
    let Ok(bytes) = std::fs::read(daemon_json) else { return false };
    let Ok(settings) = serde_json::from_slice::<serde_json::Value>(&bytes) else { return false };
    let Some(entries) = settings["insecure-registries"].as_array() else { return false };
    // An entry may begin with `http://`.
    entries
        .iter()
        .filter_map(serde_json::Value::as_str)
        .any(|entry| entry.rsplit("//").next() == Some(registry))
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
