//! `swell serve-folder`: the web server of a definition with `serve`. It runs behind the proxy, like any program.

use std::io;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use groundswell_http::Body;
use groundswell_http::server::{Handler, Limits, serve};
use groundswell_release::definition::PORT_VARIABLE;
use hyper::header::{ACCEPT, CACHE_CONTROL, HeaderValue, IF_MODIFIED_SINCE};
use hyper::{Request, Response, StatusCode, Uri};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tower_http::services::{ServeDir, ServeFile};

/// The hidden subcommand of `swell` that must call [`run`].
pub const FOLDER_COMMAND: &str = "serve-folder";
const LIMITS: Limits =
    Limits { connections: 16_384, buffer: 128 * 1024, head_time: Duration::from_secs(60), unread_time: None };

/// Serves the folder's files on `$PORT`, until a signal ends the process.
pub fn run(folder: &Path) -> io::Result<()> {
    let port = std::env::var(PORT_VARIABLE).ok().and_then(|port| port.parse().ok());
    let port: u16 = port.ok_or_else(|| io::Error::other("only the proxy starts this"))?;
    let files = ServeDir::new(folder).precompressed_br().precompressed_gzip();
    let files = files.not_found_service(ServeFile::new(folder.join("404.html")));

    let pages = Pages::new(folder);
    let handler = Handler::new(move |mut request: Request<_>| {
        let mut files = files.clone();
        if let Some(page) = pages.stand_in(&request) {
            *request.uri_mut() = page;
        }
        // After a rollback the files are older than the client's copy, and still differ from it.
        request.headers_mut().remove(IF_MODIFIED_SINCE);
        async move {
            if is_private(request.uri().path()) {
                return empty(StatusCode::NOT_FOUND);
            }
            let mut response = match files.try_call(request).await {
                Ok(response) => response,
                Err(error) => return empty(status_for(&error)),
            };
            response.headers_mut().insert(CACHE_CONTROL, HeaderValue::from_static("no-cache"));
            response.map(Body::new)
        }
    });

    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(async {
        serve(
            TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await?,
            LIMITS,
            handler,
            CancellationToken::new(),
        )
        .await;
        Ok(())
    })
}

/// Finds the pages for addresses that name no file.
struct Pages {
    folder: PathBuf,
    /// Whether the site has its routes in the browser, and so one page for all of them.
    is_single_page: bool,
}

impl Pages {
    fn new(folder: &Path) -> Self {
        let is_single_page = folder.join("200.html").is_file() && !folder.join("404.html").exists();
        Self { folder: folder.to_owned(), is_single_page }
    }

    fn stand_in<B>(&self, request: &Request<B>) -> Option<Uri> {
        let path = request.uri().path();
        if is_private(path) {
            return None;
        }
        let decoded = percent_encoding::percent_decode_str(path).decode_utf8().ok()?;
        let name = decoded.trim_start_matches('/');
        let named = self.folder.join(name);
        if named.is_file() || named.join("index.html").is_file() {
            return None;
        }
        if self.folder.join(format!("{name}.html")).is_file() {
            return format!("{path}.html").parse().ok();
        }
        // A missing script or picture must still fail.
        let accepted = request.headers().get(ACCEPT).and_then(|value| value.to_str().ok());
        let wants_page =
            named.extension().is_none() || accepted.is_some_and(|types| types.contains("text/html"));
        if self.is_single_page && wants_page {
            return Some(Uri::from_static("/200.html"));
        }
        None
    }
}

fn empty(status: StatusCode) -> Response<Body> {
    let mut response = Response::new(Body::empty());
    *response.status_mut() = status;
    response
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

/// Returns whether a path names the definition or a hidden file. Those are in the folder if it is the whole release.
fn is_private(path: &str) -> bool {
    let path = percent_encoding::percent_decode_str(path).decode_utf8_lossy();
    path.split('/').any(|part| part == "component.toml" || part.starts_with('.') && part != ".well-known")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_stands_in_only_for_an_address_without_a_file() {
        let folder = tempfile::tempdir().unwrap();
        let write = |name: &str| std::fs::write(folder.path().join(name), "").unwrap();
        let page = |path: &str| Pages::new(folder.path()).stand_in(&Request::get(path).body(()).unwrap());
        std::fs::create_dir(folder.path().join("blog")).unwrap();
        for name in ["index.html", "blog.html", "blog/first post.html", ".hidden.html"] {
            write(name);
        }
        assert_eq!(page("/blog?page=2").unwrap(), "/blog.html");
        assert_eq!(page("/blog/first%20post").unwrap(), "/blog/first%20post.html");
        assert_eq!(page("/users/7"), None);

        write("200.html");
        assert_eq!(page("/users/7").unwrap(), "/200.html");
        for path in ["/", "/blog.html", "/missing.js", "/.hidden", "/blog/../blog"] {
            assert_eq!(page(path), None, "{path}");
        }
        write("404.html");
        assert_eq!(page("/users/7"), None);
    }
}
