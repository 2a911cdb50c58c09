//! Lists, reads, writes and removes objects. `rusty-s3` signs each request, and our own client sends it.

use std::collections::BTreeMap;
use std::time::Duration;

use data_encoding::BASE64;
use groundswell_config::backup::S3Address;
use groundswell_http::post::{Endpoint, UrlError};
use groundswell_http::proxy::{self, Proxy};
use groundswell_http::secret::Secret;
use hyper::header::ACCEPT;
use hyper::{Method, StatusCode};
use md5::{Digest as _, Md5};
use rusty_s3::actions::{ListObjectsV2, ListObjectsV2Response};
use rusty_s3::{Credentials, S3Action as _, UrlStyle};
use tokio::runtime::{Builder, Runtime};
use tokio::time::timeout;

use crate::backup::{AttemptError, BackupError, BucketFault};

/// How long the storage may say nothing.
const PATIENCE: Duration = Duration::from_secs(30);
/// An upload gets further time, enough for a line of this speed.
const BYTES_PER_SECOND_MIN: u64 = 16 << 10;
const RETRY_PAUSES: [Duration; 2] = [Duration::from_millis(500), Duration::from_secs(2)];
/// A signature must outlast all attempts.
const SIGNED_FOR: Duration = Duration::from_secs(6 * 3_600);
/// A pack may end with an item as large as a message between agents.
const ANSWER_BYTES_MAX: usize = 128 << 20;
const ERROR_CODE_BYTES_MAX: usize = 64;
/// A bucket with Object Lock takes no upload without a checksum, and not all storage knows the newer kinds.
const CHECKSUM_HEADER: &str = "content-md5";
const AMAZON_NAMESPACE: &str = "http://s3.amazonaws.com/doc/2006-03-01/";
const GOOGLE_NAMESPACE: &str = "http://doc.s3.amazonaws.com/2006-03-01";

/// A folder in a bucket. The names of objects are relative to it.
pub struct Bucket {
    address: S3Address,
    signer: rusty_s3::Bucket,
    credentials: Credentials,
    proxy: Option<Secret>,
    runtime: Runtime,
}

struct Upload<'a> {
    bytes: &'a [u8],
    checksum: &'a str,
}

struct Reply {
    status: StatusCode,
    body: Vec<u8>,
}

impl Bucket {
    /// Takes credentials from the environment, and looks for them nowhere else.
    pub fn open(address: &S3Address) -> Result<Self, BackupError> {
        let Some(credentials) = credentials() else {
            return Err(BackupError::Bucket { place: address.to_string(), fault: BucketFault::NoKey });
        };
        Self::with_credentials(address, credentials)
    }

    pub(in crate::backup) fn with_credentials(
        address: &S3Address,
        credentials: Credentials,
    ) -> Result<Self, BackupError> {
        let unusable = |fault| BackupError::Bucket { place: address.to_string(), fault };
        let S3Address { endpoint, bucket, region, is_virtual_host, .. } = address.clone();
        let style = if is_virtual_host { UrlStyle::VirtualHost } else { UrlStyle::Path };
        let signer = rusty_s3::Bucket::new(endpoint, style, bucket, region)
            .map_err(|error| unusable(BucketFault::BadName(error)))?;
        let proxy = proxy_for(address).map_err(|why| unusable(BucketFault::BadProxy(why)))?;
        let runtime = Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| unusable(BucketFault::NoRuntime(error)))?;
        Ok(Self { address: address.clone(), signer, credentials, proxy, runtime })
    }

    /// Returns the objects in `folder`, by their names within it, and with their sizes.
    pub(super) fn list(&self, folder: &str) -> Result<BTreeMap<String, Option<u64>>, BackupError> {
        let prefix = self.key(&format!("{folder}/"));
        let mut objects = BTreeMap::new();
        let mut token = None::<String>;
        loop {
            let mut action = self.signer.list_objects_v2(Some(&self.credentials));
            action.with_prefix(prefix.clone());
            if let Some(token) = &token {
                action.with_continuation_token(token.clone());
            }
            let body =
                self.accept("list", self.send(&Method::GET, action.sign(SIGNED_FOR).as_str(), None)?)?;
            let no_list = || self.error(BucketFault::NoList);
            let page = parse_page(&body).ok_or_else(no_list)?;
            for object in page.contents {
                if let Some(name) = object.key.strip_prefix(&prefix) {
                    objects.insert(name.to_owned(), object.size);
                }
            }
            if page.next_continuation_token.is_none() {
                return Ok(objects);
            }
            if page.next_continuation_token == token {
                return Err(no_list());
            }
            token = page.next_continuation_token;
        }
    }

    pub(super) fn get(&self, name: &str) -> Result<Option<Vec<u8>>, BackupError> {
        let url = self.signer.get_object(Some(&self.credentials), &self.key(name)).sign(SIGNED_FOR);
        let reply = self.send(&Method::GET, url.as_str(), None)?;
        if reply.status == StatusCode::NOT_FOUND {
            return Ok(None);
        }
        self.accept("read", reply).map(Some)
    }

    pub(super) fn put(&self, name: &str, bytes: &[u8]) -> Result<(), BackupError> {
        let upload = |name: &str, bytes: &[u8]| {
            let key = self.key(name);
            let checksum = BASE64.encode(&Md5::digest(bytes));
            let mut action = self.signer.put_object(Some(&self.credentials), &key);
            action.headers_mut().insert(CHECKSUM_HEADER, checksum.as_str());
            let url = action.sign(SIGNED_FOR);
            self.send(&Method::PUT, url.as_str(), Some(&Upload { bytes, checksum: &checksum }))
        };
        let sent = upload(name, bytes);
        // A server that refuses a large upload may reset the connection. For a small one it gives its reason.
        if sent.is_err()
            && let Ok(reply) = upload("probe", b"probe")
        {
            self.accept("write", reply)?;
        }
        self.accept("write", sent?).map(drop)
    }

    pub(super) fn delete(&self, name: &str) -> Result<(), BackupError> {
        let url = self.signer.delete_object(Some(&self.credentials), &self.key(name)).sign(SIGNED_FOR);
        let reply = self.send(&Method::DELETE, url.as_str(), None)?;
        if reply.status == StatusCode::NOT_FOUND {
            return Ok(());
        }
        self.accept("delete", reply).map(drop)
    }

    pub(super) fn error(&self, fault: BucketFault) -> BackupError {
        BackupError::Bucket { place: format!("s3://{}/{}", self.address.bucket, self.address.prefix), fault }
    }

    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.address.prefix)
    }

    /// Returns the body of a good reply, and the error for any other.
    fn accept(&self, verb: &'static str, Reply { status, body }: Reply) -> Result<Vec<u8>, BackupError> {
        if status.is_success() {
            return Ok(body);
        }
        let said = error_code(&body).map_or_else(|| status.to_string(), str::to_owned);
        Err(self.error(match status.as_u16() {
            401 | 403 => BucketFault::Denied { verb, said },
            404 => BucketFault::NoBucket { said },
            _ => BucketFault::Failed { verb, said },
        }))
    }

    /// Tries a few times, since every request here is safe to repeat.
    fn send(&self, method: &Method, url: &str, upload: Option<&Upload<'_>>) -> Result<Reply, BackupError> {
        let is_final =
            |reply: &Reply| !reply.status.is_server_error() && reply.status != StatusCode::TOO_MANY_REQUESTS;
        let mut outcome = self.runtime.block_on(self.attempt(method, url, upload));
        for pause in RETRY_PAUSES {
            if outcome.as_ref().is_ok_and(is_final) {
                break;
            }
            std::thread::sleep(pause);
            outcome = self.runtime.block_on(self.attempt(method, url, upload));
        }
        let host = self.address.endpoint.authority().to_owned();
        outcome.map_err(|why| self.error(BucketFault::Silent { host, why: Box::new(why) }))
    }

    async fn attempt(
        &self,
        method: &Method,
        url: &str,
        upload: Option<&Upload<'_>>,
    ) -> Result<Reply, AttemptError> {
        let mut headers = BTreeMap::new();
        let mut body = Vec::new();
        if let Some(upload) = upload {
            headers.insert(CHECKSUM_HEADER.to_owned(), Secret::Text(upload.checksum.to_owned()));
            body.extend_from_slice(upload.bytes);
        }
        let endpoint = Endpoint { url: Secret::Text(url.to_owned()), headers, proxy: self.proxy.clone() };
        let target = endpoint.read()?;
        let limit = PATIENCE + Duration::from_secs(body.len() as u64 / BYTES_PER_SECOND_MIN);
        let asking = target.ask(method.clone(), (ACCEPT, "*/*"), body);
        let mut answer = timeout(limit, asking).await.map_err(|_| AttemptError::Late(limit))??;

        let mut reply = Reply { status: answer.status(), body: Vec::new() };
        while reply.body.len() <= ANSWER_BYTES_MAX {
            let next = timeout(PATIENCE, answer.next()).await.map_err(|_| AttemptError::Late(PATIENCE))?;
            let Some(bytes) = next? else { return Ok(reply) };
            reply.body.extend_from_slice(&bytes);
        }
        Err(AttemptError::Endless)
    }
}

fn credentials() -> Option<Credentials> {
    let variable = |name: &str| std::env::var(name).ok().filter(|value| !value.is_empty());
    let key = variable("AWS_ACCESS_KEY_ID")?;
    let secret = variable("AWS_SECRET_ACCESS_KEY")?;
    Some(match variable("AWS_SESSION_TOKEN") {
        Some(token) => Credentials::new_with_token(key, secret, token),
        None => Credentials::new(key, secret),
    })
}

fn proxy_for(address: &S3Address) -> Result<Option<Secret>, UrlError> {
    let Some((url, exceptions)) = proxy::of_environment() else { return Ok(None) };
    let host = address.endpoint.host_str().unwrap_or_default();
    if address.endpoint.scheme() != "https" || !Proxy::new(&url, &exceptions)?.is_for(host) {
        return Ok(None);
    }
    Ok(Some(Secret::Text(if url.contains("://") { url } else { format!("http://{url}") })))
}

/// Google's listing differs from Amazon's in its namespace, on which the parser insists.
fn parse_page(body: &[u8]) -> Option<ListObjectsV2Response> {
    let xml = String::from_utf8_lossy(body).replacen(GOOGLE_NAMESPACE, AMAZON_NAMESPACE, 1);
    ListObjectsV2::parse_response(&xml).ok()
}

/// Takes only the code from an error, since the rest may repeat the signed request.
fn error_code(body: &[u8]) -> Option<&str> {
    let code = str::from_utf8(body).ok()?.split_once("<Code>")?.1.split_once('<')?.0;
    let is_word =
        code.len() <= ERROR_CODE_BYTES_MAX && code.bytes().all(|letter| letter.is_ascii_alphanumeric());
    is_word.then_some(code)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_listing_of_google_is_read_and_a_web_page_is_not() {
        let xml = "<?xml version='1.0' encoding='UTF-8'?>\
            <ListBucketResult xmlns='http://doc.s3.amazonaws.com/2006-03-01'><Name>shop</Name>\
            <NextContinuationToken>next</NextContinuationToken><KeyCount>1</KeyCount><IsTruncated>true</IsTruncated>\
            <Contents><Key>fleet/a</Key><Generation>17</Generation><Size>3</Size></Contents></ListBucketResult>";
        let page = parse_page(xml.as_bytes()).unwrap();
        assert_eq!((page.contents[0].key.as_str(), page.contents[0].size), ("fleet/a", Some(3)));
        assert_eq!(page.next_continuation_token.as_deref(), Some("next"));
        assert!(parse_page(b"<html></html>").is_none());
    }
}
