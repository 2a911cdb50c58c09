//! Handing a release to an agent: what it lacks, then the manifest. Once that is done the publisher may go.
//!
//! Doing it again is safe and cheap: blobs that have arrived are not sent again.

use std::path::Path;

use groundswell_protocol::digest::Digest;
use groundswell_protocol::facts::{RolloutId, SignedFact};
use groundswell_protocol::trust::policy::Policy;

use crate::bundle::Bundle;
use crate::directory::{NamedBlob, ReleaseDirectory};
use crate::disk::read_bounded;
use crate::problem::Problem;
use crate::review::{SignatureReview, policy_of};

/// Blobs up to this size travel in batches, which end with the blob that reaches one of the next two bounds.
const BATCHED_BYTES_MAX: usize = 1 << 20;
const BATCH_BYTES: u64 = 8 << 20;
const BATCH_BLOBS: usize = 4_096;

/// Whoever takes a release: an agent behind its control socket.
pub trait Recipient {
    /// What can go wrong with it.
    type Error: From<Problem>;

    /// The policy chain and the newest census that it knows.
    ///
    /// # Errors
    /// When it cannot be asked.
    fn trust(&mut self) -> Result<Vec<SignedFact>, Self::Error>;

    /// Which of these blobs it lacks.
    ///
    /// # Errors
    /// When it cannot be asked.
    fn missing(&mut self, digests: &[Digest]) -> Result<Vec<Digest>, Self::Error>;

    /// Takes a blob whose bytes are in the file at `path`.
    ///
    /// # Errors
    /// When it has no room, or the bytes are not what the name says; it kept nothing then.
    fn upload(&mut self, blob: NamedBlob, path: &Path) -> Result<(), Self::Error>;

    /// Takes many small blobs at once.
    ///
    /// # Errors
    /// As [`Self::upload`].
    fn upload_many(&mut self, blobs: Vec<(Digest, Vec<u8>)>) -> Result<(), Self::Error>;

    /// Sets how much it may send of a release while others can serve it, in thousandths of the payload.
    ///
    /// # Errors
    /// When it is out of bounds.
    fn set_egress(&mut self, release: RolloutId, permille: u32, blobs: &[Digest]) -> Result<(), Self::Error>;

    /// Takes a signed document, and says whether it was news.
    ///
    /// # Errors
    /// When it refuses the document.
    fn submit(&mut self, fact: &SignedFact) -> Result<bool, Self::Error>;
}

/// What handing over came to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Serialize)]
pub struct Published {
    /// Blobs of the release.
    pub blobs: usize,
    /// Their bytes.
    pub bytes: u64,
    /// Blobs that were sent now.
    pub uploaded_blobs: usize,
    /// Their bytes.
    pub uploaded_bytes: u64,
    /// Whether the manifest was news to the agent.
    pub news: bool,
    /// The budget that was set, in thousandths of the payload.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub egress_permille: Option<u32>,
}

/// Hands `release` to `recipient`, which keeps to a budget of `egress_permille` thousandths of the payload if one is
/// given. `tell` hears the bytes sent and the bytes to send.
///
/// # Errors
/// Before anything is sent: when too few have signed, the agent is of another fleet, or a blob is missing
/// here. Later: what the recipient says; the manifest was not accepted, and blobs that arrived stay there unless
/// it ran out of room.
pub fn publish<R: Recipient>(
    release: &ReleaseDirectory,
    recipient: &mut R,
    egress_permille: Option<u32>,
    tell: &dyn Fn(u64, u64),
) -> Result<Published, R::Error> {
    let trust = known_trust(recipient)?;
    let policy = policy_of(release, &trust)?.clone();
    check_signatures(release, &policy, trust.newest_policy())?;
    let blobs = release.blobs()?;
    let digests: Vec<Digest> = blobs.iter().map(|blob| blob.digest).collect();
    let mut missing = recipient.missing(&digests)?;
    missing.sort_unstable();
    let to_send: Vec<NamedBlob> =
        blobs.iter().copied().filter(|blob| missing.binary_search(&blob.digest).is_ok()).collect();
    check_present(release, &to_send)?;
    let sent = upload(release, &to_send, recipient, tell)?;
    // Before the manifest: nobody asks for the blobs yet.
    if let Some(permille) = egress_permille {
        recipient.set_egress(release.rollout(), permille, &digests)?;
    }
    submit_census(release, &trust, recipient)?;
    let news = recipient.submit(release.signed())?;
    Ok(Published {
        blobs: blobs.len(),
        bytes: blobs.iter().map(|blob| blob.bytes).sum(),
        uploaded_blobs: to_send.len(),
        uploaded_bytes: sent,
        news,
        egress_permille,
    })
}

/// Returns the bytes sent.
fn upload<R: Recipient>(
    release: &ReleaseDirectory,
    blobs: &[NamedBlob],
    recipient: &mut R,
    tell: &dyn Fn(u64, u64),
) -> Result<u64, R::Error> {
    let total = blobs.iter().map(|blob| blob.bytes).sum();
    let (small, large): (Vec<NamedBlob>, _) =
        blobs.iter().partition(|blob| blob.bytes <= BATCHED_BYTES_MAX as u64);
    let mut sent = 0;
    for blob in large {
        recipient.upload(blob, &release.blob_path(&blob.digest))?;
        sent += blob.bytes;
        tell(sent, total);
    }
    let (mut batch, mut bytes) = (Vec::new(), 0);
    for (blob, number) in small.iter().zip(1..) {
        batch.push((blob.digest, read_bounded(&release.blob_path(&blob.digest), BATCHED_BYTES_MAX)?));
        bytes += blob.bytes;
        if bytes >= BATCH_BYTES || batch.len() == BATCH_BLOBS || number == small.len() {
            recipient.upload_many(std::mem::take(&mut batch))?;
            sent += std::mem::take(&mut bytes);
            tell(sent, total);
        }
    }
    Ok(sent)
}

fn known_trust<R: Recipient>(recipient: &mut R) -> Result<Bundle, R::Error> {
    let facts = recipient.trust()?;
    Ok(Bundle::from_facts(facts).map_err(|why| {
        Problem::bad_input(
            "cannot use the agent's fleet documents",
            why,
            "check the agent's log and its fleet bundle",
        )
    })?)
}

fn check_signatures(release: &ReleaseDirectory, policy: &Policy, newest: &Policy) -> Result<(), Problem> {
    let signatures = SignatureReview::of(release, policy, newest);
    let why = match signatures.approvals.iter().find(|approval| !approval.is_enough()) {
        _ if !signatures.has_release_keys() => format!(
            "{} of the {} signatures that policy {} asks for are there",
            signatures.valid.len(),
            signatures.threshold,
            policy.version
        ),
        Some(approval) => format!(
            "{} of the {} signatures for the approval `{}` are there",
            approval.valid.len(),
            approval.threshold,
            approval.name
        ),
        None => return Ok(()),
    };
    Err(Problem::refused(
        format!("cannot publish {}", release.path().display()),
        why,
        format!("sign it with `swell release sign {} --key FILE`", release.path().display()),
    ))
}

fn check_present(release: &ReleaseDirectory, blobs: &[NamedBlob]) -> Result<(), Problem> {
    for blob in blobs {
        let path = release.blob_path(&blob.digest);
        let why = match path.metadata() {
            Ok(meta) if meta.is_file() && meta.len() == blob.bytes => continue,
            Ok(meta) => {
                format!("the blob {} has {} bytes instead of {}", blob.digest.short(), meta.len(), blob.bytes)
            }
            Err(error) => format!("the blob {} cannot be read: {error}", blob.digest.short()),
        };
        return Err(Problem::bad_input(
            format!("cannot publish {}", release.path().display()),
            why,
            "get an undamaged copy of the release, or build and sign it again",
        ));
    }
    Ok(())
}

/// An agent that has not heard of the pinned census could not accept the manifest.
fn submit_census<R: Recipient>(
    release: &ReleaseDirectory,
    trust: &Bundle,
    recipient: &mut R,
) -> Result<(), R::Error> {
    if trust.census_fact().is_some_and(|fact| fact.id == release.manifest().census) {
        return Ok(());
    }
    let census = release.pinned_census()?;
    recipient.submit(&census.signed)?;
    Ok(())
}
