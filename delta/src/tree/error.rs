//! Errors from decoding or validating a tree.

use super::path::{PathError, TreePath};

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TreeError {
    #[error("these bytes are not a tree (they do not begin with \"GSTREE\")")]
    NotATree,
    /// Unsupported format version.
    #[error("the tree has format {0}, and this program reads formats 1 and 2: update it first")]
    Version(u16),
    #[error("the tree ends in the middle of entry {entry}")]
    Truncated {
        /// Zero-based index.
        entry: usize,
    },
    #[error("{bytes} bytes follow the tree's last entry")]
    Trailing { bytes: usize },
    /// Invalid private permission bits, or a format version that does not match the entries.
    #[error("the tree is not canonically encoded")]
    NotCanonical,
    #[error("entry {entry} has the unknown kind {kind}")]
    Kind {
        /// Zero-based index.
        entry: usize,
        kind: u8,
    },
    #[error("the tree has {found} {what}, more than the {limit} allowed")]
    TooLarge { what: &'static str, found: u64, limit: u64 },
    /// A path that breaks the rules of [`TreePath`].
    #[error("the path {text:?} is not allowed in a tree: {reason}")]
    Path { text: String, reason: PathError },
    /// Two entries of one path, or entries out of order.
    #[error("{path} comes twice or out of order in the tree")]
    Order {
        /// The later entry.
        path: TreePath,
    },
    /// The parent is missing, a file or a link.
    #[error("the parent of {path} is not a directory in the tree")]
    Parent { path: TreePath },
    /// A link that could escape the tree.
    #[error(
        "the link {path} points to {target:?}: a target must be relative, stay inside the tree, and have \"..\" only at its beginning"
    )]
    Target { path: TreePath, target: String },
    /// A file whose size, digest and chunks contradict each other.
    #[error("the file {path} is inconsistent: {reason}")]
    File { path: TreePath, reason: &'static str },
}
