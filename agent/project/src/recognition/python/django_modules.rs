//! Follows the imports of Django's settings, and lays their code out in the order in which it runs.

use std::path::Path;

use crate::files::read_or_empty;
use crate::recognition::expressions::compile;
use crate::recognition::sources::{SourceFile, folder_of, read_sources, without_comments};

/// Modules may import each other many times over.
const PIECES_MAX: usize = 200;
/// An import that may bring one of the settings that matter, or code that may set any.
const INCLUSION: &str = concat!(
    r"from +(?<module>[\w.]+) +import *(?:(?<all>\*)|(?:\([^)]*|[\w, ]*)\b(?:DEBUG|SECRET_KEY)\b)",
    r"|\b(?:exec|execfile|include)\(|\b(?:globals|locals|vars)\(\)(?:\.update|\[[^\]\n]*\] *=)|\bsetattr\(sys\.modules",
);

pub(super) enum Piece {
    /// A part of a file, between its imports.
    Code { source: SourceFile, always_runs: bool },
    /// This describes settings that cannot be read.
    Unread(String),
}

pub(super) fn module_file(folder: &Path, root: &str, module: &str) -> Option<String> {
    let path = module.replace('.', "/");
    [format!("{root}{path}.py"), format!("{root}{path}/__init__.py")]
        .into_iter()
        .find(|file| folder.join(file).is_file())
}

/// Returns the pieces of the settings in `module`. `root` is empty or ends in a slash.
pub(super) fn pieces(folder: &Path, root: &str, module: &str) -> Vec<Piece> {
    let Some(path) = module_file(folder, root, module) else {
        return vec![Piece::Unread(format!("the settings {module} were not found"))];
    };
    let mut reader = Reader { folder, root, open: Vec::new(), pieces: Vec::new() };
    reader.read(&path, true);
    reader.pieces
}

struct Reader<'a> {
    folder: &'a Path,
    root: &'a str,
    /// The files that are being imported.
    open: Vec<String>,
    pieces: Vec<Piece>,
}

impl Reader<'_> {
    fn read(&mut self, path: &str, always_runs: bool) {
        if self.open.iter().any(|open| open == path) {
            return;
        }
        let text = read_or_empty(self.folder, path);
        let is_unreadable =
            text.is_empty() && self.folder.join(path).metadata().is_ok_and(|file| file.len() > 0);
        if is_unreadable || self.pieces.len() > PIECES_MAX {
            self.pieces.push(Piece::Unread(format!("{path} could not be read")));
            return;
        }

        let text = without_comments(&text, "#");
        let code = |text: &str| Piece::Code {
            source: SourceFile { path: path.to_owned(), text: text.to_owned() },
            always_runs,
        };
        self.open.push(path.to_owned());
        let mut done = 0;
        for inclusion in compile(INCLUSION).captures_iter(&text) {
            let start = inclusion.get(0).map_or(done, |whole| whole.start());
            self.pieces.push(code(&text[done..start]));
            done = start;

            let begins_line = start == 0 || text[..start].ends_with('\n');
            if let Some(module) = inclusion.name("module") {
                self.import(
                    path,
                    module.as_str(),
                    always_runs && begins_line && inclusion.name("all").is_some(),
                );
            } else if text.contains("split_settings") {
                self.read_all_beside(path);
            } else {
                self.pieces.push(Piece::Unread(format!("{path} loads more settings while it runs")));
            }
        }
        self.pieces.push(code(&text[done..]));
        self.open.pop();
    }

    fn import(&mut self, importer: &str, module: &str, always_runs: bool) {
        let name = module.trim_start_matches('.');
        let levels = module.len() - name.len();
        let mut root = self.root.to_owned();
        if levels > 0 {
            root = format!("{}/", (0..levels).fold(importer, |path, _| folder_of(path)));
        }
        match module_file(self.folder, &root, name) {
            Some(path) => self.read(&path, always_runs),
            // An optional module of the project that is missing here is missing in the release too.
            None if levels > 0 && !always_runs => {}
            None => {
                self.pieces.push(Piece::Unread(format!("{importer} imports {module}, which was not found")));
            }
        }
    }

    /// django-split-settings includes files by patterns.
    fn read_all_beside(&mut self, path: &str) {
        let beside = folder_of(path);
        for source in read_sources(&self.folder.join(beside), &[".py"]) {
            self.read(&format!("{beside}/{}", source.path), false);
        }
    }
}
