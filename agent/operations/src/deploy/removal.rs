//! Gathers a removal: the release of a version that installs and runs nothing.

use groundswell_application::plan::removal::{Removal, Request, plan};
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::ComponentName;
use groundswell_release::problem::Problem;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_units::clock::unix_ms;

use super::Options;
use super::parts::{Contents, Parts};
use super::session::Session;
use super::values::write_file;
use crate::context::Context;
use crate::release::build::{Draft, Purpose};
use crate::risks::Risk;

pub(super) fn gather(
    name: &ComponentName,
    purge: bool,
    options: &Options,
    context: &Context,
) -> Result<(Session, Contents), Problem> {
    let session = Session::without_project(options.fleet, context)?;
    let is_application = session.model.applications(&Select::default()).contains_key(name);
    if !is_application && !session.components().contains(name) {
        let what = format!("cannot remove {name}");
        return Err(Problem::not_found(what, "the fleet has no release of it", "see `swell status`"));
    }
    let audience = session.selected(options, name)?;
    let request = Request {
        name,
        audience: &audience,
        purge,
        ends_backups: context.accepts(Risk::LostData),
        note: options.note.as_deref(),
    };
    let plan = plan(&session.model, &request)?;

    let mut parts = Parts::new(&session, options, name.as_str(), audience);
    parts.contents.warnings = plan.warnings;
    for removal in &plan.removals {
        parts.add_removal(removal)?;
    }
    let contents = parts.contents;
    Ok((session, contents))
}

/// Makes the tree of `draft`, which has nothing but the definition, and returns the draft to build.
pub fn prepare(removal: &Removal, draft: Draft) -> Result<Draft, Problem> {
    // The time makes it unique: machines tell versions apart by their files, and each removal must purge.
    let text = format!("# {}\n{}", unix_ms(), removal.definition());
    write_file(&draft.tree().join(DEFINITION_FILE), text.as_bytes())?;

    Ok(Draft {
        version: "removed".to_owned(),
        audience: removal.audience.clone(),
        end_service: true,
        note: removal.note.clone(),
        purpose: Purpose::Deploy { is_first: false },
        ..draft
    })
}

impl Parts<'_> {
    pub(super) fn add_removal(&mut self, removal: &Removal) -> Result<(), Problem> {
        let session = self.session;
        let before = session.predecessors(&removal.component, &removal.audience);
        let mut draft = self.draft(&removal.component, String::new(), &session.new_tree(), &before);
        let installed = session.model.installed(&removal.component, &removal.audience);
        draft.kind = installed.first().map(|release| release.manifest.kind);

        let warnings_before = self.contents.warnings.len();
        self.build(&prepare(removal, draft)?, &before)?;
        // The warnings only say what a removal is: that the service ends, and that no rule has data.
        self.contents.warnings.truncate(warnings_before);
        Ok(())
    }
}
