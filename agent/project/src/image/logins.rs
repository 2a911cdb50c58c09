//! What Docker and podman know of a registry on this machine: its login, its certificates, and whether it needs TLS.

use std::net::IpAddr;
use std::path::PathBuf;

use docker_credential::{CredentialRetrievalError as Error, DockerCredential};
use oci_client::client::{Certificate, CertificateEncoding};
use oci_client::secrets::RegistryAuth;

/// Docker Hub's name in `config.json` and for credential helpers.
const HUB: &str = "https://index.docker.io/v1/";
/// Azure's registries take an identity token as this user's password.
const TOKEN_USER: &str = "00000000-0000-0000-0000-000000000000";

/// Without one, also why a login could not be had, if there may be one.
pub(super) fn login_for(registry: &str) -> (RegistryAuth, Option<String>) {
    let server = if registry.ends_with("docker.io") { HUB } else { registry };
    let of_docker = docker_credential::get_credential(server);
    let trouble = match of_docker
        .or_else(|error| docker_credential::get_podman_credential(registry).map_err(|_| error))
    {
        Ok(DockerCredential::UsernamePassword(user, password)) => {
            return (RegistryAuth::Basic(user, password), None);
        }
        Ok(DockerCredential::IdentityToken(token)) => {
            return (RegistryAuth::Basic(TOKEN_USER.to_owned(), token), None);
        }
        Err(Error::HelperFailure { stdout, .. }) if stdout.contains("credentials not found") => None,
        Err(Error::HelperFailure { helper, stdout, stderr }) => {
            Some(format!("{helper} fails: {}", (stdout + &stderr).trim()))
        }
        Err(Error::HelperCommunicationError) => {
            Some("the credential helper that config.json names cannot be run".to_owned())
        }
        Err(Error::NoCredentialConfigured | Error::ConfigNotFound | Error::ConfigReadError) => None,
        Err(other) => Some(format!("its login in config.json cannot be used: {other}")),
    };
    (RegistryAuth::Anonymous, trouble)
}

fn in_home(path: &str) -> Option<PathBuf> {
    Some(PathBuf::from(std::env::var_os("HOME")?).join(path))
}

pub(super) fn certificates_for(registry: &str) -> Vec<Certificate> {
    let folders = ["/etc/docker/certs.d", "/etc/containers/certs.d"].map(PathBuf::from).into_iter();
    let folders =
        folders.chain([".docker/certs.d", ".config/containers/certs.d"].into_iter().filter_map(in_home));
    let files = folders
        .flat_map(|folder| folder.join(registry).read_dir())
        .flatten()
        .flatten()
        .map(|entry| entry.path());
    let read =
        files.filter(|path| path.extension().is_some_and(|ending| ending == "crt")).flat_map(std::fs::read);
    read.map(|data| Certificate { encoding: CertificateEncoding::Pem, data }).collect()
}

pub(super) fn is_on_this_machine(registry: &str) -> bool {
    let host = registry.rsplit_once(':').map_or(registry, |(host, _)| host);
    host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback())
}

/// As for Docker: one on this machine, or one of `insecure-registries` in `daemon.json`.
pub(super) fn is_insecure(registry: &str) -> bool {
    let files = [".docker/daemon.json", ".config/docker/daemon.json"].into_iter().filter_map(in_home);
    let read = files.chain(["/etc/docker/daemon.json".into()]).flat_map(std::fs::read);
    let mut settings = read.flat_map(|bytes| serde_json::from_slice::<serde_json::Value>(&bytes));
    let is_it =
        |one: &serde_json::Value| one.as_str().is_some_and(|one| one.rsplit("//").next() == Some(registry));
    is_on_this_machine(registry)
        || settings.any(|all| all["insecure-registries"].as_array().is_some_and(|all| all.iter().any(is_it)))
}
