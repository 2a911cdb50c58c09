//! Reads a network interface's transmit counter from `/proc/net/dev`.

use std::fs;
use std::path::PathBuf;

use super::routes::{PROC_NET, default_interfaces};

/// The network interface to monitor.
#[derive(Clone, Debug)]
pub struct Uplink {
    name: Option<String>,
    /// `/proc/net`, or another in tests.
    proc_net: PathBuf,
}

impl Uplink {
    /// The named interface, or that of the default route. It need not exist yet.
    pub fn new(name: Option<String>) -> Self {
        Self { name, proc_net: PathBuf::from(PROC_NET) }
    }

    /// The named interface in the network namespace of `process`.
    pub fn of_process(process: u32, name: &str) -> Self {
        Self { name: Some(name.to_owned()), proc_net: PathBuf::from(format!("/proc/{process}/net")) }
    }

    /// Bytes sent since boot, headers included. `None` if the interface does not exist or the system is not Linux.
    pub fn sent_bytes(&self) -> Option<u64> {
        let name = self.name.clone().or_else(|| default_interfaces(&self.proc_net).next())?;
        let counters = fs::read_to_string(self.proc_net.join("dev")).ok()?;
        let counted =
            counters.lines().find_map(|line| line.trim_start().strip_prefix(&name)?.strip_prefix(':'))?;
        // Skip the eight receive columns.
        counted.split_whitespace().nth(8)?.parse().ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEV: &str = "Inter-|   Receive                                                |  Transmit
 face |bytes    packets errs drop fifo frame compressed multicast|bytes    packets errs drop fifo colls carrier compressed
    lo:     500       5    0    0    0     0          0         0      500       5    0    0    0     0       0          0
  eth0: 7000000    7000    0    0    0     0          0         0 12345678    9000    0    0    0     0       0          0
 eth01:       1       1    0    0    0     0          0         0        2       1    0    0    0     0       0          0
";
    const ROUTE: &str = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT
eth01\t00000000\t0102A8C0\t0003\t0\t0\t200\t00000000\t0\t0\t0
eth0\t00000000\t0102A8C0\t0003\t0\t0\t100\t00000000\t0\t0\t0
lo\t0002A8C0\t00000000\t0001\t0\t0\t0\t00FFFFFF\t0\t0\t0
";

    fn uplink(name: Option<&str>, dev: &str, route: &str) -> (tempfile::TempDir, Uplink) {
        let folder = tempfile::tempdir().unwrap();
        fs::write(folder.path().join("dev"), dev).unwrap();
        fs::write(folder.path().join("route"), route).unwrap();
        let line = Uplink { name: name.map(str::to_owned), proc_net: folder.path().to_owned() };
        (folder, line)
    }

    #[test]
    fn default_route_interface_is_used_unless_one_is_named() {
        for (name, sent) in
            [(None, 12_345_678), (Some("eth0"), 12_345_678), (Some("eth01"), 2), (Some("lo"), 500)]
        {
            assert_eq!(uplink(name, DEV, ROUTE).1.sent_bytes(), Some(sent), "{name:?}");
        }
    }

    #[test]
    fn missing_interface_or_counter_gives_none() {
        assert_eq!(uplink(Some("eth"), DEV, ROUTE).1.sent_bytes(), None);
        assert_eq!(uplink(Some("wlan0"), DEV, ROUTE).1.sent_bytes(), None);
        assert_eq!(uplink(None, DEV, "").1.sent_bytes(), None, "no route to everywhere");
        assert_eq!(uplink(Some("eth0"), "  eth0: 1 2 3", ROUTE).1.sent_bytes(), None, "cut off");
        assert_eq!(Uplink { name: None, proc_net: PathBuf::from("/nowhere") }.sent_bytes(), None);
    }
}
