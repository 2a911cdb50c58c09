//! The client's calls that upload a release's files, as blobs, into the agent's store.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::TryStreamExt;
use groundswell_http::Body;
use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::RolloutId;
use groundswell_release::compression::{Level, compress, is_compressible};
use hyper::Method;
use hyper::header::CONTENT_LENGTH;
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf, Take};
use tokio_util::io::ReaderStream;

use super::{
    ANSWER_MAX, ANSWER_TIMEOUT, Client, ClientError, ClientErrorKind, IMPORT_TIMEOUT, UPLOAD_CHUNK, decode,
    json_request, read_body, request,
};
use crate::batch;
use crate::messages::{DIGESTS_MAX, DigestList, EgressRequest, MissingAnswer};

/// A delta of gigabytes is one request, which must outlast an uplink of 1 Mbit/s.
const UPLOAD_BYTES_PER_SECOND_MIN: u64 = 125_000;

impl Client {
    /// Returns those of `digests` that the agent's store does not have.
    pub async fn missing(&self, digests: &[Digest]) -> Result<Vec<Digest>, ClientError> {
        let mut missing = Vec::new();
        for digests in digests.chunks(DIGESTS_MAX) {
            let question = DigestList { digests: digests.to_vec() };
            let request = json_request(Method::POST, "/v1/blobs/missing", &question)?;
            // The agent first finishes a clean-up, which may have large versions to remove.
            let response = self.send(request, IMPORT_TIMEOUT).await?;
            let answer: MissingAnswer = decode(&read_body(response, ANSWER_MAX).await?)?;
            missing.extend(answer.missing);
        }
        Ok(missing)
    }

    /// Sets the budget of a release: how much the agent may send of it while others can serve it.
    ///
    /// # Errors
    /// `BadInput` if it is out of bounds; nothing changed then. See [`ClientErrorKind`].
    pub async fn set_egress(
        &self,
        release: RolloutId,
        permille: u32,
        digests: &[Digest],
    ) -> Result<(), ClientError> {
        for digests in digests.chunks(DIGESTS_MAX) {
            let question = EgressRequest { release, permille, digests: digests.to_vec() };
            self.send(json_request(Method::PUT, "/v1/egress", &question)?, ANSWER_TIMEOUT).await?;
        }
        Ok(())
    }

    /// Uploads the `bytes` bytes of `reader`, whose digest is `digest`, into the agent's store.
    ///
    /// # Errors
    /// `BadInput` if the length or digest is wrong; `Disk` if there is no space. Nothing is stored on error.
    pub async fn put_blob(
        &self,
        digest: Digest,
        bytes: u64,
        reader: impl AsyncRead + Send + Unpin + 'static,
    ) -> Result<(), ClientError> {
        let upload = ReaderStream::with_capacity(ExactLengthReader::new(reader, bytes), UPLOAD_CHUNK);
        // This tells a reader that fails from an agent that does.
        let (failed, mut why_failed) = tokio::sync::oneshot::channel();
        let mut failed = Some(failed);
        let upload = upload.inspect_err(move |error| {
            if let Some(failed) = failed.take() {
                let _ = failed.send(error.to_string());
            }
        });

        let mut request = request(Method::PUT, &format!("/v1/blobs/{digest}"), Body::from_stream(upload));
        request.headers_mut().insert(CONTENT_LENGTH, bytes.into());
        let time_limit = IMPORT_TIMEOUT + Duration::from_secs(bytes / UPLOAD_BYTES_PER_SECOND_MIN);
        let Err(error) = self.send(request, time_limit).await else { return Ok(()) };
        let Ok(why) = why_failed.try_recv() else { return Err(error) };
        Err(ClientError::new(
            ClientErrorKind::BadInput,
            "the blob could not be read to its end",
            why,
            "build the release again; nothing of this blob was kept",
        ))
    }

    /// Uploads many small blobs in one request, compressed if that saves anything.
    ///
    /// # Errors
    /// As [`Self::put_blob`].
    pub async fn put_blobs(&self, blobs: Vec<(Digest, Vec<u8>)>) -> Result<(), ClientError> {
        let plain = batch::encode(&blobs);
        let (path, body) = match shrink(&plain) {
            Some(compressed) => ("/v1/compressed-blobs", compressed),
            None => ("/v1/blobs", plain),
        };
        self.send(request(Method::POST, path, Body::from(body)), IMPORT_TIMEOUT).await.map(drop)
    }
}

/// Compresses a batch, unless that saves nothing.
fn shrink(plain: &[u8]) -> Option<Vec<u8>> {
    if !is_compressible(plain) {
        return None;
    }
    let compressed = compress(plain, Level::Quick).ok()?;
    (compressed.len() < plain.len()).then_some(compressed)
}

/// A reader that fails unless its source has exactly the expected length.
struct ExactLengthReader<R> {
    reader: Take<R>,
    left: u64,
}

impl<R: AsyncRead> ExactLengthReader<R> {
    fn new(reader: R, bytes: u64) -> Self {
        // Read one extra byte to detect an overlong source.
        Self { reader: reader.take(bytes.saturating_add(1)), left: bytes }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for ExactLengthReader<R> {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buffer.filled().len();
        ready!(Pin::new(&mut this.reader).poll_read(context, buffer))?;
        let read = (buffer.filled().len() - before) as u64;
        let error = if read == 0 && this.left > 0 {
            format!("it ended {} bytes too early", this.left)
        } else if read > this.left {
            "it holds more bytes than it should".to_owned()
        } else {
            this.left -= read;
            return Poll::Ready(Ok(()));
        };
        buffer.set_filled(before);
        Poll::Ready(Err(io::Error::other(error)))
    }
}
