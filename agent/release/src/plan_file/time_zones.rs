//! Turns a time zone's name into the table of offsets that is signed with a plan.

use groundswell_protocol::bounds::OFFSETS_MAX;
use groundswell_protocol::trust::schedule::{BadTimeZone, TimeZone};
use jiff::Timestamp;
use jiff::tz::{self, TimeZoneDatabase};

use crate::nearest::nearest;

/// How many whole years after this one the table covers. No release expires later.
const YEARS_AHEAD: i16 = 10;

/// These files lie among the zones and name no place. The first two differ from machine to machine.
const NOT_PLACES: [&str; 4] = ["localtime", "posixrules", "factory", "etc/unknown"];

/// Abbreviations, and the place that is usually meant. The database has `EST` and `MST`, but without summer time.
const ABBREVIATIONS: [(&[&str], &str); 7] = [
    (&["est", "edt", "et"], "America/New_York"),
    (&["cst", "cdt", "ct"], "America/Chicago"),
    (&["mst", "mdt", "mt"], "America/Denver"),
    (&["pst", "pdt", "pt"], "America/Los_Angeles"),
    (&["cest", "mez", "mesz"], "Europe/Berlin"),
    (&["bst"], "Europe/London"),
    (&["ist"], "Asia/Kolkata"),
];

/// Looks a time zone up in the system's zone files, which may be newer than the copy in this program, and then in
/// that copy.
pub fn find(written: &str) -> Result<TimeZone, BadTimeZone> {
    find_in(&[tz::db(), &TimeZoneDatabase::bundled()], written, Timestamp::now())
}

fn find_in(databases: &[&TimeZoneDatabase], written: &str, now: Timestamp) -> Result<TimeZone, BadTimeZone> {
    let name = written.replace(' ', "_").to_lowercase();
    if let Some((_, place)) = ABBREVIATIONS.iter().find(|(short, _)| short.contains(&name.as_str())) {
        return Err(BadTimeZone::Abbreviation { written: written.to_owned(), place });
    }
    if NOT_PLACES.contains(&name.as_str()) {
        return Err(describe_unknown(written, &name));
    }

    let zone = databases.iter().find_map(|database| database.get(&name).ok());
    let zone = zone.ok_or_else(|| describe_unknown(written, &name))?;
    let offsets = offsets_around(&zone, now).map_err(|_| BadTimeZone::ClockOutOfRange)?;
    Ok(TimeZone { name: zone.iana_name().unwrap_or(written).to_owned(), offsets })
}

/// Lists the zone's offsets from UTC in seconds, each after the Unix time from which it applies.
fn offsets_around(zone: &tz::TimeZone, now: Timestamp) -> Result<Vec<(u64, i32)>, jiff::Error> {
    // Whole years, so that a plan has the same bytes all year.
    let year = now.to_zoned_datetime(tz::TimeZone::UTC).year();
    let new_year = |year| jiff::civil::date(year, 1, 1).to_zoned_datetime(tz::TimeZone::UTC);
    let from = new_year(year - 1)?.timestamp();
    let until = new_year(year + 1 + YEARS_AHEAD)?.timestamp();

    let changes = zone.following(from).take_while(|change| change.timestamp() < until);
    let mut offsets = vec![(0, zone.to_offset(from).seconds())];
    offsets.extend(
        changes.map(|change| (change.timestamp().as_second().unsigned_abs(), change.offset().seconds())),
    );
    offsets.dedup_by_key(|(_, offset)| *offset);
    offsets.truncate(OFFSETS_MAX);
    Ok(offsets)
}

/// Says that there is no such time zone, and suggests the one whose city is spelled most alike.
fn describe_unknown(written: &str, name: &str) -> BadTimeZone {
    let known: Vec<String> = TimeZoneDatabase::bundled().available().map(|name| name.to_string()).collect();
    let city = |name: &str| name.rsplit('/').next().unwrap_or_default().to_owned();
    let cities: Vec<String> = known.iter().filter(|name| name.contains('/')).map(|name| city(name)).collect();
    let near = nearest(&city(name), &cities.iter().map(String::as_str).collect::<Vec<_>>())
        .and_then(|near| known.iter().find(|name| name.ends_with(&format!("/{near}"))));
    let written = written.to_owned();
    match near {
        Some(near) if name != "local" => BadTimeZone::Misspelt { written, near: near.clone() },
        _ => BadTimeZone::Unknown(written),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn second(text: &str) -> u64 {
        text.parse::<Timestamp>().unwrap().as_second().unsigned_abs()
    }

    #[test]
    fn without_zone_files_the_table_still_covers_ten_years() {
        let databases = [&TimeZoneDatabase::none(), &TimeZoneDatabase::bundled()];
        let find = |name| find_in(&databases, name, "2027-06-01T00:00Z".parse().unwrap()).unwrap();
        let paris = find("europe/paris");
        assert_eq!(paris.name, "Europe/Paris");
        let moments = ["2027-03-28T00:59Z", "2027-03-28T01:00Z", "2037-07-01T00:00Z", "2037-12-01T00:00Z"];
        assert_eq!(moments.map(|at| paris.offset_at(second(at))), [3600, 7200, 7200, 3600]);
        assert_eq!(find("Asia/Kolkata").offsets, [(0, 19_800)]);
        assert_eq!(find("America/New York").offset_at(second("2028-01-01T00:00Z")), -5 * 3600);
    }

    #[test]
    fn no_table_is_cut_short() {
        let database = TimeZoneDatabase::bundled();
        for name in database.available() {
            let found = find_in(&[&database], name.as_str(), Timestamp::now());
            assert!(!found.is_ok_and(|zone| zone.offsets.len() == OFFSETS_MAX), "{name}");
        }
    }

    #[test]
    fn unknown_and_doubtful_names_get_a_hint() {
        for (name, expected) in [
            ("Europe/Pariss", "did you mean \"Europe/Paris\"?"),
            ("Tokyo", "did you mean \"Asia/Tokyo\"?"),
            ("EST", "America/New_York"),
            ("local", "write a place"),
            ("localtime", "no time zone"),
        ] {
            let why = find(name).expect_err(name).to_string();
            assert!(why.contains(expected), "{why}");
        }
    }
}
