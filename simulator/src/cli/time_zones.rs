//! Looks up the time zones that a plan file names.

use groundswell_protocol::bounds::OFFSETS_MAX;
use groundswell_protocol::trust::schedule::{BadTimeZone, TimeZone};
use jiff::Timestamp;

/// The zone's offsets from the Unix second `from` on, as far as a plan can hold them.
pub(super) fn find(name: &str, from: u64) -> Result<TimeZone, BadTimeZone> {
    let zone = jiff::tz::db()
        .get(&name.replace(' ', "_"))
        .map_err(|_| BadTimeZone::NotOnMachine(name.to_owned()))?;
    let from =
        i64::try_from(from).ok().and_then(|from| Timestamp::from_second(from).ok()).unwrap_or(Timestamp::MAX);
    let changes = zone
        .following(from)
        .map(|change| (change.timestamp().as_second().unsigned_abs(), change.offset().seconds()));
    let offsets =
        std::iter::once((0, zone.to_offset(from).seconds())).chain(changes).take(OFFSETS_MAX).collect();
    Ok(TimeZone { name: zone.iana_name().unwrap_or(name).to_owned(), offsets })
}
