//! Saves a change to a folder of settings. With `--publish` it is released too, and taken back if the fleet refuses it.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use groundswell_explain::outline::Outline;
use groundswell_protocol::trust::manifest::Select;
use groundswell_release::audiences;
use groundswell_release::disk::{parent, write_atomic};
use groundswell_release::problem::Problem;
use groundswell_settings::check::Findings;
use groundswell_settings::folder::File;
use groundswell_settings::overlay::Overlay;
use groundswell_units::formatting::truncated_list;

use super::report::PublishReport;
use super::{PublishOptions, PublishSettings, UNPUBLISHED};
use crate::context::Context;
use crate::operation::Proposal;
use crate::release::overlays::refuse_findings;
use crate::settings::folder::Settings;

/// New content for some files.
pub struct Edit {
    pub(in crate::settings) files: Vec<EditedFile>,
    /// Each change has a line here, which never holds a secret.
    pub lines: Vec<String>,
    /// The release's note, where the lines will not do because they hold a setting's value.
    pub(in crate::settings) note: Option<String>,
    /// Nothing is lost if it is taken back, should the fleet not take it.
    pub(in crate::settings) may_undo: bool,
}

/// A file as an edit leaves it.
pub(in crate::settings) struct EditedFile {
    pub(in crate::settings) overlay: Overlay,
    /// Its path within the overlay.
    pub(in crate::settings) name: String,
    pub(in crate::settings) file: File,
}

/// A file as it was before an edit.
struct Backup {
    path: PathBuf,
    /// This is `None` if the edit has made the file.
    file: Option<File>,
}

impl Edit {
    /// Checks the edit, and writes it to the folder. Returns the warnings that it adds.
    pub fn save(&self, settings: &mut Settings, force: bool) -> Result<Vec<String>, Problem> {
        let before = settings.check();
        self.apply_in_memory(settings);
        let mut findings = settings.check();
        // Only a mistake that the edit adds is refused. Others may be on their way to being corrected.
        findings.mistakes.retain(|mistake| !before.mistakes.contains(mistake) && !mistake.lacks_secret);
        findings.doubts.retain(|doubt| !before.doubts.contains(doubt));
        self.write(&findings, settings, force)
    }

    /// Saves the edit and publishes the folder. Returns the folder's warnings, the plan, and what became of the release.
    pub fn publish(
        &self,
        settings: &mut Settings,
        options: &PublishOptions,
    ) -> Result<(Vec<String>, Outline, PublishReport), Problem> {
        let backups = self.apply_in_memory(settings);
        let warnings = self.write(&settings.check(), settings, options.force)?;

        let settings = &*settings;
        let context = &settings.context;
        let request = PublishSettings { settings, options, edit: Some(self) };
        let result = Proposal::new(request, context).and_then(|proposal| proposal.finish(context));
        let has_failed = match &result {
            Ok(finished) => finished.outcome.was_stopped(),
            Err(_) => true,
        };
        if has_failed && self.may_undo {
            for Backup { path, file } in &backups {
                match file {
                    Some(file) => write_file(path, &file.bytes)?,
                    None => std::fs::remove_file(path).map_err(|error| Problem::writing(path, &error))?,
                }
            }
        }
        match result {
            Ok(finished) => Ok((warnings, finished.plan, finished.outcome)),
            Err(error) => {
                Err(Problem { todo: format!("{}; {}", error.todo, self.state_after_failure()), ..error })
            }
        }
    }

    /// Writes the files, unless the findings forbid it. Returns the warnings among those.
    fn write(&self, findings: &Findings, settings: &Settings, force: bool) -> Result<Vec<String>, Problem> {
        let warnings = refuse_findings(findings, "nothing was changed", force)?;
        for EditedFile { file, .. } in &self.files {
            write_file(&settings.path.join(&file.origin), &file.bytes)?;
        }
        Ok(warnings)
    }

    fn apply_in_memory(&self, settings: &mut Settings) -> Vec<Backup> {
        let mut backups = Vec::new();
        for EditedFile { overlay, name, file } in &self.files {
            let files = settings.folder.overlays.entry(overlay.clone()).or_default();
            let replaced = files.insert(name.clone(), file.clone());
            backups.push(Backup { path: settings.path.join(&file.origin), file: replaced });
        }
        backups
    }

    pub fn state_after_failure(&self) -> &'static str {
        if self.may_undo { "the directory is as it was" } else { "the directory keeps the new value" }
    }

    /// Refuses a change to overlays that no machine of the folder's audience can have.
    pub(super) fn check_reaches(&self, audience: &Select) -> Result<(), Problem> {
        let Some(first) = self.files.first() else { return Ok(()) };
        if self.files.iter().any(|edited| may_reach(&edited.overlay, audience)) {
            return Ok(());
        }
        let why = format!(
            "the change is for {}, and this directory is published only for {}",
            first.overlay,
            audiences::describe(audience)
        );
        let todo = "make it in the directory that is published for those machines, with --tree";
        Err(Problem::refused(UNPUBLISHED, why, todo))
    }

    /// Returns the note of the release.
    pub(super) fn note(&self) -> String {
        let mut note = self.note.clone().unwrap_or_else(|| self.lines.join("; "));
        note.retain(|letter| !letter.is_control());
        note.truncate(note.floor_char_boundary(200));
        note
    }
}

fn may_reach(overlay: &Overlay, audience: &Select) -> bool {
    let Some(recipients) = overlay.audience(audience) else { return true };
    recipients.selects.iter().all(|select| select.overlaps(audience))
}

/// Returns the end of a line about a change that these overlays override.
pub(in crate::settings) fn exceptions(overlays: &[String], context: &Context) -> String {
    if overlays.is_empty() {
        String::new()
    } else {
        format!(
            ", EXCEPT where an overlay has its own: {}",
            context.names().add_names(&truncated_list(overlays, 8))
        )
    }
}

/// Replaces a file atomically, and keeps its mode.
fn write_file(path: &Path, bytes: &[u8]) -> Result<(), Problem> {
    std::fs::create_dir_all(parent(path)).map_err(|error| Problem::writing(path, &error))?;
    let mode = path.metadata().map_or(0o644, |found| found.permissions().mode() & 0o777);
    // A link stays a link.
    write_atomic(&path.canonicalize().unwrap_or_else(|_| path.to_owned()), bytes, mode)
}
