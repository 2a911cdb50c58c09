//! Provides the certificates that an application's PostgreSQL URLs ask for.

use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use groundswell_secrets::memory;
use groundswell_settings::database_url::{DatabaseUrl, Tls};
use tempfile::NamedTempFile;

use crate::links::make_folder;
use crate::offer::OfferedCertificates;

/// The folder in memory that has the authorities' certificates. No component can have this name.
const ROOTS: &str = "_database-roots";

/// Completes each such URL among the opened `secrets`, and adds a secret with its server's certificate and key.
pub(super) fn complete(
    secrets: &mut BTreeMap<String, Vec<u8>>,
    data: &Path,
) -> io::Result<Option<OfferedCertificates>> {
    let mut offered = None;
    for (name, value) in secrets.clone() {
        let Some(url) = str::from_utf8(&value).ok().and_then(DatabaseUrl::parse) else { continue };
        if url.tls() != Tls::Provided {
            continue;
        }
        let certificates = url.certificates().map_err(io::Error::other)?;

        // One URL serves all of an application's users and containers, so all of them must be able to read this.
        let roots = make_folder(&memory::folder(data)?.join(ROOTS), 0o711)?;
        let root = roots.join(format!("{:.32}.crt", url.root_id().to_string()));
        write_once(&root, &certificates.root, &roots)?;

        let server = format!("{name}.pem");
        secrets.insert(server.clone(), certificates.server.into_bytes());
        secrets.insert(name.clone(), url.verifying(&root.to_string_lossy()).into_bytes());
        let offered = offered.get_or_insert(OfferedCertificates { roots, servers: BTreeMap::new() });
        offered.servers.insert(name, server);
    }
    Ok(offered)
}

/// Writes a public file in `folder`. It stays until the next boot, since a program may read it for each connection.
fn write_once(path: &Path, text: &str, folder: &Path) -> io::Result<()> {
    if path.exists() {
        return Ok(());
    }
    let mut file = NamedTempFile::new_in(folder)?;
    file.write_all(text.as_bytes())?;
    fs::set_permissions(file.path(), Permissions::from_mode(0o644))?;
    file.persist(path)?;
    Ok(())
}
