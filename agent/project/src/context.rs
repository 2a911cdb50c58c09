//! What the steps of a build have in common.

use std::ffi::OsString;
use std::path::Path;

use groundswell_api::calls::Platform;
use groundswell_release::definition::{Build, Definition};

use crate::runtime::Runtime;
use crate::tools::Tools;

/// These name places on the machines, and would hide this computer's tools and settings from a build.
const MACHINE_VARIABLES: [&str; 5] = ["HOME", "LD_LIBRARY_PATH", "LD_PRELOAD", "PATH", "TMPDIR"];

pub(crate) type Variables = Vec<(OsString, OsString)>;

/// The build of a project for one platform.
pub(crate) struct Context<'a> {
    pub project: &'a Path,
    pub definition: &'a Definition,
    pub build: &'a Build,
    pub machines: &'a [Platform],
    pub tools: &'a Tools,
    /// If the release ships one, `machines` have its version.
    pub runtime: Option<&'a Runtime>,
}

impl Context<'_> {
    /// Says who has the Python or Node that the release will run on.
    pub(crate) fn runtime_holder(&self) -> &'static str {
        if self.runtime.is_some() { "the shipped runtime" } else { "a machine" }
    }

    /// Returns the definition's plain variables.
    pub(crate) fn environment(&self) -> Variables {
        let mut variables = Variables::new();
        for (name, value) in &self.definition.environment {
            // Only a machine can fill in a secret, a port or a folder.
            let has_placeholder = value.contains("${");
            let is_place = MACHINE_VARIABLES.contains(&name.as_str()) || name.starts_with("XDG_");
            if !has_placeholder && !is_place {
                variables.push((name.into(), value.into()));
            }
        }
        variables
    }

    /// Returns the variables for the build's command. With `NODE_ENV=production` alone, a package manager that it
    /// calls would leave out the tools that the build needs.
    pub(crate) fn command_environment(&self) -> Variables {
        let mut variables = self.environment();
        if self.definition.environment.get("NODE_ENV").is_none_or(|value| value != "production") {
            return variables;
        }
        let line = self.build.command.as_deref().unwrap_or_default();
        if line.split(['&', ';', '\n']).any(installs_node_packages) {
            variables.retain(|(name, _)| name != "NODE_ENV");
        } else {
            variables.push(("npm_config_include".into(), "dev".into()));
        }
        variables
    }
}

fn installs_node_packages(step: &str) -> bool {
    let words: Vec<&str> = step.split_whitespace().filter(|word| !word.starts_with('-')).collect();
    matches!(words[..], ["yarn"] | ["npm" | "pnpm" | "yarn" | "bun", "ci" | "i" | "install" | "prune", ..])
}
