//! Pulls an image from its registry into the cache. Only layers that are not there travel.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::io::{self, BufReader, Seek, Write};
use std::time::Duration;

use futures::{StreamExt, TryStreamExt};
use groundswell_release::image::{self, DOCUMENT_BYTES_MAX, ImageConfig};
use groundswell_release::platforms;
use groundswell_release::problem::Problem;
use groundswell_terminal::failure::{CliError, Code};
use groundswell_terminal::progress::ProgressDisplay;
use groundswell_terminal::screen::{Screen, literal};
use oci_client::client::{BlobResponse, ClientConfig, ClientProtocol};
use oci_client::errors::{OciDistributionError as Error, OciErrorCode};
use oci_client::manifest::{
    IMAGE_MANIFEST_LIST_MEDIA_TYPE, IMAGE_MANIFEST_MEDIA_TYPE, OCI_IMAGE_INDEX_MEDIA_TYPE,
    OCI_IMAGE_MEDIA_TYPE,
};
use oci_client::secrets::RegistryAuth;
use oci_client::{Client, Reference, RegistryOperation};
use serde::Deserialize;

use super::cache::Cache;
use super::{Wanted, logins};
use crate::UNBUILT;

const ACCEPTED: [&str; 4] = [
    OCI_IMAGE_INDEX_MEDIA_TYPE,
    IMAGE_MANIFEST_LIST_MEDIA_TYPE,
    OCI_IMAGE_MEDIA_TYPE,
    IMAGE_MANIFEST_MEDIA_TYPE,
];
const LAYERS_AT_ONCE: usize = 3;
/// In seconds, between the tries of a request that may succeed later.
const PAUSES: [u64; 4] = [1, 2, 4, 8];
const SAID_MAX: usize = 200;

/// An index or a manifest.
#[derive(Deserialize)]
struct Document {
    manifests: Option<Vec<Descriptor>>,
    config: Option<Descriptor>,
    layers: Option<Vec<Descriptor>>,
}

#[derive(Clone, Deserialize)]
struct Descriptor {
    digest: String,
    size: u64,
    platform: Option<Platform>,
}

#[derive(Clone, Deserialize)]
struct Platform {
    os: String,
    architecture: String,
    variant: Option<String>,
}

pub(super) struct Failure {
    pub(super) error: CliError,
    /// The registry has no such image, or none for this login.
    pub(super) is_absent: bool,
}

impl<E: Into<CliError>> From<E> for Failure {
    fn from(error: E) -> Self {
        Self { error: error.into(), is_absent: false }
    }
}

/// What a registry's answer comes to.
#[derive(PartialEq, Eq)]
enum Trouble {
    Absent,
    Denied,
    Limited,
    /// It may pass.
    Unreachable(String),
    Other(String),
}

struct Pull<'a> {
    name: &'a str,
    reference: &'a Reference,
    client: Client,
    login: RegistryAuth,
    /// Why there is none.
    no_login: Option<String>,
    cache: &'a Cache,
}

/// Returns the digest that the name stands for, and a configuration for each platform.
pub(super) fn pull(
    (name, reference): (&str, &Reference),
    wanted: &Wanted,
    cache: &Cache,
    screen: Screen,
) -> Result<(String, Vec<(String, ImageConfig)>), Failure> {
    let (login, no_login) = logins::login_for(reference.registry());
    groundswell_terminal::runtime::single_threaded("pull an image")?.block_on(async {
        let progress = ProgressDisplay::new(screen);
        progress.set_bytes(&format!("asking for {name}"), 0, None);
        let pull = Pull { name, reference, client: client_for(reference).await?, login, no_login, cache };
        let (digest, builds) = pull.resolve(wanted).await?;
        let of_all = builds.iter().flat_map(|(_, config, layers)| config.layers.iter().zip(layers));
        let mut missing: BTreeMap<&String, &Descriptor> = of_all.collect();
        missing.retain(|digits, _| !cache.has(digits));
        let done = Cell::new(0);
        let total = missing.values().fold(0, |sum: u64, layer| sum.saturating_add(layer.size));
        let count = |bytes: u64| {
            done.set(done.get() + bytes);
            progress.set_bytes(&format!("pulling {name}"), done.get().min(total), Some(total));
        };
        let layers =
            futures::stream::iter(missing).map(|(digits, layer)| pull.add_layer(digits, layer, &count));
        layers.buffer_unordered(LAYERS_AT_ONCE).try_collect::<()>().await?;
        Ok((digest, builds.into_iter().map(|(platform, config, _)| (platform, config)).collect()))
    })
}

async fn client_for(reference: &Reference) -> Result<Client, CliError> {
    let registry = reference.resolve_registry();
    let is_insecure = logins::is_insecure(registry);
    let make = |protocol| {
        // The client has no other way to ignore the variables that name a proxy.
        let unused = logins::is_on_this_machine(registry).then(|| "http://localhost:9".to_owned());
        let config = ClientConfig {
            protocol,
            accept_invalid_certificates: is_insecure,
            extra_root_certificates: logins::certificates_for(registry),
            connect_timeout: Some(Duration::from_secs(15)),
            read_timeout: Some(Duration::from_secs(60)),
            user_agent: concat!("groundswell/", env!("CARGO_PKG_VERSION")),
            no_proxy: unused.as_ref().map(|_| "localhost,127.0.0.0/8".to_owned()),
            http_proxy: unused.clone(),
            https_proxy: unused,
            ..ClientConfig::default()
        };
        Client::try_from(config).map_err(|error| {
            CliError::new(
                Code::Local,
                UNBUILT,
                format!("no registry can be asked: {}", causes(&error)),
                "install this system's CA certificates",
            )
        })
    };
    let secure = make(ClientProtocol::Https)?;
    let fails = async || {
        matches!(
            secure.auth(reference, &RegistryAuth::Anonymous, RegistryOperation::Pull).await,
            Err(Error::RequestError(_))
        )
    };
    if is_insecure && fails().await { make(ClientProtocol::Http) } else { Ok(secure) }
}

/// The innermost says most.
fn causes(error: &dyn std::error::Error) -> String {
    let last = std::iter::successors(Some(error), |error| error.source()).last().unwrap_or(error);
    literal(&last.to_string().chars().take(SAID_MAX).collect::<String>())
}

impl From<Error> for Trouble {
    fn from(error: Error) -> Self {
        match &error {
            Error::AuthenticationFailure(said)
                if said.to_lowercase().replace(' ', "").contains("toomanyrequests") =>
            {
                Self::Limited
            }
            Error::AuthenticationFailure(_)
            | Error::UnauthorizedError { .. }
            | Error::ServerError { code: 403, .. } => Self::Denied,
            Error::ServerError { code: 404, .. } | Error::ImageManifestNotFoundError(_) => Self::Absent,
            Error::ServerError { code: 429, .. } => Self::Limited,
            Error::ServerError { code: code @ 500.., .. } => {
                Self::Unreachable(format!("it answers with the status {code}"))
            }
            Error::RegistryError { envelope, .. } => match envelope.errors.first().map(|one| &one.code) {
                Some(OciErrorCode::ManifestUnknown | OciErrorCode::NameUnknown | OciErrorCode::NotFound) => {
                    Self::Absent
                }
                Some(OciErrorCode::Denied | OciErrorCode::Unauthorized) => Self::Denied,
                Some(OciErrorCode::Toomanyrequests) => Self::Limited,
                _ => Self::Other(causes(
                    envelope.errors.first().map_or(&error as &dyn std::error::Error, |one| one),
                )),
            },
            Error::RequestError(_) | Error::IoError(_) => Self::Unreachable(causes(&error)),
            _ => Self::Other(causes(&error)),
        }
    }
}

impl Trouble {
    /// A name that is unknown, a closed port and a bad certificate stay so.
    fn may_pass(&self) -> bool {
        let lasts = |why: &str| {
            ["lookup", "refused", "certificate", "corrupt message"].iter().any(|words| why.contains(words))
        };
        matches!(self, Self::Limited) || matches!(self, Self::Unreachable(why) if !lasts(why))
    }
}

type Resolved = (String, ImageConfig, Vec<Descriptor>);

impl Pull<'_> {
    fn failure(&self, trouble: Trouble) -> Failure {
        let name = self.name;
        let registry = self.reference.registry();
        let log_in = format!("run `docker login {registry}`");
        let is_absent = matches!(trouble, Trouble::Absent | Trouble::Denied);
        let (code, why, todo) = match trouble {
            Trouble::Absent => (
                Code::NotFound,
                format!("{registry} has no image {name}"),
                "check its name and its tag, or push it first".to_owned(),
            ),
            Trouble::Denied if self.login == RegistryAuth::Anonymous => {
                let more =
                    self.no_login.as_ref().map(|why| format!(", and {}", literal(why))).unwrap_or_default();
                (
                    Code::Refused,
                    format!("{registry} has no image {name} without a login{more}"),
                    format!("check its name, or {log_in}"),
                )
            }
            Trouble::Denied => (
                Code::Refused,
                format!("{registry} refuses your login for {name}"),
                format!("check its name, or {log_in} again"),
            ),
            Trouble::Limited => (
                Code::Unreachable,
                format!("{registry} limits how often you may pull"),
                format!("try again later, or {log_in}; what has arrived is kept"),
            ),
            Trouble::Unreachable(why) if why.contains("certificate") || why.contains("corrupt message") => (
                Code::Unreachable,
                format!("there is no TLS connection with {registry}: {why}"),
                format!(
                    "put its authority into /etc/docker/certs.d/{registry}/ca.crt, or name it in `insecure-registries` of /etc/docker/daemon.json"
                ),
            ),
            Trouble::Unreachable(why) => (
                Code::Unreachable,
                format!("{name} cannot be had from {registry}: {why}"),
                "try again; the layers that have arrived are kept".to_owned(),
            ),
            Trouble::Other(why) => (
                Code::BadInput,
                format!("{name} cannot be used as {registry} has it: {why}"),
                "push the image again".to_owned(),
            ),
        };
        Failure { error: CliError::new(code, UNBUILT, why, todo), is_absent }
    }

    fn unusable(&self, why: &dyn std::fmt::Display) -> Failure {
        self.failure(Trouble::Other(why.to_string()))
    }

    /// A try that has `advanced` does not count.
    async fn retry<T>(
        &self,
        advanced: &Cell<bool>,
        mut once: impl AsyncFnMut() -> Result<T, Trouble>,
    ) -> Result<T, Failure> {
        let mut pauses = PAUSES.iter();
        loop {
            let trouble = match once().await {
                Ok(done) => return Ok(done),
                Err(trouble) => trouble,
            };
            if advanced.take() {
                pauses = PAUSES.iter();
            }
            let Some(pause) = pauses.next().filter(|_| trouble.may_pass()) else {
                return Err(self.failure(trouble));
            };
            tokio::time::sleep(Duration::from_secs(*pause)).await;
        }
    }

    async fn document(&self, reference: &Reference) -> Result<(Document, String), Failure> {
        let once = async || {
            // Otherwise a refused login would look like none.
            self.client.auth(reference, &self.login, RegistryOperation::Pull).await?;
            Ok(self.client.pull_manifest_raw(reference, &self.login, &ACCEPTED).await?.0)
        };
        let bytes = self.retry(&Cell::default(), once).await?;
        let digest = format!("sha256:{}", image::sha256(&bytes));
        if reference.digest().is_some_and(|asked| asked != digest) {
            return Err(self.unusable(&"its manifest does not match its digest"));
        }
        Ok((serde_json::from_slice(&bytes).map_err(|_| self.unusable(&"its manifest is damaged"))?, digest))
    }

    async fn resolve(&self, wanted: &Wanted) -> Result<(String, Vec<Resolved>), Failure> {
        let (top, digest) = self.document(self.reference).await?;
        let mut builds = Vec::new();
        let Some(listed) = &top.manifests else {
            let (config, layers) = self.image_of(top).await?;
            let platform = config.platform();
            let offered: Vec<&str> =
                (config.os == "linux").then_some(platform.as_str()).into_iter().collect();
            builds.extend(
                wanted
                    .choose(self.name, &offered)?
                    .into_iter()
                    .map(|(own, _)| (own, config.clone(), layers.clone())),
            );
            return Ok((digest, builds));
        };
        let name_of = |one: &Descriptor| {
            let platform = one.platform.as_ref().filter(|platform| platform.os == "linux")?;
            Some(platforms::of_image(&platform.architecture, platform.variant.as_deref()))
        };
        let offered: Vec<(String, &Descriptor)> =
            listed.iter().filter_map(|one| Some((name_of(one)?, one))).collect();
        for (own, theirs) in
            wanted.choose(self.name, &offered.iter().map(|(name, _)| name.as_str()).collect::<Vec<_>>())?
        {
            let Some((_, one)) = offered.iter().find(|(name, _)| name == theirs) else { continue };
            let (manifest, _) = self.document(&self.reference.clone_with_digest(one.digest.clone())).await?;
            let (config, layers) = self.image_of(manifest).await?;
            builds.push((own, config, layers));
        }
        Ok((digest, builds))
    }

    async fn image_of(&self, manifest: Document) -> Result<(ImageConfig, Vec<Descriptor>), Failure> {
        let listed = manifest.config.filter(|config| config.size <= DOCUMENT_BYTES_MAX as u64);
        let listed =
            listed.ok_or_else(|| self.unusable(&"it is no image, or in a format from before 2016"))?;
        let digits = image::digits_of(&listed.digest).map_err(|why| self.unusable(&why))?;
        if !self.cache.has(digits) {
            self.add_layer(digits, &listed, &|_| {}).await?;
        }
        let config = self.cache.config(digits);
        let layers = manifest.layers.unwrap_or_default();
        let config = config.filter(|config| config.layers.len() == layers.len());
        Ok((config.ok_or_else(|| self.unusable(&"it is no container image"))?, layers))
    }

    /// `digits` name it once it is decompressed.
    async fn add_layer(&self, digits: &str, layer: &Descriptor, count: &dyn Fn(u64)) -> Result<(), Failure> {
        let expected = image::digits_of(&layer.digest).map_err(|why| self.unusable(&why))?.to_owned();
        let mut file = self.cache.scratch_file()?;
        let advanced = Cell::new(false);
        let mut most = 0;
        let path = file.path().to_owned();
        let mut written = Ok(());
        let once = async || {
            let outcome = self.download(layer, file.as_file_mut(), count, &mut written).await;
            let length = file.as_file().metadata().map_or(0, |found| found.len());
            advanced.set(length > most);
            most = most.max(length);
            outcome
        };
        self.retry(&advanced, once).await?;
        written.map_err(|error| Problem::writing(&path, &error))?;
        let cache = self.cache.clone();
        let digits = digits.to_owned();
        let name = self.name.to_owned();
        let added = tokio::task::spawn_blocking(move || {
            let read = |error| Problem::reading(&path, &error);
            if image::copy_and_hash(&mut file.reopen().map_err(read)?, &mut io::sink()).map_err(read)?
                != expected
            {
                let why = format!("the layer {expected:.12} of {name} does not match its digest");
                return Err(Problem::bad_input(
                    UNBUILT,
                    why,
                    "try again; if it stays so, the registry's copy is damaged: delete it there, and push the image again",
                ));
            }
            cache.add_layer(&digits, BufReader::new(file.reopen().map_err(read)?), &name)
        });
        Ok(added.await.map_err(|panic| self.unusable(&panic))??)
    }

    /// Goes on where `file` ends. A failure of the disk ends it, and is left in `written`.
    async fn download(
        &self,
        layer: &Descriptor,
        file: &mut std::fs::File,
        count: &dyn Fn(u64),
        written: &mut io::Result<()>,
    ) -> Result<(), Trouble> {
        let mut length = file.metadata().map_or(0, |found| found.len());
        let digest = layer.digest.as_str();
        let answer = match length {
            0 => BlobResponse::Full(self.client.pull_blob_stream(self.reference, digest).await?),
            _ => self.client.pull_blob_stream_partial(self.reference, digest, length, None).await?,
        };
        let mut stream = match answer {
            BlobResponse::Partial(stream) => stream,
            BlobResponse::Full(stream) => {
                length = 0;
                *written = file.set_len(0).and_then(|()| file.rewind());
                stream
            }
        };
        while length < layer.size && written.is_ok() {
            let broken =
                |why: String| Trouble::Unreachable(format!("it breaks off in the layer {digest:.19}: {why}"));
            let bytes = stream.next().await.ok_or_else(|| broken("it is too short".to_owned()))?;
            let bytes = bytes.map_err(|error| broken(causes(&error)))?;
            *written = file.write_all(&bytes);
            length += bytes.len() as u64;
            count(bytes.len() as u64);
        }
        Ok(())
    }
}
