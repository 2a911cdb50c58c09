//! Asks a version's program for its hashed files, and keeps what it gives to a stranger.
//!
//! The path of the first file is taken from the front page, or guessed. That shows where its folder is served, and so
//! gives the paths of the others.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use groundswell_http::Body;
use groundswell_protocol::digest::Digest;
use http_body_util::{BodyExt, Limited};
use hyper::body::Bytes;
use hyper::header::{CACHE_CONTROL, HOST, USER_AGENT};
use hyper::{Request, Response, StatusCode};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, percent_decode_str, utf8_percent_encode};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use super::search::{Candidate, FILE_BYTES_MAX, Root, search};
use super::store::Store;
use crate::compressing::items;
use crate::forwarded::{FORWARDED_FOR, FORWARDED_PROTO, REAL_IP};
use crate::hashed::{is_hashed, is_missing};
use crate::upstream::Upstream;

const TIMEOUT: Duration = Duration::from_secs(10);
const VERSION_BYTES_MAX: usize = 256 << 20;
/// A wrong guess leaves a line in the program's log, so they are limited: in all, and to a few files of each folder.
const GUESSES_MAX: usize = 200;
const GUESSED_FILES_MAX: usize = 2;
/// Where frameworks serve a folder of another name.
const USUAL_PREFIXES: [&str; 3] = ["", "/static", "/assets"];
/// The client that the program is told of. RFC 5737 reserves the address, so it is on nobody's list of friends.
const STRANGER: &str = "192.0.2.1";
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'/').remove(b'.').remove(b'-').remove(b'_').remove(b'~');

/// A version that runs.
pub struct Source {
    pub version: Digest,
    pub root: Root,
    /// Reaches one of its proxies, and no other version.
    pub address: SocketAddr,
    /// The names that the program may know itself by.
    pub hosts: Vec<String>,
}

/// Collects a version's files. After an error, what has come so far is kept, and another attempt may add to it.
pub async fn collect(store: &Store, source: Source) -> io::Result<()> {
    let Source { version, root, address, hosts } = source;
    let mut collector = Collector {
        store: store.clone(),
        program: Upstream::new(address, None),
        hosts,
        linked: Vec::new(),
        mounts: BTreeSet::new(),
        kept: BTreeSet::new(),
        bytes_left: VERSION_BYTES_MAX,
        guesses_left: GUESSES_MAX,
        failure: None,
    };
    let outcome = collector.run(root).await;
    let is_complete = outcome.is_ok();
    let Collector { store, kept, .. } = collector;
    spawn_blocking(move || store.record(version, kept, is_complete)).await??;
    outcome
}

/// The program serves the files below `folder` under `prefix`.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Mount {
    folder: String,
    prefix: String,
}

impl Mount {
    /// Takes away what a file and its path have in common at their ends.
    fn of(mut file: &str, mut path: &str) -> Self {
        while let Some((folder, name)) = file.rsplit_once('/')
            && let Some((prefix, segment)) = path.rsplit_once('/')
            && name == segment
        {
            file = folder;
            path = prefix;
        }
        Self { folder: format!("{file}/"), prefix: format!("{path}/") }
    }

    fn path_of(&self, file: &Candidate) -> Option<String> {
        Some(format!("{}{}", self.prefix, file.path.strip_prefix(&self.folder)?))
    }
}

struct Collector {
    store: Store,
    program: Upstream,
    hosts: Vec<String>,
    /// The hashed paths that the front page names.
    linked: Vec<String>,
    mounts: BTreeSet<Mount>,
    kept: BTreeSet<String>,
    bytes_left: usize,
    guesses_left: usize,
    /// A status that has said nothing about its file.
    failure: Option<StatusCode>,
}

impl Collector {
    async fn run(&mut self, root: Root) -> io::Result<()> {
        let mut folders = spawn_blocking(move || search(&root)).await??;
        if folders.is_empty() {
            return Ok(());
        }
        // The files may be served although the page fails.
        if let Ok(page) = self.get("/").await {
            self.linked = linked_paths(&String::from_utf8_lossy(page.body()));
        }
        for files in &folders {
            for file in files {
                let paths = self.linked_paths_of(file);
                self.keep_first(file, paths).await?;
            }
        }

        // The guesses go to the folders that most look like a build's.
        folders.sort_by_key(|files| Reverse(files.len()));
        for files in &folders {
            for (index, file) in files.iter().enumerate() {
                self.find(file, index < GUESSED_FILES_MAX).await?;
            }
        }
        match self.failure {
            Some(status) => Err(io::Error::other(format!("the program has answered with {status}"))),
            None => Ok(()),
        }
    }

    fn linked_paths_of(&self, file: &Candidate) -> Vec<String> {
        let name = file.path.rsplit('/').next();
        self.linked.iter().filter(|path| path.rsplit('/').next() == name).cloned().collect()
    }

    async fn find(&mut self, file: &Candidate, may_guess: bool) -> io::Result<()> {
        let known: Vec<_> = self.mounts.iter().filter_map(|mount| mount.path_of(file)).collect();
        if self.keep_first(file, known).await? {
            return Ok(());
        }
        for path in guesses(file) {
            // What an earlier version has served is always asked for, since this one may refuse it.
            if !self.store.has(&escape(&path)) {
                if !may_guess || self.guesses_left == 0 {
                    continue;
                }
                self.guesses_left -= 1;
            }
            if self.keep(file, &path).await? {
                break;
            }
        }
        Ok(())
    }

    async fn keep_first(&mut self, file: &Candidate, paths: Vec<String>) -> io::Result<bool> {
        for path in paths {
            if self.keep(file, &path).await? {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Asks for the file under this path. Returns whether it is kept.
    async fn keep(&mut self, file: &Candidate, path: &str) -> io::Result<bool> {
        let target = escape(path);
        if self.kept.contains(&target) {
            return Ok(true);
        }
        if file.length > self.bytes_left {
            return Ok(false);
        }
        let answer = self.get(&target).await?;
        if answer.status().is_server_error() || answer.status() == StatusCode::TOO_MANY_REQUESTS {
            self.failure = Some(answer.status());
            return Ok(false);
        }
        if !is_public(&answer) {
            // This version has the file and does not give it, so no earlier one may.
            self.store.withdraw(&target)?;
            return Ok(false);
        }
        if answer.body().len() != file.length {
            return Ok(false);
        }

        self.bytes_left -= file.length;
        self.mounts.insert(Mount::of(&file.path, path));
        self.kept.insert(target.clone());
        let store = self.store.clone();
        spawn_blocking(move || store.put(&target, answer.headers(), answer.body())).await??;
        Ok(true)
    }

    /// A program may know only the name of its own environment, so a refusal leads to the next.
    async fn get(&mut self, target: &str) -> io::Result<Response<Bytes>> {
        for _ in 1..self.hosts.len() {
            let answer = timeout(TIMEOUT, self.get_once(target)).await??;
            if !matches!(answer.status().as_u16(), 301 | 308 | 400 | 403 | 421) {
                return Ok(answer);
            }
            self.hosts.rotate_left(1);
        }
        timeout(TIMEOUT, self.get_once(target)).await?
    }

    async fn get_once(&self, target: &str) -> io::Result<Response<Bytes>> {
        // The proxy neither counts a probe, nor answers it with what is kept.
        let request = Request::get(target)
            .header(HOST, self.hosts.first().map_or("127.0.0.1", String::as_str))
            .header(USER_AGENT, "groundswell-probe")
            .header(FORWARDED_FOR, STRANGER)
            .header(REAL_IP, STRANGER)
            .header(FORWARDED_PROTO, "https")
            .body(Body::empty())
            .map_err(io::Error::other)?;
        let (head, body) = self.program.send(request, Duration::ZERO).await?.into_parts();
        match Limited::new(body, FILE_BYTES_MAX).collect().await {
            Ok(body) => Ok(Response::from_parts(head, body.to_bytes())),
            Err(error) => Err(io::Error::other(error)),
        }
    }
}

fn is_public(answer: &Response<Bytes>) -> bool {
    let is_private = items(answer.headers(), &CACHE_CONTROL)
        .any(|item| item.eq_ignore_ascii_case("private") || item.eq_ignore_ascii_case("no-store"));
    answer.status() == StatusCode::OK && !is_missing(answer) && !is_private
}

/// Returns each end of the file's path, under each of the usual prefixes.
fn guesses(file: &Candidate) -> Vec<String> {
    let mut paths = Vec::new();
    for prefix in USUAL_PREFIXES {
        for (start, _) in file.path.match_indices('/') {
            let path = format!("{prefix}{}", &file.path[start..]);
            if is_hashed(&path) && !paths.contains(&path) {
                paths.push(path);
            }
        }
    }
    paths
}

fn linked_paths(page: &str) -> Vec<String> {
    let words = page.split(['"', '\'', '=', '?', ' ', '<', '>']);
    let paths: BTreeSet<_> =
        words.filter(|word| word.starts_with('/') && !word.starts_with("//") && is_hashed(word)).collect();
    paths
        .into_iter()
        .take(GUESSES_MAX)
        .map(|path| percent_decode_str(path).decode_utf8_lossy().into_owned())
        .collect()
}

fn escape(path: &str) -> String {
    utf8_percent_encode(path, ESCAPED).to_string()
}
