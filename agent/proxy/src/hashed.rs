//! Tells by its path whether a file has a hash of its content in its name, as builds of front ends give it.
//!
//! A name is only a hint, so there are two rules. [`is_hashed`] must miss no script of a page, and a mistake keeps a
//! file for a day. A mistake of [`is_immutable`] leaves a stale file in browsers, so that one rather says no.

use hyper::header::HeaderValue;
use hyper::{Response, StatusCode};

use crate::failures::has_type;

const CODE: [&str; 4] = ["js", "mjs", "css", "wasm"];
const MEDIA: [&str; 17] = [
    "woff", "woff2", "ttf", "otf", "eot", "svg", "png", "jpg", "jpeg", "gif", "webp", "avif", "ico", "mp3",
    "mp4", "webm", "json",
];
/// Next.js and SvelteKit put nothing else there.
const IMMUTABLE_FOLDERS: [&str; 2] = ["/_next/static/", "/_app/immutable/"];
/// Builds write into these, and so may people.
const BUILD_FOLDERS: [&str; 4] = ["/assets", "/_nuxt", "/_astro", "/chunks"];
/// The length of the hashes of Vite, Rollup and esbuild, and of the shortest hexadecimal ones.
const HASH_LENGTH: usize = 8;
const UUID_END_LENGTH: usize = 12;

#[derive(PartialEq, Eq)]
enum Verdict {
    Likely,
    Sure,
}

/// Returns whether another version or machine may answer for this path, which has no query.
pub(crate) fn is_hashed(path: &str) -> bool {
    judge(path).is_some()
}

fn is_immutable(path: &str) -> bool {
    judge(path) == Some(Verdict::Sure)
}

pub(crate) fn cache_control(path: &str) -> HeaderValue {
    HeaderValue::from_static(if is_immutable(path) { "max-age=31536000, immutable" } else { "no-cache" })
}

/// Returns whether the answer for a hashed file says that there is none. Many programs send their front page then.
pub(crate) fn is_missing<B>(answer: &Response<B>) -> bool {
    match answer.status() {
        StatusCode::NOT_FOUND => true,
        StatusCode::OK => has_type(answer.headers(), "text/html"),
        _ => false,
    }
}

fn judge(path: &str) -> Option<Verdict> {
    let (folder, name) = path.rsplit_once('/')?;
    let (stem, extension) = name.rsplit_once('.')?;
    let is_code = CODE.contains(&extension);
    if !is_code && !MEDIA.contains(&extension) {
        return None;
    }
    if IMMUTABLE_FOLDERS.iter().any(|known| path.contains(known)) {
        return Some(Verdict::Sure);
    }
    let is_built = BUILD_FOLDERS.iter().any(|known| folder.ends_with(known));
    // Elsewhere, data with such a name is more likely a record with an id.
    if extension == "json" && !is_built {
        return None;
    }

    for digits in stem.split('.').filter_map(hexadecimal_end) {
        // A date or a number has no letter.
        if digits.contains(char::is_alphabetic) {
            return Some(if is_code || digits != stem { Verdict::Sure } else { Verdict::Likely });
        }
        if is_code {
            return Some(Verdict::Likely);
        }
    }
    judge_base64(stem, is_code, is_built)
}

/// Judges a name such as `index-B4xQ9aZk`, whose hash may happen to look like a word.
fn judge_base64(stem: &str, is_code: bool, is_built: bool) -> Option<Verdict> {
    let (before, hash) = stem.split_at_checked(stem.len().checked_sub(HASH_LENGTH)?)?;
    let is_set_off = before.ends_with(['-', '.']) || before.is_empty() && is_code;
    if !is_set_off || !hash.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte)) {
        return None;
    }

    let has_capital = hash.contains(char::is_uppercase);
    let is_random = has_capital && !is_words(hash);
    let is_usual = if is_code {
        is_built || before.ends_with('-')
    } else {
        is_built && hash.contains(char::is_lowercase)
    };
    if is_random && is_usual {
        return Some(Verdict::Sure);
    }
    let is_likely = if is_code { is_built || has_capital } else { is_random || is_built && has_capital };
    is_likely.then_some(Verdict::Likely)
}

/// Returns the hexadecimal digits that end a part of a name, if they are enough for a hash.
fn hexadecimal_end(part: &str) -> Option<&str> {
    let end = part.rsplit(['-', '_', '~']).next()?;
    let is_uuid = end.len() == UUID_END_LENGTH && part.matches('-').count() >= 4;
    let is_hexadecimal = end.bytes().all(|byte| matches!(byte, b'0'..=b'9' | b'a'..=b'f'));
    (is_hexadecimal && end.len() >= HASH_LENGTH && !is_uuid).then_some(end)
}

/// Returns whether a person may have written this, like `SemiBold` or `Logo2024`.
fn is_words(text: &str) -> bool {
    text.as_bytes().windows(2).all(|pair| match pair[0] {
        b'A'..=b'Z' => pair[1].is_ascii_lowercase(),
        b'0'..=b'9' => !pair[1].is_ascii_alphabetic(),
        _ => true,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_builds_write_is_cached_for_good() {
        for path in [
            "/assets/index-B4xQ9aZk.js",
            "/assets/index-D-_x9aZk.css",
            "/assets/logo-Cj7Lm2Pw.svg",
            "/_nuxt/B4xQ9aZk.js",
            "/chunk-5XK2ABQ7.js",
            "/static/js/787.28cb0dcd.chunk.js",
            "/static/admin/img/search.7cf54ff789c6.svg",
            "/shop/_next/static/build/_buildManifest.js",
        ] {
            assert!(is_immutable(path), "{path}");
        }
    }

    #[test]
    fn a_doubtful_name_is_kept_and_not_cached() {
        for path in [
            "/assets/app-settings.js",
            "/assets/Inter-SemiBold.woff2",
            "/main.20240101.js",
            "/jquery.scrollTo.js",
        ] {
            assert!(is_hashed(path) && !is_immutable(path), "{path}");
        }
    }

    #[test]
    fn what_people_name_is_not_hashed() {
        for path in [
            "",
            "/app.js",
            "/service-worker.js",
            "/assets/IMG_1234.jpg",
            "/assets/photo-20240101.jpg",
            "/assets/größenänderung.js",
            "/assets/page-B4xQ9aZk.html",
            "/assets/index-B4xQ9aZk.js.map",
            "/orders/28cb0dcd.json",
            "/users/123e4567-e89b-12d3-a456-42661417400a.png",
        ] {
            assert!(!is_hashed(path), "{path}");
        }
    }
}
