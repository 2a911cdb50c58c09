//! Under Secure Boot, has `sbverify` check a kernel against the certificates that the firmware and shim trust.

use std::fs;

use data_encoding::BASE64_MIME;
use groundswell_running::service::tool;
use tokio::process::Command;

use super::entries::Image;
use super::host::Host;
use crate::unfit::Unbootable;

const GLOBAL_GUID: &str = "8be4df61-93ca-11d2-aa0d-00e098032b8c";
const DATABASE_GUID: &str = "d719b2cb-3d3a-4596-a3bc-dad00e67656f";
const SHIM_GUID: &str = "605dab50-e046-4300-abb6-3dd810dd8b23";
/// `EFI_CERT_X509_GUID`, as it is stored.
pub(super) const X509: [u8; 16] = *b"\xa1\x59\xc0\xa5\xe4\x94\xa7\x4a\x87\xb5\xab\x15\x5c\x2b\xf0\x72";
/// An `EFI_SIGNATURE_LIST` begins with the GUID of its type, and three sizes of four bytes each.
const LIST_HEAD_BYTES: usize = 28;
/// Each signature begins with the GUID of its owner.
const OWNER_BYTES: usize = 16;

/// Returns the certificates in a series of `EFI_SIGNATURE_LIST`s, up to the first list that is damaged.
pub(super) fn certificates(mut lists: &[u8]) -> Vec<&[u8]> {
    let mut found = Vec::new();
    while let Some(head) = lists.first_chunk::<LIST_HEAD_BYTES>() {
        let size_at =
            |at: usize| u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]) as usize;
        let list_bytes = size_at(16);
        let header_bytes = size_at(20);
        let signature_bytes = size_at(24);
        if signature_bytes <= OWNER_BYTES {
            break;
        }

        let start = LIST_HEAD_BYTES.saturating_add(header_bytes);
        let Some(signatures) = lists.get(start..list_bytes) else { break };
        if head.starts_with(&X509) {
            found.extend(signatures.chunks_exact(signature_bytes).map(|signature| &signature[OWNER_BYTES..]));
        }
        lists = &lists[list_bytes..];
    }
    found
}

/// Reads the signature lists of the firmware and of shim. A database that is absent is empty.
fn trusted_databases(host: &Host) -> [Vec<u8>; 2] {
    let firmware = host.efi_variable("db", DATABASE_GUID);
    let shim_file = host.path("sys/firmware/efi/mok-variables/MokListRT");
    let shim = fs::read(shim_file).ok().or_else(|| host.efi_variable("MokListRT", SHIM_GUID));
    [firmware.unwrap_or_default(), shim.unwrap_or_default()]
}

/// Succeeds if Secure Boot is off, or a trusted key has signed the image's kernel.
pub(super) async fn check_signature(host: &Host, image: &Image) -> Result<(), Unbootable> {
    if host.efi_variable("SecureBoot", GLOBAL_GUID).as_deref() != Some(&[1]) {
        return Ok(());
    }

    let program = tool::find("sbverify").ok_or(Unbootable::NoVerifier)?;
    let databases = trusted_databases(host);

    let file = tempfile::NamedTempFile::new().map_err(Unbootable::SignatureUnchecked)?;
    for certificate in databases.iter().flat_map(|lists| certificates(lists)) {
        let text = format!(
            "-----BEGIN CERTIFICATE-----\n{}-----END CERTIFICATE-----\n",
            BASE64_MIME.encode(certificate)
        );
        fs::write(&file, text).map_err(Unbootable::SignatureUnchecked)?;

        let mut verify = Command::new(&program);
        verify.arg("--cert").arg(file.path()).arg(image.kernel());
        if tool::output(&mut verify, tool::QUICK).await.is_ok() {
            return Ok(());
        }
    }
    Err(Unbootable::Unsigned(image.entry.kernel.clone()))
}
