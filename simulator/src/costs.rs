//! What machines have spent on the network, in runs that model links.

use std::fmt;

use serde::Serialize;

/// One machine's totals, over all its starts. Bytes are those that it sent, with headers and without release data.
#[derive(Clone, Debug, Default)]
pub struct Spending {
    pub links: u64,
    pub peak_links: u64,
    pub dials: u64,
    pub refused_dials: u64,
    pub handshakes: u64,
    pub signatures: u64,
    pub dropped_frames: u64,
    pub bytes: u64,
    rollout_bytes: u64,
    bytes_a_second_ago: u64,
}

impl Spending {
    pub(crate) fn close_second(&mut self, is_rolling: bool) {
        if is_rolling {
            self.rollout_bytes += self.bytes - self.bytes_a_second_ago;
        }
        self.bytes_a_second_ago = self.bytes;
    }
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct Figure {
    pub mean: u64,
    pub most: u64,
}

impl Figure {
    fn thousands(self) -> Self {
        Self { mean: self.mean / 1000, most: self.most / 1000 }
    }
}

impl fmt::Display for Figure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} [{}]", self.mean, self.most)
    }
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct RoleCosts {
    /// When the run ended.
    pub links: Figure,
    pub peak_links: Figure,
    pub dials: Figure,
    pub refused_dials: Figure,
    pub handshakes: Figure,
    pub signatures: Figure,
    pub dropped_frames: Figure,
    pub bytes: Figure,
    /// From the publishing of the goal release until the fleet had settled.
    pub rollout_bytes: Figure,
}

impl RoleCosts {
    pub(crate) fn of(machines: &[&Spending]) -> Option<Self> {
        let figure = |field: fn(&Spending) -> u64| {
            let values = || machines.iter().map(|spent| field(spent));
            let most = values().max()?;
            Some(Figure { mean: values().sum::<u64>() / machines.len() as u64, most })
        };
        Some(Self {
            links: figure(|spent| spent.links)?,
            peak_links: figure(|spent| spent.peak_links)?,
            dials: figure(|spent| spent.dials)?,
            refused_dials: figure(|spent| spent.refused_dials)?,
            handshakes: figure(|spent| spent.handshakes)?,
            signatures: figure(|spent| spent.signatures)?,
            dropped_frames: figure(|spent| spent.dropped_frames)?,
            bytes: figure(|spent| spent.bytes)?,
            rollout_bytes: figure(|spent| spent.rollout_bytes)?,
        })
    }
}

#[derive(Clone, Copy, Debug, Serialize)]
pub struct NetworkCosts {
    /// Those outside the goal release's jury.
    pub members: Option<RoleCosts>,
    pub jurors: Option<RoleCosts>,
    /// For the average machine, once the fleet had come to rest.
    pub idle_bytes_per_second: Option<u64>,
}

/// Lines for a run's summary.
impl fmt::Display for NetworkCosts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "  network    mean [most] of a machine, with headers")?;
        if let Some(idle) = self.idle_bytes_per_second {
            write!(f, "; idle {idle} B/s")?;
        }
        writeln!(f)?;
        for (role, costs) in [("a member", self.members), ("a juror", self.jurors)] {
            let Some(costs) = costs else { continue };
            let RoleCosts { links, peak_links, dials, refused_dials, signatures, dropped_frames, .. } = costs;
            let all = costs.bytes.thousands();
            let rollout = costs.rollout_bytes.thousands();
            writeln!(f, "  {role:<10} {all} kB, {rollout} in the rollout; {signatures} signature checks")?;
            write!(f, "             {links} links, {peak_links} at the peak; ")?;
            writeln!(f, "{dials} dials, {refused_dials} refused; {dropped_frames} frames dropped")?;
        }
        Ok(())
    }
}
