//! Finds the interfaces of the default routes in Linux's `/proc/net`.

use std::fs;
use std::path::Path;

pub(crate) const PROC_NET: &str = "/proc/net";

/// The interface of the lowest-metric default route for IPv4, then for IPv6, where one exists.
pub(crate) fn default_interfaces(proc_net: &Path) -> impl Iterator<Item = String> {
    let read = |name| fs::read_to_string(proc_net.join(name)).unwrap_or_default();
    [default_ipv4(&read("route")), default_ipv6(&read("ipv6_route"))].into_iter().flatten()
}

fn default_ipv4(routes: &str) -> Option<String> {
    let defaults = routes.lines().skip(1).filter_map(|route| {
        let columns: Vec<&str> = route.split_whitespace().collect();
        let [name, destination, _, _, _, _, metric, mask, ..] = columns[..] else { return None };
        let is_default = destination == "00000000" && mask == "00000000";
        if !is_default {
            return None;
        }
        let metric: u64 = metric.parse().ok()?;
        Some((metric, name.to_owned()))
    });
    defaults.min().map(|(_, name)| name)
}

fn default_ipv6(routes: &str) -> Option<String> {
    let defaults = routes.lines().filter_map(|route| {
        let columns: Vec<&str> = route.split_whitespace().collect();
        let [destination, length, _, _, _, metric, _, _, _, name] = columns[..] else { return None };
        // The kernel's reject route uses `lo`.
        let is_default = length == "00" && destination.bytes().all(|digit| digit == b'0') && name != "lo";
        if !is_default {
            return None;
        }
        let metric = u64::from_str_radix(metric, 16).ok()?;
        Some((metric, name.to_owned()))
    });
    defaults.min().map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    const IPV4: &str = "Iface\tDestination\tGateway \tFlags\tRefCnt\tUse\tMetric\tMask\t\tMTU\tWindow\tIRTT
eth01\t00000000\t0102A8C0\t0003\t0\t0\t200\t00000000\t0\t0\t0
eth0\t00000000\t0102A8C0\t0003\t0\t0\t100\t00000000\t0\t0\t0
docker0\t000011AC\t00000000\t0001\t0\t0\t0\t0000FFFF\t0\t0\t0
";
    const IPV6: &str = "\
fd000000000000000000000000000000 40 00000000000000000000000000000000 00 00000000000000000000000000000000 00000100 00000001 00000000 00000001     eth2
00000000000000000000000000000000 00 00000000000000000000000000000000 00 fd000000000000000000000000000001 00000400 00000002 00000000 00000003     eth2
00000000000000000000000000000000 00 00000000000000000000000000000000 00 fd000000000000000000000000000002 00000800 00000002 00000000 00000003     eth3
00000000000000000000000000000000 00 00000000000000000000000000000000 00 00000000000000000000000000000000 ffffffff 00000001 00000000 00200200       lo
";

    #[test]
    fn lowest_metric_default_route_wins_for_each_ip_version() {
        let folder = tempfile::tempdir().unwrap();
        let interfaces = || default_interfaces(folder.path()).collect::<Vec<_>>();
        assert!(interfaces().is_empty(), "the kernel does not tell");
        fs::write(folder.path().join("ipv6_route"), IPV6).unwrap();
        assert_eq!(interfaces(), ["eth2"], "a machine without IPv4");
        fs::write(folder.path().join("route"), IPV4).unwrap();
        assert_eq!(interfaces(), ["eth0", "eth2"]);
        fs::write(folder.path().join("route"), "Iface\tDestination\ncut\t00000000").unwrap();
        assert_eq!(interfaces(), ["eth2"], "a line that is cut off");
    }
}
