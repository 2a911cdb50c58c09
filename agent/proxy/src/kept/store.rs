//! The folder of kept answers, which the agent writes and proxies read.
//!
//! An answer's file is named by the hash of its path, and holds a line of JSON and then the body. Its time of change
//! says when a version that has it last ran. Each version has a list of its paths, by which that time is renewed.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::fs::{self, File, Permissions};
use std::io::{self, BufRead, BufReader, Write};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use groundswell_http::Body;
use groundswell_protocol::digest::Digest;
use hyper::header::{CACHE_CONTROL, HeaderMap, HeaderName};
use hyper::{Method, Request, Response};
use rustix::fs::{Mode, OFlags};
use serde::{Deserialize, Serialize};

use crate::files::{Content, header, tag_of};
use crate::hashed;

pub const RENEW_EVERY: Duration = Duration::from_secs(3_600);
/// A day from the end of a version, which may come just before a renewal.
const LIFETIME: Duration = Duration::from_secs(24 * 3_600).saturating_add(RENEW_EVERY);
const BYTES_MAX: u64 = 512 << 20;
/// The next version and the service's data need the disk more.
const FREE_BYTES_MIN: u64 = 256 << 20;
/// How often a program that fails is asked for its files.
const ATTEMPTS_MAX: u32 = 3;
/// The beginnings of the headers that decide whether a browser uses a file.
const KEPT_HEADERS: [&str; 5] = [
    "content-type",
    "content-security-policy",
    "x-content-type-options",
    "access-control-allow-origin",
    "cross-origin-",
];

#[derive(Serialize, Deserialize)]
struct Head {
    length: u64,
    tag: String,
    headers: Vec<(String, String)>,
}

/// What is kept of one version.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct List {
    paths: BTreeSet<String>,
    attempts: u32,
    /// The program is asked no more. Later it may have files of its users, which must end when they delete them.
    is_final: bool,
}

/// The agent's side. All its methods block.
#[derive(Clone)]
pub struct Store {
    pub(super) folder: PathBuf,
}

impl Store {
    /// Returns the store of the component that has a version in `slot`.
    ///
    /// A proxy finds it from its working directory. A new setting would restart all services when the agent is updated.
    pub fn beside(slot: &Path) -> io::Result<Self> {
        Ok(Self { folder: slot.join("../..").canonicalize()?.join("hashed") })
    }

    /// Makes the folder. As over HTTP, anybody may read a file whose path they know.
    pub fn create(&self) -> io::Result<()> {
        fs::create_dir_all(&self.folder)?;
        fs::set_permissions(&self.folder, Permissions::from_mode(0o711))
    }

    /// Keeps a version's files for another day. Returns `false` if they have yet to be collected.
    pub fn renew(&self, version: Digest) -> bool {
        let list = self.list(version);
        let files = list.paths.iter().map(|path| file_name(path));
        for name in files.chain([list_name(version)]) {
            // A file may have been withdrawn, or have made room.
            let _ = File::open(self.folder.join(name)).and_then(|file| file.set_modified(SystemTime::now()));
        }
        list.is_final
    }

    /// Removes what has expired, and the oldest of what exceeds the limit.
    pub fn prune(&self) -> io::Result<()> {
        let mut files = Vec::new();
        for entry in fs::read_dir(&self.folder)? {
            let entry = entry?;
            let metadata = entry.metadata()?;
            files.push((Reverse(metadata.modified()?), metadata.len(), entry.path()));
        }
        files.sort();
        let mut total = 0;
        for (Reverse(renewed), length, path) in files {
            total += length;
            if total > BYTES_MAX || has_expired(renewed) {
                fs::remove_file(path)?;
            }
        }
        Ok(())
    }

    /// Removes all files. The folder stays, since proxies have it open.
    pub fn clear(&self) -> io::Result<()> {
        if !self.folder.exists() {
            return Ok(());
        }
        fs::read_dir(&self.folder)?.try_for_each(|entry| fs::remove_file(entry?.path()))
    }

    pub(super) fn put(&self, path: &str, headers: &HeaderMap, body: &[u8]) -> io::Result<()> {
        let disk = rustix::fs::statvfs(&self.folder)?;
        if disk.f_bavail.saturating_mul(disk.f_frsize) < FREE_BYTES_MIN {
            return Err(io::ErrorKind::StorageFull.into());
        }
        let kept = headers
            .iter()
            .filter(|(name, _)| KEPT_HEADERS.iter().any(|start| name.as_str().starts_with(start)));
        let headers =
            kept.filter_map(|(name, value)| Some((name.to_string(), value.to_str().ok()?.to_owned())));
        let head =
            Head { length: body.len() as u64, tag: tag_of(&blake3::hash(body)), headers: headers.collect() };
        self.write(&file_name(path), 0o644, &head, body)
    }

    pub(super) fn has(&self, path: &str) -> bool {
        self.folder.join(file_name(path)).exists()
    }

    pub(super) fn withdraw(&self, path: &str) -> io::Result<()> {
        if !self.has(path) {
            return Ok(());
        }
        fs::remove_file(self.folder.join(file_name(path)))
    }

    /// Adds what one attempt has collected to the version's list.
    pub(super) fn record(
        &self,
        version: Digest,
        paths: BTreeSet<String>,
        is_complete: bool,
    ) -> io::Result<()> {
        let mut list = self.list(version);
        list.paths.extend(paths);
        list.attempts = list.attempts.saturating_add(1);
        list.is_final = is_complete || list.attempts >= ATTEMPTS_MAX;
        self.write(&list_name(version), 0o600, &list, &[])
    }

    fn list(&self, version: Digest) -> List {
        let bytes = fs::read(self.folder.join(list_name(version))).unwrap_or_default();
        serde_json::from_slice(&bytes).unwrap_or_default()
    }

    /// Nothing is synced, since a reader notices a file that a loss of power has cut short.
    fn write(&self, name: &str, mode: u32, head: &impl Serialize, body: &[u8]) -> io::Result<()> {
        let mut file = tempfile::NamedTempFile::new_in(&self.folder)?;
        writeln!(file, "{}", serde_json::to_string(head)?)?;
        file.write_all(body)?;
        file.as_file().set_permissions(Permissions::from_mode(mode))?;
        file.persist(self.folder.join(name))?;
        Ok(())
    }
}

/// A proxy's side. It holds the folder open, since a container's proxy gives up the right to reach it.
pub(crate) struct Reader(Arc<OwnedFd>);

impl Reader {
    pub(crate) fn beside(slot: &Path) -> io::Result<Self> {
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC;
        Ok(Self(Arc::new(rustix::fs::open(Store::beside(slot)?.folder, flags, Mode::empty())?)))
    }

    /// Returns the kept answer for a GET or a HEAD, if there is one.
    pub(crate) async fn answer(&self, request: Request<()>) -> Option<Response<Body>> {
        let folder = Arc::clone(&self.0);
        let is_head = request.method() == Method::HEAD;
        let answering = move || read(&folder, request.uri().path())?.answer(&request);
        let mut response = tokio::task::spawn_blocking(answering).await.ok()?.ok()?;
        if is_head {
            *response.body_mut() = Body::empty();
        }
        Some(response)
    }
}

fn read(folder: &OwnedFd, path: &str) -> io::Result<Content> {
    let flags = OFlags::RDONLY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let file = File::from(rustix::fs::openat(folder, file_name(path), flags, Mode::empty())?);
    let mut line = String::new();
    let offset = BufReader::new(&file).read_line(&mut line)? as u64;
    let head: Head = serde_json::from_str(&line)?;
    let metadata = file.metadata()?;
    // The day also ends while the agent is off.
    if has_expired(metadata.modified()?) || metadata.len() != offset.saturating_add(head.length) {
        return Err(io::ErrorKind::NotFound.into());
    }

    let mut headers = HeaderMap::new();
    headers.insert(CACHE_CONTROL, hashed::cache_control(path));
    for (name, value) in head.headers {
        headers.append(HeaderName::try_from(name).map_err(io::Error::other)?, header(&value)?);
    }
    Ok(Content { file, offset, length: head.length, tag: head.tag, headers })
}

/// A time far ahead comes from a clock that was wrong, and must not keep a file for years.
fn has_expired(renewed: SystemTime) -> bool {
    renewed.elapsed().unwrap_or_else(|ahead| ahead.duration()) > LIFETIME
}

/// Clients differ in which characters they escape.
fn file_name(path: &str) -> String {
    let decoded: Vec<u8> = percent_encoding::percent_decode_str(path).collect();
    blake3::hash(&decoded).to_string()
}

fn list_name(version: Digest) -> String {
    format!("{version}.json")
}
