//! When a component's state is saved, and the defaults that only new releases get.
//!
//! An update of the agent must change nothing for a release that runs, and released agents refuse a key that they do not
//! know. So a build adds a comment, [`LIVE_MARK`], to the manifest's definition. The tree's file stays as it was written.

use std::path::{Component, Path, PathBuf};
use std::time::Duration;

use super::closing::close_text;
use super::mistakes::{Mistake, bad_times, goes_up, mistakes_if};
use super::state_directory::CLOSED_MARK;
use super::types::{Definition, Hook, State, SwitchMode};

/// This line is signed with releases, so it must not change.
pub(super) const LIVE_MARK: &str = "#swell: live-snapshots";
/// It leaves two thirds of a quarter of an hour for making the snapshot, a retry, and sending the copy.
const LIVE_INTERVAL: Duration = Duration::from_secs(300);
/// That of earlier releases with a `backup` hook.
const HOOK_INTERVAL: Duration = Duration::from_secs(600);
const FREEZE_MAX: Duration = Duration::from_secs(10);

pub(super) fn has_mark(text: &str, mark: &str) -> bool {
    text.lines().any(|line| line == mark)
}

/// Adds a top-level key to a definition's text. Comments stay first, since they may say where the definition came from.
pub(crate) fn insert_key(text: &mut String, line: &str) {
    let comments =
        text.split_inclusive('\n').take_while(|line| line.starts_with('#') && line.ends_with('\n'));
    let start: usize = comments.map(str::len).sum();
    text.insert_str(start, &format!("{line}\n"));
}

/// Returns a definition's text as the manifest of a new release has it.
pub fn text_for_new_release(text: &str) -> String {
    let Ok(written) = Definition::parse(text) else { return text.to_owned() };
    let text = &close_text(text, &written);
    if written.leaves_state_undeclared() && !written.closes_state_directory {
        return format!("{text}\n{CLOSED_MARK}\n");
    }
    if written.state.is_none() || written.has_live_snapshots() {
        return text.to_owned();
    }

    let mut released = format!("{text}\n{LIVE_MARK}\n");
    if written.overlaps_only_by_its_hook() {
        insert_key(&mut released, "switch = \"in_turn\"");
    }
    released
}

impl Definition {
    /// Returns it as machines will read it from [`text_for_new_release`].
    #[must_use]
    pub fn for_new_release(mut self) -> Self {
        self.close();
        if !self.has_live_snapshots() && self.overlaps_only_by_its_hook() {
            self.switch = Some(SwitchMode::InTurn);
        }
        if let Some(state) = &mut self.state {
            state.is_live = true;
        }
        self.closes_state_directory = self.leaves_state_undeclared();
        self
    }

    /// A hook that dumps a database does not make two of them safe on the same files.
    fn overlaps_only_by_its_hook(&self) -> bool {
        if self.state.is_none() || self.switch.is_some() || self.switch_mode() != SwitchMode::Overlap {
            return false;
        }
        // Other keys may ask for overlap, as a model's comparisons do.
        let in_turn = Self { switch: Some(SwitchMode::InTurn), ..self.clone() };
        in_turn.contradictions().is_empty()
    }

    pub fn has_live_snapshots(&self) -> bool {
        self.state.as_ref().is_some_and(|state| state.is_live)
    }

    /// Returns how often the state is saved without being asked for, in a fleet that can hold copies.
    pub fn snapshot_interval(&self) -> Option<Duration> {
        let state = self.state.as_ref()?;
        if let Some(every) = state.every {
            return if every.is_zero() { None } else { Some(every) };
        }
        if let Some(failover) = state.failover {
            return Some(failover.snapshot_interval().min(LIVE_INTERVAL));
        }
        if state.is_live {
            return Some(LIVE_INTERVAL);
        }

        // An earlier release's service is stopped unless it has a backup hook, so then the definition must ask for it.
        let stops_service = self.has_process() && !self.hooks.commands.contains_key(&Hook::Backup);
        if state.copies > 0 && !stops_service { Some(HOOK_INTERVAL) } else { None }
    }

    /// Returns `state.log`, which a definition has together with its `replay` hook.
    pub fn replayed_log(&self) -> Option<&Path> {
        self.state.as_ref()?.log.as_deref()
    }

    /// Returns how long the writers of its state may stand still for a snapshot.
    pub fn freeze_max(&self) -> Duration {
        self.state.as_ref().and_then(|state| state.freeze_max).unwrap_or(FREEZE_MAX)
    }
}

impl State {
    pub(super) fn bad_values(&self) -> Vec<Mistake> {
        let mut found = mistakes_if(&[(
            !self.exclude.iter().all(|path| self.has_inside(path)),
            "state.exclude",
            "write a directory inside the state, without patterns, like \"photos\"; in a container \
             \"volumes/NAME/photos\"",
        )]);
        found.extend(mistakes_if(&[(
            self.log.as_deref().is_some_and(|log| !self.saves(log)),
            "state.log",
            "write a directory inside the state that is not excluded, like \"wal\"; in a container \"volumes/NAME/wal\"",
        )]));
        found.extend(bad_times(&[("state.freeze_max", self.freeze_max)]));
        found
    }

    /// Returns one of its folders that `next` does not have, or has only parts of. `.` is `$STATE_DIRECTORY`.
    pub fn dropped_by(&self, next: &Self) -> Option<PathBuf> {
        let kept = next.saved_folders();
        let is_kept = |folder: &PathBuf| kept.iter().any(|outer| folder.starts_with(outer));
        self.saved_folders().into_iter().find(|folder| !is_kept(folder))
    }

    /// Those in `$STATE_DIRECTORY` begin with `.`, so that they can be compared with absolute ones.
    fn saved_folders(&self) -> Vec<PathBuf> {
        if self.folders.is_empty() {
            return vec![PathBuf::from(".")];
        }
        self.folders.iter().map(|folder| Path::new(".").join(without_dots(folder))).collect()
    }

    fn saves(&self, path: &Path) -> bool {
        let path = without_dots(path);
        self.has_inside(&path)
            && !self.exclude.iter().any(|excluded| path.starts_with(without_dots(excluded)))
    }

    fn has_inside(&self, path: &Path) -> bool {
        let text = path.to_string_lossy();
        if goes_up(path) || path.file_name().is_none() || text.starts_with(['$', '~']) || text.contains('*') {
            return false;
        }
        if self.folders.is_empty() {
            return path.is_relative();
        }
        let path = without_dots(path);
        self.folders
            .iter()
            .map(|folder| without_dots(folder))
            .any(|folder| path.starts_with(&folder) && path != folder)
    }
}

pub(super) fn without_dots(path: &Path) -> PathBuf {
    path.components().filter(|part| *part != Component::CurDir).collect()
}

#[cfg(test)]
mod tests {

    use super::*;

    fn released(text: &str) -> Definition {
        let written = Definition::parse(text).unwrap();
        let released = Definition::parse(&text_for_new_release(text)).unwrap();
        assert_eq!(released, written.for_new_release());
        released
    }

    #[test]
    fn a_folder_is_dropped_unless_it_lies_in_one_of_the_next_version() {
        let state = |folders: &str| {
            Definition::parse(&format!("run = 's'\nstate.folders = [{folders}]")).unwrap().state.unwrap()
        };
        for (before, after, dropped) in [
            ("", "'data'", Some(".")),
            ("", "'.', '/srv/a'", None),
            ("'data'", "", None),
            ("'./data/a/'", "'data'", None),
            ("'data'", "'data/a'", Some("./data")),
            ("'/srv/a'", "", Some("/srv/a")),
            ("'/srv/a'", "'/srv'", None),
        ] {
            assert_eq!(
                state(before).dropped_by(&state(after)),
                dropped.map(PathBuf::from),
                "{before} {after}"
            );
        }
    }

    #[test]
    fn only_a_new_release_gets_a_schedule() {
        let text = "run = 's'\n[state]";
        assert_eq!(Definition::parse(text).unwrap().snapshot_interval(), None);
        assert_eq!(released(text).snapshot_interval(), Some(LIVE_INTERVAL));
        assert_eq!(released("run = 's'\nstate.every = '0s'").snapshot_interval(), None);
        assert_eq!(released("run = 's'").snapshot_interval(), None);
    }

    #[test]
    fn a_backup_hook_gives_a_new_release_no_overlap() {
        let text = "# first\nrun = 's'\nports.a = 1\nhooks.backup = ['b']\n[state]";
        assert_eq!(Definition::parse(text).unwrap().switch_mode(), SwitchMode::Overlap);
        assert_eq!(released(text).switch, Some(SwitchMode::InTurn));
        assert!(text_for_new_release(text).starts_with("# first\n"));
        assert_eq!(released(&format!("switch = 'overlap'\n{text}")).switch_mode(), SwitchMode::Overlap);
    }

    #[test]
    fn a_replay_needs_a_log_that_snapshots_have() {
        let parse = |state: &str| Definition::parse(&format!("hooks.replay = ['r']\n[state]\n{state}"));
        assert!(parse("log = 'db/wal'").is_ok());
        for state in ["", "log = '.'", "log = '../wal'", "log = 'db/wal'\nexclude = ['./db']"] {
            assert!(parse(state).is_err(), "{state}");
        }
        assert!(Definition::parse("state.log = 'wal'").is_err());
    }

    #[test]
    fn only_a_part_of_the_state_can_be_excluded() {
        let parse = |path: &str| Definition::parse(&format!("state.exclude = ['{path}']"));
        assert!(parse("volumes/data/photos").is_ok());
        for path in ["", ".", "../other", "/var/lib/photos", "*.jpg"] {
            assert!(parse(path).is_err(), "{path}");
        }
    }
}
