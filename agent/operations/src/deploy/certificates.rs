//! The parts of a deployment that are certificates: one's own, and those under one's own root.
//!
//! Each is a release of settings for the fronts of one name. Its version says what it holds, so a deployment that has
//! nothing to send needs no key.

use std::path::Path;

use groundswell_application::certificates::{
    Issued, OnFronts, Renewal, Wanted, has_other_root, is_supplied, wanted_for,
};
use groundswell_protocol::bounds::MANIFEST_LIST_MAX;
use groundswell_protocol::trust::manifest::Select;
use groundswell_release::audiences;
use groundswell_release::encryption::envelope::Envelope;
use groundswell_release::encryption::source::KeySource;
use groundswell_release::observer::Observer;
use groundswell_release::problem::Problem;
use groundswell_release::rollback::PastRelease;
use groundswell_release::tree_files::DEFINITION_FILE;
use groundswell_settings::certificates::{Certified, SECRET};
use groundswell_settings::secrets::{self, Stored};
use groundswell_units::clock::unix_seconds;
use groundswell_units::formatting::when;

use super::UNDEPLOYED;
use super::hosts::claims_of;
use super::parts::Parts;
use super::values::write_file;
use crate::catalog::lists_only;
use crate::catalog::predecessors::Predecessors;
use crate::certificates::root::{RootFiles, id_of};
use crate::certificates::secret::{CertificateSecret, missing};
use crate::release::build::{Draft, Purpose};
use crate::settings::secret::about;

/// A root of which the fleet directory lacks a file. It is written only once its certificate is signed.
pub(super) struct UnsavedRoot {
    /// The names whose certificates it has issued.
    names: Vec<String>,
    files: RootFiles,
    stored: Stored,
    root: Certified,
    lacks_key: bool,
}

impl UnsavedRoot {
    pub(super) fn save(&self, observer: &dyn Observer) -> Result<(), Problem> {
        if self.lacks_key {
            self.files.write_private(&self.stored)?;
        }
        if !self.files.public.exists() {
            self.files.write_public(&self.root)?;
            for name in &self.names {
                tell_trust(name, &self.files, observer);
            }
        }
        Ok(())
    }
}

impl Parts<'_> {
    /// Puts the certificates that are new or due before all other parts, whether or not their application has changed.
    pub(super) fn add_certificates(&mut self, project: &Path) -> Result<(), Problem> {
        let audience = self.audience.clone();
        let others = self.contents.built.len();
        let all = wanted_for(claims_of(&self.contents, self.session), &audience).map_err(|error| {
            Problem::bad_input(UNDEPLOYED, error.to_string(), "give them the same `fronts`")
        })?;
        for wanted in &all {
            if self.contents.built.len() >= MANIFEST_LIST_MAX {
                self.contents.warnings.push(format!("a deployment has at most {MANIFEST_LIST_MAX} parts: deploy again for the certificates from {} on", wanted.name));
                break;
            }
            self.audience = self.session.require_members(wanted.fronts.clone())?;
            self.refuse_unlisted(wanted)?;
            match &wanted.secret {
                Some(secret) => self.add_supplied(wanted, secret, project)?,
                None => self.add_issued(wanted)?,
            }
        }
        self.audience = audience;
        self.contents.built.rotate_left(others);
        Ok(())
    }

    /// Refuses if the agent that is asked would front the name, and not take its certificate. Other fronts report that.
    fn refuse_unlisted(&self, wanted: &Wanted) -> Result<(), Problem> {
        let node = &self.session.node;
        if self.options.force {
            return Ok(());
        }
        let is_front = audiences::members(node, &wanted.fronts).any(|member| member.node == node.node);
        if is_front && lists_only(node, &wanted.application, &wanted.component) {
            let why = "the agent takes only the components that its agent.toml lists";
            let todo = format!("list {} on each ingress of {}", wanted.component, wanted.name);
            return Err(Problem::refused(UNDEPLOYED, why, todo));
        }
        Ok(())
    }

    fn add_supplied(&mut self, wanted: &Wanted, secret: &str, project: &Path) -> Result<(), Problem> {
        let Wanted { name, component, .. } = wanted;
        let session = self.session;
        let before = session.predecessors(component, &wanted.fronts);
        let Some(found) = CertificateSecret::find(secret, &wanted.audience, project, &session.context)?
        else {
            if !self.fleet_already_has(component, &before, is_supplied) {
                return Err(missing(secret, project));
            }
            self.contents
                .warnings
                .push(format!("the secret {secret} is not here, so {name} keeps its certificate"));
            return Ok(());
        };

        let version = format!("value-{:.8}", found.stored.about.id);
        let has_leaked = |release: &PastRelease| {
            release.manifest.version == version
                && self.is_sealed_beyond(&release.manifest.select, release, &before)
        };
        if before.in_force.iter().any(has_leaked) {
            self.contents.warnings.push(format!("a former ingress has had the key of {name}: set a new certificate as {secret}, and revoke this one"));
        }
        if !self.needs_release(component, &before, |other| other.version == version) {
            self.note_running_rollouts(component);
            return Ok(());
        }

        let key = self.contents.secrets_key.needed(&session.context)?;
        let certified = found.open(name, key.as_ref())?;
        if certified.lacks_issuer() {
            self.contents.warnings.push(format!(
                "the certificate {secret} comes without its issuer's, so clients must have that"
            ));
        }
        session.context.observer.alert(&format!(
            "the new certificate of {name} expires {}",
            when(certified.not_after, unix_seconds())
        ));
        self.build_certificate(wanted, version, &found.stored, "", &before)
    }

    fn add_issued(&mut self, wanted: &Wanted) -> Result<(), Problem> {
        let Wanted { name, component, fronts, .. } = wanted;
        let session = self.session;
        let now = unix_seconds();
        let files = RootFiles::of(name, &session.context.directory);
        let before = session.predecessors(component, fronts);

        let on_fronts = OnFronts {
            versions: before.in_force.iter().map(|release| release.manifest.version.as_str()).collect(),
            is_complete: self.fleet_already_has(component, &before, |_| true),
            has_leaked: before.in_force.iter().any(|release| self.is_sealed_beyond(fronts, release, &before)),
        };
        let saved_root = files.read()?;
        let lacks_key = saved_root.is_none();
        let unsaved =
            self.contents.unsaved_roots.iter().position(|unsaved| unsaved.files.scope == files.scope);
        let known_root = match (saved_root, unsaved) {
            (Some(stored), _) => Some(stored),
            (None, Some(index)) => Some(self.contents.unsaved_roots[index].stored.clone()),
            (None, None) => self.released_root(&files)?,
        };
        match on_fronts.renewal(now, known_root.is_some(), self.options.force) {
            Renewal::NotDue => {
                self.note_running_rollouts(component);
                return Ok(());
            }
            Renewal::Postponed => {
                self.contents.warnings.push(format!(
                    "the certificate of {name} is not renewed: deploy where its root's key is"
                ));
                return Ok(());
            }
            Renewal::Due => {}
        }
        if session.has_no_directory() {
            let why = format!(
                "{name} needs a certificate from your private CA, which is stored in the fleet directory"
            );
            return Err(Problem::not_found(UNDEPLOYED, why, "name that with --dir"));
        }

        let key = if files.private.exists() || files.public.exists() {
            self.contents.secrets_key.needed(&session.context)?
        } else {
            self.contents.secrets_key.existing_or_new(&session.context)?
        };
        let stored_root = self.check_or_make_root(wanted, &files, known_root, key.as_ref())?;
        let root = files.open(&stored_root, key.as_ref())?;
        tell_trust(name, &files, &*session.context.observer);

        let pem = files.issue(&root, name, now)?;
        let stored = Stored::new(pem.into_bytes(), about(None, false)?, key.as_ref())?;
        let version = Issued { root: &id_of(&root), unix_s: now }.to_string();
        self.build_certificate(wanted, version, &stored, &files.carrying(&stored_root), &before)?;

        if let Some(index) = unsaved {
            self.contents.unsaved_roots[index].names.push(name.clone());
        } else if lacks_key || !files.public.exists() {
            let names = vec![name.clone()];
            self.contents.unsaved_roots.push(UnsavedRoot {
                names,
                files,
                stored: stored_root,
                root,
                lacks_key,
            });
        }
        Ok(())
    }

    /// Returns the root that a release carries, if the key that opens it is here.
    fn released_root(&self, files: &RootFiles) -> Result<Option<Stored>, Problem> {
        let session = self.session;
        let policy = session.fleet.newest_policy();
        let all = Select::default();
        let mut roots = Vec::new();
        for component in session.model.components() {
            let mut installed = session.model.installed(component, &all).into_iter();
            if !installed.any(|release| files.carried_by(&release.manifest).is_some()) {
                continue;
            }
            for release in session.predecessors(component, &all).in_force {
                // A key for one name must not choose the root of the others.
                if release.signed.signatures.iter().all(|signature| policy.limit_of(&signature.key).is_none())
                {
                    roots.extend(files.carried_by(&release.manifest));
                }
            }
        }
        if roots.is_empty() {
            return Ok(None);
        }
        let Some(key) = self.contents.secrets_key.existing(&session.context)? else { return Ok(None) };
        Ok(roots.into_iter().find(|root| key.can_unwrap() && root.key.by == key.id()))
    }

    /// Never puts another root in the place of one that clients may trust, not even with `--force`.
    fn check_or_make_root(
        &self,
        wanted: &Wanted,
        files: &RootFiles,
        existing: Option<Stored>,
        key: &dyn KeySource,
    ) -> Result<Stored, Problem> {
        let Wanted { name, component, .. } = wanted;
        let path = files.private.display();
        let opened = existing.as_ref().map(|stored| files.open(stored, key)).transpose()?;
        let id = opened.as_ref().map(id_of);
        for release in self.session.predecessors(component, &Select::default()).in_force {
            if has_other_root(&release.manifest.version, id.as_deref()) {
                let why = format!("the clients of {name} trust a root that is not in {path}");
                let todo = format!(
                    "copy that file from whoever has it; if it is lost, run `swell component remove {component}` first"
                );
                return Err(Problem::refused(UNDEPLOYED, why, todo));
            }
        }
        if let Some(root) = existing {
            return Ok(root);
        }
        if files.public.exists() {
            let why = format!("the key of the root for {} is not in {path}", files.scope);
            let todo = format!(
                "copy that file from whoever has it; if it is lost, delete {}",
                files.public.display()
            );
            return Err(Problem::refused(UNDEPLOYED, why, todo));
        }
        files.generate(key)
    }

    /// Whether the release is known to be sealed for a machine that is not among `fronts` now.
    fn is_sealed_beyond(&self, fronts: &Select, release: &PastRelease, before: &Predecessors<'_>) -> bool {
        let Some(files) = before.holders.open(release) else { return false };
        let Some(bytes) = files.read(&secrets::path_of(SECRET)) else { return false };
        let Some(envelope) = Envelope::parse(&bytes) else { return false };
        let members: Vec<_> =
            audiences::members(&self.session.node, fronts).map(|member| member.node).collect();
        envelope.recipients().any(|node| !members.contains(&node))
    }

    fn build_certificate(
        &mut self,
        wanted: &Wanted,
        version: String,
        stored: &Stored,
        comments: &str,
        before: &Predecessors<'_>,
    ) -> Result<(), Problem> {
        let tree = self.session.new_tree();
        write_file(&tree.join(DEFINITION_FILE), format!("{comments}kind = \"config\"\n").as_bytes())?;
        write_file(&tree.join(secrets::path_of(SECRET)), &stored.to_bytes())?;
        let draft = Draft {
            purpose: Purpose::UnreadSettings,
            ..self.draft(&wanted.component, version, &tree, before)
        };
        self.build(&draft, before)?;
        Ok(())
    }
}

fn tell_trust(name: &str, files: &RootFiles, observer: &dyn Observer) {
    if files.public.exists() {
        observer.alert(&format!("clients of {name} must trust {}", files.public.display()));
    }
}
