//! Compares two versions as they were released: entries by their indexes, and text by lines.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use groundswell_api::diff::{Change, Diff, Omitted, Side};
use groundswell_delta::{Entry, EntryKind, Tree};
use groundswell_protocol::digest::Digest;
use groundswell_release::text;
use similar::TextDiff;

/// Larger files are not compared by lines.
const FILE_MAX: u64 = 1 << 20;
/// Once this many bytes of lines are collected, or `TIME_MAX` has passed, the other files get none.
const LINES_BYTES_MAX: usize = 4 << 20;
const TIME_MAX: Duration = Duration::from_secs(10);
/// After this, a file's lines are still right, but no longer the fewest.
const FILE_TIME_MAX: Duration = Duration::from_secs(1);
/// Changes that are listed. All are counted.
const CHANGES_MAX: usize = 10_000;

/// Returns a chunk's bytes, verified.
pub type ReadChunk<'a> = &'a dyn Fn(&Digest) -> Option<Vec<u8>>;

/// A path's entry in the old and in the new version.
type Pair<'a> = [Option<&'a Entry>; 2];

/// Compares what lies at or under `under`. Without `read`, there are no lines.
#[must_use]
pub fn compare(old: &Tree, new: &Tree, under: &str, read: Option<ReadChunk<'_>>) -> Diff {
    let mut pairs: BTreeMap<&str, Pair<'_>> = BTreeMap::new();
    for (side, tree) in [old, new].into_iter().enumerate() {
        for entry in tree.entries() {
            pairs.entry(entry.path.as_str()).or_default()[side] = Some(entry);
        }
    }
    let is_private =
        |path| pairs.get(path).into_iter().flatten().flatten().any(|entry| entry.private.is_some());
    let under = under.trim_start_matches("./").trim_end_matches('/');
    let is_wanted = |path| matches!(under, "" | ".") || ancestors(path).any(|above| above == under);
    let mut diff = Diff::default();
    let mut collected = 0;
    let began = Instant::now();
    for (&path, &pair) in pairs.iter().filter(|(path, _)| is_wanted(path)) {
        match pair {
            [None, _] => diff.added += 1,
            [_, None] => diff.removed += 1,
            [old, new] if old == new => diff.unchanged += 1,
            _ => diff.changed += 1,
        }
        if pair[0] == pair[1] || diff.changes.len() >= CHANGES_MAX {
            continue;
        }
        let outcome = read.filter(|_| chunks(pair[0]) != chunks(pair[1])).map(|read| {
            if ancestors(path).any(is_private) {
                Err(Omitted::Private)
            } else if collected >= LINES_BYTES_MAX || began.elapsed() >= TIME_MAX {
                Err(Omitted::Limit)
            } else {
                unified(pair, read).inspect(|lines| collected += lines.len())
            }
        });
        let (lines, omitted) =
            outcome.transpose().map_or_else(|why| (None, Some(why)), |lines| (lines, None));
        let [old, new] = pair.map(|entry| entry.map(side));
        diff.changes.push(Change { path: path.to_owned(), old, new, lines, omitted });
    }
    diff
}

/// The path and the folders above it.
fn ancestors(path: &str) -> impl Iterator<Item = &str> {
    std::iter::successors(Some(path), |path| Some(path.rsplit_once('/')?.0))
}

fn side(entry: &Entry) -> Side {
    let mode = |usual| entry.private.map_or(usual, groundswell_delta::Private::mode);
    match &entry.kind {
        EntryKind::Directory => Side::Folder { mode: mode(0o755) },
        EntryKind::Symlink { target } => Side::Link { target: target.clone() },
        EntryKind::File { executable, bytes, .. } => {
            Side::File { bytes: *bytes, mode: mode(if *executable { 0o755 } else { 0o644 }) }
        }
    }
}

fn chunks(entry: Option<&Entry>) -> &[groundswell_delta::ChunkRef] {
    match entry.map(|entry| &entry.kind) {
        Some(EntryKind::File { chunks, .. }) => chunks,
        _ => &[],
    }
}

fn unified([old, new]: Pair<'_>, read: ReadChunk<'_>) -> Result<String, Omitted> {
    let old = text_of(old, read)?;
    let new = text_of(new, read)?;
    if old == new {
        return Err(Omitted::SameText);
    }
    Ok(TextDiff::configure().timeout(FILE_TIME_MAX).diff_lines(&old, &new).unified_diff().to_string())
}

/// With Unix line endings. Empty for what is not a file.
fn text_of(entry: Option<&Entry>, read: ReadChunk<'_>) -> Result<String, Omitted> {
    if chunks(entry).iter().map(|chunk| u64::from(chunk.bytes)).sum::<u64>() > FILE_MAX {
        return Err(Omitted::TooLarge);
    }
    let mut bytes = Vec::new();
    for chunk in chunks(entry) {
        bytes.extend(read(&Digest(*chunk.digest.as_bytes())).ok_or(Omitted::Altered)?);
    }
    let text = text::decode(bytes).ok().filter(|text| !text.contains('\0')).ok_or(Omitted::Binary)?;
    Ok(text.replace("\r\n", "\n"))
}

#[cfg(test)]
mod tests {
    use groundswell_delta::{ChunkRef, TreePath};

    use super::*;

    const CHUNK: usize = 16 * 1024;

    /// Compares trees that each have `copies` files of one content.
    fn changes(old: &[u8], new: &[u8], copies: usize) -> Vec<Change> {
        let tree = |content: &[u8]| {
            let chunk =
                |part: &[u8]| ChunkRef { digest: blake3::hash(part), bytes: part.len().try_into().unwrap() };
            let bytes = content.len() as u64;
            let chunks = content.chunks(CHUNK).map(chunk).collect();
            let kind = EntryKind::File { executable: false, bytes, digest: blake3::hash(content), chunks };
            let paths = (0..copies).map(|number| TreePath::new(number.to_string()).unwrap());
            Tree::new(paths.map(|path| Entry { path, kind: kind.clone(), private: None }).collect()).unwrap()
        };
        let parts: BTreeMap<_, _> = old
            .chunks(CHUNK)
            .chain(new.chunks(CHUNK))
            .map(|part| (Digest::of(part), part.to_vec()))
            .collect();
        compare(&tree(old), &tree(new), "", Some(&|digest| parts.get(digest).cloned())).changes
    }

    #[test]
    fn text_is_compared_whatever_its_encoding_and_line_endings() {
        let wide: Vec<u8> = "\u{feff}a\r\nü\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        assert_eq!(changes(b"a\nb\n", &wide, 1)[0].lines.as_deref(), Some("@@ -1,2 +1,2 @@\n a\n-b\n+ü\n"));
        assert_eq!(changes("a\nü\n".as_bytes(), &wide, 1)[0].omitted, Some(Omitted::SameText));
        assert_eq!(changes(b"a\n", b"\x7fELF\0\0", 1)[0].omitted, Some(Omitted::Binary));
        assert_eq!(changes(b"a\n", b"a\n", 1), []);
    }

    #[test]
    fn output_is_bounded() {
        let large = vec![b'a'; (1 << 20) + 1];
        assert_eq!(changes(b"", &large, 1)[0].omitted, Some(Omitted::TooLarge));
        let many = changes(b"", &large[1..], 5);
        assert_eq!((many[0].omitted, many[4].omitted), (None, Some(Omitted::Limit)));
        assert_eq!(changes(b"", b"\0", CHANGES_MAX + 1).len(), CHANGES_MAX);
    }
}
