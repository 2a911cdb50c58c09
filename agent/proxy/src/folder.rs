//! `swell serve-folder`: the web server of a definition with `serve`. It runs behind the proxy, like any program.

use std::collections::BTreeMap;
use std::fs::{File, Metadata};
use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};

use groundswell_http::Body;
use groundswell_http::server::{Handler, Limits, serve};
use groundswell_release::definition::PORT_VARIABLE;
use hyper::body::Incoming;
use hyper::header::{
    ACCEPT, ALLOW, CACHE_CONTROL, CONTENT_ENCODING, CONTENT_TYPE, HeaderMap, HeaderValue, LOCATION,
};
use hyper::{Method, Request, Response, StatusCode, Uri};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use crate::compressing::{accepts, items};
use crate::files::{Content, empty, header, tag_of};
use crate::hashed;

/// The hidden subcommand of `swell` that must call [`run`].
pub const FOLDER_COMMAND: &str = "serve-folder";
/// Passes the definition's `fallback` to it.
pub const FALLBACK_VARIABLE: &str = "SWELL_FALLBACK";
const LIMITS: Limits =
    Limits { connections: 16_384, buffer: 128 * 1024, head_time: Duration::from_secs(60), unread_time: None };
const THREADS_MAX: usize = 16;
/// The codings of files that the build has compressed, the best first, and their extensions.
const PRECOMPRESSED: [(&str, &str); 2] = [("br", "br"), ("gzip", "gz")];
/// The first client of a larger file would wait too long for its hash.
const HASHED_BYTES_MAX: u64 = 64 << 20;

/// Serves the folder's files on `$PORT`, until a signal ends the process.
pub fn run(folder: &Path) -> io::Result<()> {
    let port = std::env::var(PORT_VARIABLE).ok().and_then(|port| port.parse().ok());
    let port: u16 = port.ok_or_else(|| io::Error::other("only the proxy starts this"))?;
    let fallback = std::env::var_os(FALLBACK_VARIABLE).map(PathBuf::from);
    let site = Arc::new(Site::new(folder, fallback.as_deref())?);

    let handler = Handler::new(move |request: Request<Incoming>| {
        let site = Arc::clone(&site);
        let request = request.map(drop);
        async move {
            match tokio::task::spawn_blocking(move || site.answer(&request)).await {
                Ok(Ok(response)) => response,
                Ok(Err(error)) => empty(status_for(&error)),
                Err(_) => empty(StatusCode::INTERNAL_SERVER_ERROR),
            }
        }
    });

    let runtime = tokio::runtime::Builder::new_current_thread()
        .max_blocking_threads(THREADS_MAX)
        .enable_all()
        .build()?;
    runtime.block_on(async {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?;
        serve(listener, LIMITS, handler, CancellationToken::new()).await;
        Ok(())
    })
}

/// The entity tag of each file that was asked for, with the time of change that it is good for.
type Tags = BTreeMap<PathBuf, (SystemTime, String)>;

struct Site {
    folder: PathBuf,
    /// The one page of a site that has its routes in the browser.
    fallback: Option<PathBuf>,
    tags: Mutex<Tags>,
}

enum Found {
    File(PathBuf),
    /// The path lacks its last slash, which the relative links in the folder's page need.
    Folder,
}

impl Site {
    fn new(folder: &Path, fallback: Option<&Path>) -> io::Result<Self> {
        let customary = folder.join("200.html");
        let fallback = match fallback {
            Some(page) if folder.join(page).is_file() => Some(folder.join(page)),
            Some(page) => {
                return Err(io::Error::other(format!(
                    "`fallback` names {}, which the directory of `serve` lacks",
                    page.display()
                )));
            }
            None if customary.is_file() && !folder.join("404.html").exists() => Some(customary),
            None => None,
        };
        Ok(Self { folder: folder.to_owned(), fallback, tags: Mutex::default() })
    }

    fn answer(&self, request: &Request<()>) -> io::Result<Response<Body>> {
        if ![Method::GET, Method::HEAD].contains(request.method()) {
            let mut response = empty(StatusCode::METHOD_NOT_ALLOWED);
            response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
            return Ok(response);
        }
        let mut response = match self.find(request) {
            Some(Found::File(path)) => return self.open(&path, request.headers())?.answer(request),
            Some(Found::Folder) => redirect_to_folder(request.uri())?,
            None => self.missing().unwrap_or_else(|_| empty(StatusCode::NOT_FOUND)),
        };
        // The next version may have the file.
        response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
        Ok(response)
    }

    fn find(&self, request: &Request<()>) -> Option<Found> {
        let path = percent_encoding::percent_decode_str(request.uri().path()).decode_utf8().ok()?;
        if is_private(&path) {
            return None;
        }
        let name = path.trim_start_matches('/');
        let named = self.folder.join(name);
        if named.is_file() {
            return Some(Found::File(named));
        }
        let index = named.join("index.html");
        if index.is_file() {
            return Some(if path.ends_with('/') { Found::File(index) } else { Found::Folder });
        }
        let page = self.folder.join(format!("{name}.html"));
        if !path.ends_with('/') && page.is_file() {
            return Some(Found::File(page));
        }

        // A missing script or picture must still fail.
        let wants_page = Path::new(name).extension().is_none()
            || items(request.headers(), &ACCEPT).any(|kind| kind.starts_with("text/html"));
        if !wants_page || hashed::is_hashed(&path) {
            return None;
        }
        self.fallback.clone().map(Found::File)
    }

    fn missing(&self) -> io::Result<Response<Body>> {
        let page = self.open(&self.folder.join("404.html"), &HeaderMap::new())?;
        let whole = 0..page.length;
        page.send(StatusCode::NOT_FOUND, whole)
    }

    /// Opens a file, or its compressed twin if the client takes that.
    fn open(&self, path: &Path, asked: &HeaderMap) -> io::Result<Content> {
        let mut headers = HeaderMap::new();
        let kind = mime_guess::from_path(path).first_raw().unwrap_or("application/octet-stream");
        headers.insert(CONTENT_TYPE, HeaderValue::from_static(kind));
        let inside = path.trim_prefix(&self.folder);
        headers.insert(CACHE_CONTROL, hashed::cache_control(&format!("/{}", inside.display())));

        let mut chosen = path.to_owned();
        for (coding, extension) in PRECOMPRESSED {
            let twin = path.with_added_extension(extension);
            if accepts(asked, coding) && twin.is_file() {
                headers.insert(CONTENT_ENCODING, HeaderValue::from_static(coding));
                chosen = twin;
                break;
            }
        }
        let file = File::open(&chosen)?;
        let metadata = file.metadata()?;
        let tag = self.tag(chosen.canonicalize()?, &file, &metadata)?;
        Ok(Content { file, offset: 0, length: metadata.len(), tag, headers })
    }

    /// Returns a tag that follows from the content, so that all machines and versions agree on it.
    fn tag(&self, path: PathBuf, file: &File, metadata: &Metadata) -> io::Result<String> {
        let modified = metadata.modified()?;
        if metadata.len() > HASHED_BYTES_MAX {
            // The path names the version.
            return Ok(tag_of(&blake3::hash(format!("{} {modified:?}", path.display()).as_bytes())));
        }
        if let Some((good_for, tag)) = self.tags().get(&path)
            && *good_for == modified
        {
            return Ok(tag.clone());
        }
        let mut hasher = blake3::Hasher::new();
        hasher.update_reader(file)?;
        let tag = tag_of(&hasher.finalize());
        self.tags().insert(path, (modified, tag.clone()));
        Ok(tag)
    }

    fn tags(&self) -> MutexGuard<'_, Tags> {
        self.tags.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The target is relative, since a front may have taken a prefix off the path.
fn redirect_to_folder(uri: &Uri) -> io::Result<Response<Body>> {
    let name = uri.path().rsplit('/').next().unwrap_or_default();
    let query = uri.query().map(|query| format!("?{query}")).unwrap_or_default();
    let mut response = empty(StatusCode::TEMPORARY_REDIRECT);
    response.headers_mut().insert(LOCATION, header(&format!("./{name}/{query}"))?);
    Ok(response)
}

/// Returns the status for a file that cannot be read. A name that no file can have, such as a very long one, is the
/// client's mistake and must not count as an error.
fn status_for(error: &io::Error) -> StatusCode {
    use io::ErrorKind::{
        InvalidFilename, InvalidInput, IsADirectory, NotADirectory, NotFound, PermissionDenied,
    };
    match error.kind() {
        NotFound | PermissionDenied | NotADirectory | IsADirectory | InvalidFilename | InvalidInput => {
            StatusCode::NOT_FOUND
        }
        _ => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

/// Returns whether a decoded path leaves the folder by `..`, or names the definition or a hidden file. Those are in the
/// folder if it is the whole release.
fn is_private(path: &str) -> bool {
    path.split('/').any(|part| part == "component.toml" || part.starts_with('.') && part != ".well-known")
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt;
    use hyper::header::{ACCEPT_ENCODING, ETAG};

    use super::*;

    /// Each file holds its name.
    fn folder_with(names: &[&str]) -> tempfile::TempDir {
        let folder = tempfile::tempdir().unwrap();
        for name in names {
            let path = folder.path().join(name);
            std::fs::create_dir_all(path.parent().unwrap()).unwrap();
            std::fs::write(path, name).unwrap();
        }
        folder
    }

    fn get(folder: &Path, fallback: Option<&str>, path: &str) -> Response<Body> {
        let request = Request::get(path).header(ACCEPT_ENCODING, "gzip").body(()).unwrap();
        Site::new(folder, fallback.map(Path::new)).unwrap().answer(&request).unwrap()
    }

    #[tokio::test]
    async fn a_page_stands_in_only_for_an_address_without_a_file() {
        let folder = folder_with(&[
            "index.html",
            "404.html",
            "blog.html",
            "blog/a post.html",
            ".hidden.html",
            "a.js",
            "a.js.gz",
            "a.js.br",
        ]);
        for (path, status, text) in [
            ("/", 200, "index.html"),
            ("/blog?page=2", 200, "blog.html"),
            ("/blog/a%20post", 200, "blog/a post.html"),
            ("/users/7", 200, "index.html"),
            ("/a.js", 200, "a.js.gz"),
            ("/missing.js", 404, "404.html"),
            ("/.hidden", 404, "404.html"),
            ("/blog/%2e%2e%2fblog", 404, "404.html"),
            ("/%00.js", 404, "404.html"),
        ] {
            let response = get(folder.path(), Some("index.html"), path);
            assert_eq!(response.status().as_u16(), status, "{path}");
            assert_eq!(response.into_body().collect().await.unwrap().to_bytes(), text, "{path}");
        }
        assert_eq!(get(folder.path(), None, "/users/7").status(), StatusCode::NOT_FOUND);
        assert_eq!(get(folder_with(&["200.html"]).path(), None, "/users/7").status(), StatusCode::OK);
        assert!(Site::new(folder.path(), Some(Path::new("app.html"))).is_err());
    }

    #[test]
    fn machines_agree_on_tags_and_only_hashed_files_are_cached() {
        let names = ["docs/index.html", "assets/index-B4xQ9aZk.js"];
        let headers = |path| get(folder_with(&names).path(), None, path).headers().clone();
        let page = headers("/docs/");
        assert_eq!(page[ETAG], headers("/docs/")[ETAG]);
        assert_eq!(page[CACHE_CONTROL], "no-cache");
        assert_eq!(headers("/assets/index-B4xQ9aZk.js")[CACHE_CONTROL], "max-age=31536000, immutable");
        assert_eq!(headers("/assets/index-Cj7Lm2Pw.js")[CACHE_CONTROL], "no-cache");
        assert_eq!(headers("/docs?a=1")[LOCATION], "./docs/?a=1");
    }
}
