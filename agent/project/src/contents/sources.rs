//! What a release may be made of: the source as git sees it, and the build's output. Paths are absolute.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use groundswell_release::contents::name_some;
use groundswell_release::ignoring::{IGNORE_FILE, Ignoring};
use groundswell_release::problem::Problem;

use super::built::{self, Snapshot, Verdict};
use super::checkout::{Checkout, Gap, GapKind};
use super::copier::{Copier, Rules, is_private};
use crate::context::Context;
use crate::{BuildOutput, credential_files};

#[derive(Default)]
pub(crate) struct Sources {
    /// The project, or the top of its workspace.
    root: PathBuf,
    checkout: Checkout,
    verdicts: Vec<Verdict>,
    /// The ignored files that go along, and the folders above them.
    built: BTreeSet<PathBuf>,
    /// What the definition runs or serves, if git ignores that.
    entry_point: Option<PathBuf>,
    /// The tracked files that the build has changed.
    rewritten: Vec<PathBuf>,
    /// The folders of shipped runtimes, which get into the release in another way.
    pub(super) runtimes: Vec<PathBuf>,
    pub(super) account: RefCell<Account>,
}

/// What the copies so far have taken and left.
#[derive(Default)]
pub(super) struct Account {
    /// Copies began at these paths.
    pub(super) origins: BTreeSet<PathBuf>,
    pub(super) copied: BTreeSet<PathBuf>,
    /// These were passed over because git ignores them.
    pub(super) ignored: BTreeSet<PathBuf>,
    /// These were passed over for another reason.
    pub(super) set_aside: BTreeSet<PathBuf>,
}

impl Sources {
    /// Reads the source below `root`, where nothing was built.
    pub(crate) fn read(root: &Path) -> Result<Self, Problem> {
        Ok(Self { checkout: Checkout::read(root)?, ..Self::unread(root) })
    }

    /// Takes everything below `root` for source.
    pub(super) fn unread(root: &Path) -> Self {
        Self { root: root.to_owned(), ..Self::default() }
    }

    /// Runs `build`, and returns the source below `root` with what the build has made there.
    pub(crate) fn with_build(
        root: &Path,
        context: &Context<'_>,
        build: impl FnOnce() -> Result<(), Problem>,
    ) -> Result<Self, Problem> {
        let checkout = Checkout::read(root)?;
        let before = Snapshot::take(&checkout, context);
        let outcome = build();

        // A build that fails has written files too, which the next one may skip.
        let mut sources = Self::read(root)?;
        sources.verdicts = Snapshot::take(&sources.checkout, context).judge(&before, root, context)?;
        // This comes after the command, which may fetch submodules itself.
        let completeness = sources.require_whole(context.project);
        if let Err(mut error) = outcome {
            if let Err(gap) = completeness {
                error.todo = format!("{}: {}; else {}", gap.why, gap.todo, error.todo);
            }
            return Err(error);
        }
        completeness?;

        sources.rewritten = sources.checkout.changed.difference(&checkout.changed).cloned().collect();
        sources.entry_point = built::entry_point(context).filter(|path| sources.checkout.ignores(path));
        for file in sources.verdicts.iter().flat_map(|verdict| &verdict.taken).chain(&sources.entry_point) {
            for path in file.ancestors() {
                if !sources.built.insert(path.to_owned()) {
                    break;
                }
            }
        }
        Ok(sources)
    }

    /// Copies a folder by the same rules as the project, without its installed packages.
    pub(crate) fn copy_folder(&self, folder: &Path, to: &Path) -> Result<(), Problem> {
        let folder = folder.canonicalize().map_err(|error| Problem::reading(folder, &error))?;
        let rules = Rules { drops_modules: true, mends_links: true };
        if !self.covers(&folder) || self.checkout.ignores(&folder) {
            self.account.borrow_mut().origins.insert(folder.clone());
            return Copier::new(&Self::read(&folder)?, &folder, to, rules).copy_named(Path::new(""));
        }
        Copier::new(self, &folder, to, rules).copy_named(Path::new(""))
    }

    pub(crate) fn leave_out_runtimes(&mut self, folders: Vec<PathBuf>) {
        self.runtimes = folders;
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    pub(super) fn covers(&self, path: &Path) -> bool {
        path.starts_with(&self.root)
    }

    pub(super) fn git_ignores(&self, path: &Path) -> bool {
        self.checkout.ignores(path)
    }

    pub(super) fn is_built(&self, path: &Path) -> bool {
        self.built.contains(path) || self.entry_point.as_ref().is_some_and(|entry| path.starts_with(entry))
    }

    /// Whether git ignores the path, and the build has not made it.
    pub(super) fn leaves_out(&self, path: &Path) -> bool {
        !self.is_built(path) && self.checkout.ignores(path)
    }

    /// Whether the path lies inside an ignored folder that the build has made.
    pub(super) fn is_inside_output(&self, path: &Path) -> bool {
        self.is_built(path) && path.parent().is_some_and(|above| self.checkout.ignores(above))
    }

    /// Whether [`Self::report`] warns of the path, as something that the build may have made.
    pub(super) fn is_reported_as_doubtful(&self, path: &Path) -> bool {
        let account = self.account.borrow();
        let is_passed_over = path.ancestors().any(|above| account.ignored.contains(above));
        let mut doubtful = self.verdicts.iter().flat_map(|verdict| &verdict.doubtful);
        is_passed_over && doubtful.any(|file| file.starts_with(path))
    }

    /// Fails if the checkout lacks a part of `path` that no `.swellignore` names.
    pub(super) fn require_whole(&self, path: &Path) -> Result<(), Problem> {
        let mut gaps =
            self.checkout.gaps.iter().filter(|gap| gap.path.starts_with(path) || path.starts_with(&gap.path));
        match gaps.find(|gap| !self.is_excused(gap)) {
            Some(gap) => Err(gap.problem(IGNORE_FILE)),
            None => Ok(()),
        }
    }

    fn is_excused(&self, gap: &Gap) -> bool {
        let mut file = gap.path.trim_prefix(&self.root).to_owned();
        if gap.kind == GapKind::Submodule {
            // A pattern like `theme/` matches only a folder, so a file in it is asked for.
            file.push("file");
        }
        Ignoring::new(&self.root).hides(&file)
    }

    /// Says what has gone along and what has stayed, judging by the copies that were really made.
    pub(crate) fn report(&self, context: &Context<'_>, output: &mut BuildOutput) {
        let account = self.account.borrow();
        let project = context.project;
        output.warnings.extend(self.checkout.warning.clone());
        output.borrowed.extend(account.origins.iter().filter(|path| !path.starts_with(project)).cloned());
        for path in account.set_aside.difference(&account.copied) {
            if let Ok(relative) = path.strip_prefix(project)
                && !self.checkout.ignores(path)
            {
                output.set_aside.push(relative.to_owned());
            }
            if credential_files::stays_here(path) {
                output.warnings.push(format!(
                    "{} stays here, since every machine could read it: use `swell env set`, or `swell secret set`",
                    self.show(path, project)
                ));
            }
        }
        if context.build.command.is_none() {
            return;
        }

        self.report_ignored(&account, project, output);
        let rewritten: Vec<String> = self.rewritten.iter().map(|path| self.show(path, project)).collect();
        if !rewritten.is_empty() {
            output.warnings.push(format!("the build has changed committed files: {}", name_some(&rewritten)));
        }
        // A bundler may have read from anywhere in the workspace.
        if let Some(gap) =
            self.checkout.gaps.iter().find(|gap| gap.kind != GapKind::Sparse && !self.is_excused(gap))
        {
            let problem = gap.problem(IGNORE_FILE);
            output.warnings.push(format!("{}: {}", problem.why, problem.todo));
        }
    }

    fn report_ignored(&self, account: &Account, project: &Path, output: &mut BuildOutput) {
        let is_missed = |file: &PathBuf| {
            !account.copied.contains(file)
                && file.ancestors().any(|above| account.ignored.contains(above))
                && !is_private(file)
        };
        let mut built = Vec::new();
        let mut doubtful = Vec::new();
        for verdict in &self.verdicts {
            let name = self.show(&verdict.path, project);
            if !account.copied.contains(&verdict.path) {
                if !is_private(&verdict.path) && verdict.doubtful.iter().any(is_missed) {
                    doubtful.push(name);
                }
                continue;
            }
            doubtful.extend(
                verdict.doubtful.iter().filter(|file| is_missed(file)).map(|file| self.show(file, project)),
            );
            if verdict.older > 0 {
                built.push(format!("{name} ({} of {} not rewritten)", verdict.older, verdict.taken.len()));
            } else if !verdict.taken.is_empty() {
                built.push(name);
            }
        }
        if let Some(entry) = &self.entry_point
            && account.copied.contains(entry)
            && !self
                .verdicts
                .iter()
                .any(|verdict| entry.starts_with(&verdict.path) && !verdict.taken.is_empty())
        {
            built.push(self.show(entry, project));
        }

        output.built = built;
        if !doubtful.is_empty() {
            output.warnings.push(format!(
                "it leaves out {}, which git ignores: name that in `files` of [build] if the program needs it, else in {IGNORE_FILE}",
                name_some(&doubtful)
            ));
        }
    }

    fn show(&self, path: &Path, project: &Path) -> String {
        let short = path.strip_prefix(project).or_else(|_| path.strip_prefix(&self.root)).unwrap_or(path);
        let slash = if path.is_dir() { "/" } else { "" };
        format!("{}{slash}", short.display())
    }
}
