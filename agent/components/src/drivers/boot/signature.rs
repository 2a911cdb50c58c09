//! Under Secure Boot, has `sbverify` check a kernel against the certificates that the firmware and shim trust.

use std::fs;

use data_encoding::BASE64_MIME;
use tokio::process::Command;

use super::entries::Image;
use super::host::Host;
use groundswell_running::service::tool;

const GLOBAL_GUID: &str = "8be4df61-93ca-11d2-aa0d-00e098032b8c";
const DATABASE_GUID: &str = "d719b2cb-3d3a-4596-a3bc-dad00e67656f";
const SHIM_GUID: &str = "605dab50-e046-4300-abb6-3dd810dd8b23";
/// `EFI_CERT_X509_GUID`, as it is stored.
pub(super) const X509: [u8; 16] = *b"\xa1\x59\xc0\xa5\xe4\x94\xa7\x4a\x87\xb5\xab\x15\x5c\x2b\xf0\x72";
const LIST_HEAD: usize = 28;
const OWNER: usize = 16;

/// The certificates in a series of `EFI_SIGNATURE_LIST`s.
pub(super) fn certificates(mut lists: &[u8]) -> Vec<&[u8]> {
    let mut found = Vec::new();
    while let Some((head, _)) = lists.split_first_chunk::<LIST_HEAD>() {
        let [size, header, each] = [16, 20, 24]
            .map(|at| u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]) as usize);
        let Some(signatures) = lists.get(LIST_HEAD.saturating_add(header)..size).filter(|_| each > OWNER)
        else {
            break;
        };
        if head.starts_with(&X509) {
            found.extend(signatures.chunks_exact(each).map(|signature| &signature[OWNER..]));
        }
        lists = &lists[size..];
    }
    found
}

pub(super) async fn check_signature(host: &Host, image: &Image) -> Result<(), String> {
    if host.efi_variable("SecureBoot", GLOBAL_GUID).as_deref() != Some(&[1]) {
        return Ok(());
    }
    let program = tool::find("sbverify")
        .ok_or("Secure Boot is on, and `sbverify` is not there to check the kernel: install sbsigntool")?;
    let of_shim = fs::read(host.path("sys/firmware/efi/mok-variables/MokListRT")).ok();
    let lists = [
        host.efi_variable("db", DATABASE_GUID),
        of_shim.or_else(|| host.efi_variable("MokListRT", SHIM_GUID)),
    ];
    let failed = |error| format!("the kernel's signature cannot be checked: {error}");
    let file = tempfile::NamedTempFile::new().map_err(failed)?;
    for certificate in lists.iter().flatten().flat_map(|lists| certificates(lists)) {
        let text = format!(
            "-----BEGIN CERTIFICATE-----\n{}-----END CERTIFICATE-----\n",
            BASE64_MIME.encode(certificate)
        );
        fs::write(&file, text).map_err(failed)?;
        let mut verify = Command::new(&program);
        if tool::output(verify.arg("--cert").arg(file.path()).arg(image.kernel()), tool::QUICK).await.is_ok()
        {
            return Ok(());
        }
    }
    Err(format!(
        "the firmware would refuse {}: Secure Boot is on, and no key that it trusts has signed it",
        image.entry.kernel.display()
    ))
}
