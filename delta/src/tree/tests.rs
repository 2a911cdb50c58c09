//! Tests of tree encoding, validation and verification, and a generator of random trees.

use std::assert_matches;

use proptest::prelude::*;

use crate::memory::{MemoryTree, path};
use crate::{scan, verify};

use super::*;

fn file(text: &str, content: &[u8]) -> Entry {
    let digest = blake3::hash(content);
    let bytes = u32::try_from(content.len()).unwrap();
    let chunks = if content.is_empty() { vec![] } else { vec![ChunkRef { digest, bytes }] };
    Entry {
        path: path(text),
        kind: EntryKind::File { executable: false, bytes: u64::from(bytes), digest, chunks },
        private: None,
    }
}

fn link(text: &str, target: &str) -> Entry {
    Entry { path: path(text), kind: EntryKind::Symlink { target: target.to_owned() }, private: None }
}

fn directory(text: &str) -> Entry {
    Entry { path: path(text), kind: EntryKind::Directory, private: None }
}

/// The golden vector: changing these bytes changes every tree's digest in every fleet.
#[test]
fn the_encoding_is_that_of_format_1() {
    let mut tool = file("bin/tool", b"hello");
    if let EntryKind::File { executable, .. } = &mut tool.kind {
        *executable = true;
    }
    let tree =
        Tree::new(vec![link("current", "bin/tool"), tool, directory("bin"), file("empty", b"")]).unwrap();
    let hello = *blake3::hash(b"hello").as_bytes();
    let expected = [
        &b"GSTREE\x01\x00\x04\x00\x00\x00"[..],
        b"\x00\x03\x00bin",
        b"\x03\x08\x00bin/tool\x05\x00\x00\x00\x00\x00\x00\x00",
        &hello,
        b"\x01\x00\x00\x00\x05\x00\x00\x00",
        &hello,
        b"\x01\x07\x00current\x08\x00bin/tool",
        b"\x02\x05\x00empty\x00\x00\x00\x00\x00\x00\x00\x00",
        blake3::hash(b"").as_bytes(),
        b"\x00\x00\x00\x00",
    ]
    .concat();
    assert_eq!(tree.encode(), expected);
    assert_eq!(Tree::decode(&expected).unwrap(), tree);
    assert_eq!(
        tree.digest().to_hex().as_str(),
        "51465cd2c86b6d39051553a6ca8e1f07002f92df40453069890a13810c6a5456"
    );
    assert_eq!(tree.bytes(), 5);
    assert!(tree.get(&path("current")).is_some());
    assert!(tree.get(&path("bin/other")).is_none());
}

#[test]
fn only_trees_with_private_entries_use_format_2() {
    let ordinary = MemoryTree::default().with("keys/server", "secret").with("tool", "x");
    let first = scan(&ordinary).unwrap();
    for modes in [[0o755, 0o644], [0o775, 0o664], [0o777, 0o666], [0o555, 0o444]] {
        let files = ordinary.clone().with_mode("keys", modes[0]).with_mode("keys/server", modes[1]);
        assert_eq!(scan(&files).unwrap(), first, "{modes:?}");
    }
    assert!(!first.has_private() && first.encode().starts_with(b"GSTREE\x01\x00"));

    let files = ordinary.with_mode("keys", 0o700).with_mode("keys/server", 0o400).with_mode("tool", 0o2750);
    let tree = scan(&files).unwrap();
    let modes = tree.entries().iter().map(|entry| entry.private.map(Private::mode));
    assert_eq!(modes.collect::<Vec<_>>(), [Some(0o700), Some(0o400), Some(0o750)]);
    let bytes = tree.encode();
    assert!(
        tree.has_private()
            && bytes.starts_with(b"GSTREE\x02\x00\x03\x00\x00\x00\x04\x04\x00keys\xc0\x01\x05")
    );
    assert_eq!(Tree::decode(&bytes).unwrap(), tree);
    verify(&tree, &files).unwrap();
    assert!(verify(&first, &files).is_err());

    let claims = |at: usize, byte: u8| {
        let mut bytes = bytes.clone();
        bytes[at] = byte;
        Tree::decode(&bytes)
    };
    assert_eq!(claims(6, 1), Err(TreeError::NotCanonical), "format 1 has none");
    assert_eq!(claims(19, 0xc4), Err(TreeError::NotCanonical), "others may read it");
    assert_eq!(claims(19, 0), Err(TreeError::NotCanonical), "its owner may not");
    let mut ordinary = first.encode();
    ordinary[6] = 2;
    assert_eq!(Tree::decode(&ordinary), Err(TreeError::NotCanonical), "format 2 has some");
}

#[test]
fn paths_out_of_the_tree_are_refused() {
    for (text, reason) in [
        ("", PathError::Empty),
        ("/etc", PathError::EmptyPart),
        ("a//b", PathError::EmptyPart),
        ("a/", PathError::EmptyPart),
        ("..", PathError::Dots),
        ("a/../b", PathError::Dots),
        ("./a", PathError::Dots),
        ("a\0b", PathError::Nul),
    ] {
        assert_eq!(TreePath::new(text), Err(reason), "{text:?}");
    }
    assert_eq!(TreePath::new("a".repeat(256)), Err(PathError::LongPart));
    assert_eq!(TreePath::new("a/".repeat(600)), Err(PathError::Long));
    assert_eq!(path("a/..b/c...").parent(), Some("a/..b"));
    assert_eq!(path("bell\u{7}").to_string(), "bell\\u{7}");
}

#[test]
fn links_out_of_the_tree_are_refused() {
    let check = |target| Tree::new(vec![directory("d"), directory("d/e"), link("d/e/l", target)]).is_ok();
    for inside in ["x", "../x", "../../x", "..", "../..", "./x/.", "../e/l"] {
        assert!(check(inside), "{inside}");
    }
    // The last ones climb after a name, which may itself be a link.
    for outside in ["", "/etc", "../../..", "../../../x", "a\0", "x/..", "../x/../y"] {
        assert!(!check(outside), "{outside}");
    }
    assert!(!check(&"x".repeat(2000)));
}

#[test]
fn every_parent_must_be_a_listed_directory() {
    for above in [file("d", b"x"), link("d", "e"), directory("other")] {
        let tree = Tree::new(vec![above, file("d/f", b"x")]);
        assert_eq!(tree, Err(TreeError::Parent { path: path("d/f") }));
    }
    // Sorts between the directory and what is in it.
    assert!(Tree::new(vec![directory("d"), file("d-x", b""), file("d/f", b"")]).is_ok());
}

#[test]
fn inconsistent_file_entries_are_refused() {
    let with = |change: &dyn Fn(&mut u64, &mut Hash, &mut Vec<ChunkRef>)| {
        let mut entry = file("f", b"hello");
        if let EntryKind::File { bytes, digest, chunks, .. } = &mut entry.kind {
            change(bytes, digest, chunks);
        }
        Tree::new(vec![entry])
    };
    assert!(with(&|_, _, _| {}).is_ok());
    assert!(with(&|bytes, _, _| *bytes += 1).is_err());
    assert!(with(&|_, digest, _| *digest = blake3::hash(b"other")).is_err());
    assert!(
        with(&|bytes, _, chunks| {
            chunks.clear();
            *bytes = 0;
        })
        .is_err()
    );
    assert!(with(&|_, _, chunks| chunks.push(ChunkRef { bytes: 0, ..chunks[0] })).is_err());
    let large = u32::try_from(crate::CHUNK_BYTES_MAX).unwrap() + 1;
    assert!(
        with(&|bytes, _, chunks| {
            chunks[0].bytes = large;
            *bytes = u64::from(large);
        })
        .is_err()
    );
}

#[test]
fn impossible_counts_sizes_and_headers_are_refused() {
    let mut many = b"GSTREE\x01\x00".to_vec();
    many.extend_from_slice(&u32::MAX.to_le_bytes());
    assert_eq!(Tree::decode(&many), Err(TreeError::Truncated { entry: 0 }));
    let huge = vec![0; crate::TREE_ENCODING_BYTES_MAX + 1];
    assert_matches!(Tree::decode(&huge), Err(TreeError::TooLarge { .. }));
    assert_eq!(Tree::decode(b"GSTREE\x03\x00"), Err(TreeError::Version(3)));
    assert_eq!(Tree::decode(b"nothing"), Err(TreeError::NotATree));
    // More files than a disk holds, each within bounds.
    let chunk = ChunkRef { digest: blake3::hash(b""), bytes: 1 << 18 };
    let large = Entry {
        path: path("f"),
        kind: EntryKind::File {
            executable: false,
            bytes: u64::MAX,
            digest: blake3::hash(b""),
            chunks: vec![chunk; 3],
        },
        private: None,
    };
    assert!(Tree::new(vec![large]).is_err());
}

#[test]
fn a_tree_is_verified_to_the_byte() {
    let files = MemoryTree::default().with("a/b", "one").with("c", "two").with_link("l", "c");
    let tree = scan(&files).unwrap();
    verify(&tree, &files).unwrap();
    for (changed, expected) in [
        (files.clone().with("c", "twO"), "content of c"),
        (files.clone().with("c", "two "), "content of c"),
        (files.clone().with("zz", ""), "zz is on this disk"),
        (files.clone().with("a/a", ""), "a/a is on this disk"),
        (files.clone().with_link("l", "a"), "l is of another kind"),
        (files.clone().with_link("c", "a"), "c is of another kind"),
        (MemoryTree::default().with("a/b", "one"), "c is missing"),
    ] {
        let error = verify(&tree, &changed).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

/// Trees of every kind of entry, a few levels deep.
pub(crate) fn trees() -> impl Strategy<Value = MemoryTree> {
    let name = "[a-c]{1,2}(\\.[0-9]){0,2}";
    let content = prop_oneof![
        Just(Vec::new()),
        proptest::collection::vec(any::<u8>(), 0..200),
        // Keep runs short: they are the slowest compressor's worst case.
        (any::<u8>(), 0_usize..5_000).prop_map(|(byte, length)| vec![byte; length]),
    ];
    let entry_strategy = (proptest::collection::vec(name, 1..4), content, any::<bool>());
    proptest::collection::vec(entry_strategy, 0..8).prop_map(|entries| {
        let mut files = MemoryTree::default();
        for (parts, content, linked) in entries {
            let text = parts.join("/");
            let blocked = (1..parts.len()).any(|depth| {
                let above = files.entries.get(&path(&parts[..depth].join("/")));
                above.is_some_and(|(kind, _)| *kind != crate::ListedKind::Directory)
            });
            if blocked || files.entries.contains_key(&path(&text)) {
                continue;
            }
            let mode = if content.len() % 3 == 0 {
                0o600 + u32::try_from(content.len() % 0o200).unwrap_or(0)
            } else {
                0o644
            };
            files = files.with(&text, content).with_mode(&text, mode);
            if linked {
                files = files.with_link(&format!("link-{}", parts[0]), &text);
            }
        }
        files
    })
}

proptest! {
    #[test]
    fn decode_reads_back_what_encode_wrote(files in trees()) {
        let tree = scan(&files).unwrap();
        prop_assert_eq!(Tree::decode(&tree.encode()).unwrap(), tree);
    }

    #[test]
    fn only_canonical_encodings_are_accepted(
        files in trees(),
        edits in proptest::collection::vec((any::<proptest::sample::Index>(), any::<u8>()), 0..4),
        cut in proptest::option::of(any::<proptest::sample::Index>()),
    ) {
        let mut bytes = scan(&files).unwrap().encode();
        for (at, byte) in edits {
            let at = at.index(bytes.len());
            bytes[at] = byte;
        }
        if let Some(cut) = cut {
            bytes.truncate(cut.index(bytes.len()));
        }
        if let Ok(tree) = Tree::decode(&bytes) {
            prop_assert_eq!(tree.encode(), bytes);
        }
    }

    #[test]
    fn arbitrary_bytes_never_panic(bytes in proptest::collection::vec(any::<u8>(), 0..300)) {
        let _ = Tree::decode(&bytes);
        let _ = Tree::decode(&[&b"GSTREE\x01\x00"[..], &bytes].concat());
        let _ = Tree::decode(&[&b"GSTREE\x02\x00"[..], &bytes].concat());
    }
}
