//! Reads `pull_policy`, and the keys of `build` that decide what becomes of an image.

use groundswell_units::parse;

use super::keys::Keys;
use crate::image::PullPolicy;

pub(super) fn take_policy(keys: &mut Keys<'_>) -> PullPolicy {
    let written = keys.text("pull_policy").unwrap_or_default();
    if written != "refresh" {
        keys.note_unused(&["pull_refresh_after"], "it is for `pull_policy: refresh`");
    }
    let period = match written.as_str() {
        "" | "build" => return PullPolicy::Newest,
        "always" => return PullPolicy::Always,
        "never" => return PullPolicy::Never,
        "missing" | "if_not_present" => return PullPolicy::Missing,
        "refresh" => match keys.text("pull_refresh_after") {
            Some(period) => parse::duration(&period),
            None => return PullPolicy::Missing,
        },
        "daily" => parse::duration("1d"),
        "weekly" => parse::duration("7d"),
        other => other.strip_prefix("every_").and_then(parse::duration),
    };
    if period.is_none() {
        keys.refuse("pull_policy", "it is always, never, missing, build, daily, weekly, or like every_12h");
    }
    period.map_or(PullPolicy::Missing, PullPolicy::Every)
}

/// Takes the keys that say where the image comes from. Compose itself builds, so it honours the rest of `build`.
pub(super) fn take_source(keys: &mut Keys<'_>) {
    keys.skip(&["image", "platform"]);
    let policy = take_policy(keys);
    let Some(build) = keys.take("build") else { return };
    if matches!(policy, PullPolicy::Missing | PullPolicy::Every(_)) {
        keys.note(
            "pull_policy",
            "it has no effect, since a service with `build` is built, as by `up --build`",
        );
    }
    for key in ["provenance", "sbom"] {
        if build.get(key).is_some_and(|value| value != "false") {
            keys.note("build", format!("its {key} does not travel with the image"));
        }
    }
}
