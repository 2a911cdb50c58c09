//! Options and values that several commands take. Those of every command are in [`crate::context`].

use std::time::Duration;

use clap::Args;
use groundswell_protocol::trust::lane::Lane;
use groundswell_protocol::trust::manifest::Select;
use groundswell_protocol::trust::names::is_note;
use groundswell_protocol::version::AgentVersion;
use groundswell_release::labels::{LabelKey, parse_label};
use groundswell_release::nearest::nearest;
use groundswell_terminal::screen::Screen;
use groundswell_units::parse;

const DAY_S: u64 = 86_400;

/// The machines that a release is for.
#[derive(Args, Clone, Debug, Default)]
pub struct AudienceArgs {
    /// Only for the machines of this zone; may be repeated
    #[arg(long, value_name = "ZONE")]
    zone: Vec<String>,
    /// Only for the machines of this environment (the label `ring`); may be repeated
    #[arg(long, visible_alias = "environment", value_name = "RING")]
    ring: Vec<String>,
    /// Only for the machines of this class; may be repeated
    #[arg(long, value_name = "CLASS")]
    class: Vec<String>,
    /// Only for the machines with this custom label; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_delimiter = ',', value_parser = parse_selected)]
    label: Vec<(LabelKey, String)>,
}

/// Why an operator gives an order.
#[derive(Args, Clone, Debug, Default)]
pub struct ReasonArgs {
    /// The reason, recorded in the history
    #[arg(long, value_name = "TEXT", default_value = "", hide_default_value = true, value_parser = parse_note)]
    pub reason: String,
}

fn parse_selected(text: &str) -> Result<(LabelKey, String), String> {
    let (key, value) = text.split_once('=').ok_or("write a label like team=shop")?;
    Ok((key.parse()?, parse_label(value)?))
}

impl AudienceArgs {
    /// Returns the environments in the order in which they were named.
    pub fn rings(&self) -> &[String] {
        &self.ring
    }

    /// Returns the options that select this audience.
    pub fn of(select: Select) -> Self {
        let mut label = Vec::new();
        for (key, values) in select.labels {
            for value in values {
                label.push((LabelKey::Own(key.clone()), value));
            }
        }
        Self { zone: select.zones, ring: select.rings, class: select.classes, label }
    }

    /// Returns the audience that the options select.
    pub fn select(&self) -> Select {
        let mut select = Select {
            zones: self.zone.clone(),
            rings: self.ring.clone(),
            classes: self.class.clone(),
            ..Select::default()
        };
        for (key, value) in self.label.iter().cloned() {
            let values = match key {
                LabelKey::Zone => &mut select.zones,
                LabelKey::Ring => &mut select.rings,
                LabelKey::Class => &mut select.classes,
                LabelKey::Own(key) => select.labels.entry(key).or_default(),
            };
            values.push(value);
        }
        select
    }
}

pub fn parse_version(text: &str) -> Result<String, &'static str> {
    let is_label = groundswell_protocol::trust::names::is_label(text);
    is_label
        .then(|| text.to_owned())
        .ok_or("a version is 1 to 64 bytes without spaces and control characters")
}

pub fn parse_lane(text: &str) -> Result<Lane, String> {
    if let Some(lane) = Lane::ALL.into_iter().find(|lane| lane.as_str().eq_ignore_ascii_case(text.trim())) {
        return Ok(lane);
    }
    let names = Lane::ALL.map(Lane::as_str);
    let near = if text.eq_ignore_ascii_case("emergency") { Some("critical") } else { nearest(text, &names) };
    Err(format!("the lanes are {}{}", names.join(", "), suggestion(near)))
}

fn suggestion(near: Option<&str>) -> String {
    near.map(|near| format!("; did you mean `{near}`?")).unwrap_or_default()
}

pub fn render_unwatched(lines: &[String], screen: Screen) -> String {
    lines.iter().map(|line| format!("{} {line}\n", screen.warn("not watched:"))).collect()
}

pub fn parse_note(text: &str) -> Result<String, String> {
    if !is_note(text) {
        return Err("a note is at most 256 bytes on one line".to_owned());
    }
    Ok(text.to_owned())
}

pub fn parse_time(text: &str) -> Result<Duration, String> {
    parse::duration(text).ok_or_else(|| "write a time with its unit, like 90s, 1h30m or 30d".to_owned())
}

pub fn parse_size(text: &str) -> Result<u64, String> {
    parse::size(text).ok_or_else(|| "write a size like 256MiB or 1.5GB".to_owned())
}

/// Parses `--expires` for a document that lasts whole days, at most `MOST`. A number alone counts days.
pub fn parse_days<const MOST: u32>(text: &str) -> Result<u32, String> {
    match whole_days(text) {
        Some(days) if (1..=MOST).contains(&days) => Ok(days),
        _ => Err(format!("write whole days, from 1d to {MOST}d")),
    }
}

fn whole_days(text: &str) -> Option<u32> {
    if let Ok(days) = text.parse() {
        return Some(days);
    }
    let seconds = parse::duration(text)?.as_secs();
    if seconds % DAY_S != 0 {
        return None;
    }
    u32::try_from(seconds / DAY_S).ok()
}

/// Parses a version argument. Rejects versions newer than this program, whose features it cannot know.
pub fn parse_agent(text: &str) -> Result<AgentVersion, String> {
    let version: AgentVersion = text.parse().map_err(|error| format!("{error}"))?;
    if text.contains(['-', '+']) {
        return Err(format!("pre-release and build suffixes are not supported: write {version}"));
    }
    if version > AgentVersion::OWN {
        return Err(format!(
            "this program is {}, and cannot tell what agent {version} understands: use that program",
            AgentVersion::OWN
        ));
    }
    Ok(version)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_expiry_is_in_whole_days() {
        assert_eq!(["90", "90d", "48h"].map(parse_days::<365>), [Ok(90), Ok(90), Ok(2)]);
        assert_eq!(parse_days::<36_500>("36500d"), Ok(36_500));
        for text in ["", "0", "36h", "366d", "-1"] {
            assert!(parse_days::<365>(text).is_err(), "{text}");
        }
    }

    #[test]
    fn future_and_malformed_versions_are_rejected() {
        assert_eq!(parse_agent("v0.2"), Ok(AgentVersion::new(0, 2, 0)));
        assert!(parse_agent("99.0.0").expect_err("later").contains("use that program"));
        assert!(parse_agent("two").is_err() && parse_agent("0.2.0-rc1").is_err());
    }
}
