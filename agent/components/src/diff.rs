//! Compares two versions as they were released: entries by their indexes, and text by lines.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use groundswell_api::diff::{Change, Diff, Omitted, Side};
use groundswell_delta::{Entry, EntryKind, Tree};
use groundswell_protocol::digest::Digest;
use groundswell_units::text;
use similar::TextDiff;

/// Larger files are not compared by lines.
const FILE_MAX: u64 = 1 << 20;
/// Once this many bytes of lines are collected, or `TIME_MAX` has passed, the other files get none.
const LINES_BYTES_MAX: usize = 4 << 20;
const TIME_MAX: Duration = Duration::from_secs(10);
/// After this, a file's lines are still right, but no longer the fewest.
const FILE_TIME_MAX: Duration = Duration::from_secs(1);
/// How many changes are listed. All are counted.
const CHANGES_MAX: usize = 10_000;

/// Returns a chunk's bytes, verified.
pub type ReadChunk<'a> = &'a dyn Fn(&Digest) -> Option<Vec<u8>>;

/// A path's entry in the old and in the new version.
#[derive(Clone, Copy, Default)]
struct Pair<'a> {
    old: Option<&'a Entry>,
    new: Option<&'a Entry>,
}

impl Pair<'_> {
    fn is_private(&self) -> bool {
        self.old.into_iter().chain(self.new).any(|entry| entry.private.is_some())
    }
}

/// Compares what lies at or under `under`. Without `read`, there are no lines.
#[must_use]
pub fn compare(old: &Tree, new: &Tree, under: &str, read: Option<ReadChunk<'_>>) -> Diff {
    let pairs = pair_by_path(old, new);
    let mut diff = Diff::default();
    let mut budget = LineBudget { collected_bytes: 0, began: Instant::now() };

    for (&path, &pair) in &pairs {
        if !is_under(path, under) {
            continue;
        }
        match (pair.old, pair.new) {
            (None, _) => diff.added += 1,
            (_, None) => diff.removed += 1,
            (old, new) if old == new => diff.unchanged += 1,
            _ => diff.changed += 1,
        }
        if pair.old == pair.new || diff.changes.len() >= CHANGES_MAX {
            continue;
        }

        let mut change = Change {
            path: path.to_owned(),
            old: pair.old.map(side),
            new: pair.new.map(side),
            lines: None,
            omitted: None,
        };
        if let Some(read) = read
            && chunks(pair.old) != chunks(pair.new)
        {
            let is_private = ancestors(path).any(|above| pairs.get(above).is_some_and(Pair::is_private));
            let lines = if is_private { Err(Omitted::Private) } else { budget.compare_lines(pair, read) };
            match lines {
                Ok(lines) => change.lines = Some(lines),
                Err(why) => change.omitted = Some(why),
            }
        }
        diff.changes.push(change);
    }
    diff
}

/// Limits the bytes and the time that one comparison spends on lines.
struct LineBudget {
    collected_bytes: usize,
    began: Instant,
}

impl LineBudget {
    fn compare_lines(&mut self, pair: Pair<'_>, read: ReadChunk<'_>) -> Result<String, Omitted> {
        if self.collected_bytes >= LINES_BYTES_MAX || self.began.elapsed() >= TIME_MAX {
            return Err(Omitted::Limit);
        }
        let lines = unified_diff(pair, read)?;
        self.collected_bytes += lines.len();
        Ok(lines)
    }
}

fn pair_by_path<'a>(old: &'a Tree, new: &'a Tree) -> BTreeMap<&'a str, Pair<'a>> {
    let mut pairs: BTreeMap<&str, Pair<'_>> = BTreeMap::new();
    for entry in old.entries() {
        pairs.entry(entry.path.as_str()).or_default().old = Some(entry);
    }
    for entry in new.entries() {
        pairs.entry(entry.path.as_str()).or_default().new = Some(entry);
    }
    pairs
}

fn is_under(path: &str, folder: &str) -> bool {
    let folder = folder.trim_start_matches("./").trim_end_matches('/');
    matches!(folder, "" | ".") || ancestors(path).any(|above| above == folder)
}

/// Returns the path and the folders above it.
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

fn unified_diff(pair: Pair<'_>, read: ReadChunk<'_>) -> Result<String, Omitted> {
    let old = text_of(pair.old, read)?;
    let new = text_of(pair.new, read)?;
    if old == new {
        return Err(Omitted::SameText);
    }
    Ok(TextDiff::configure().timeout(FILE_TIME_MAX).diff_lines(&old, &new).unified_diff().to_string())
}

/// Reads a file's text, with Unix line endings. It is empty for what is not a file.
fn text_of(entry: Option<&Entry>, read: ReadChunk<'_>) -> Result<String, Omitted> {
    let size: u64 = chunks(entry).iter().map(|chunk| u64::from(chunk.bytes)).sum();
    if size > FILE_MAX {
        return Err(Omitted::TooLarge);
    }

    let mut bytes = Vec::new();
    for chunk in chunks(entry) {
        let digest = Digest(*chunk.digest.as_bytes());
        bytes.extend(read(&digest).ok_or(Omitted::Altered)?);
    }

    let text = text::decode(&bytes).map_err(|_| Omitted::Binary)?;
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
