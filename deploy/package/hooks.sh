# What the deb and the rpm do around installation and removal.
# deploy/build-packages copies this into each script, after setting `architecture` and `installed_kib`.
# shellcheck shell=sh disable=SC2154

unit=groundswell.service
config=/etc/groundswell/agent.toml
data=/var/lib/groundswell
# Room for the journal and for two versions of the agent.
data_kib_min=262144
dns_setting='# Services and containers find NAME.swell.internal: the agent is the first name server of this machine.
dns = "system"'

refuse() {
    printf 'error: %s\n  hint: %s, or set SWELL_SKIP_CHECKS=1 to install anyway\n' "$1" "$2" >&2
    exit 1
}

# need_space FOLDER KIB
need_space() {
    folder=$1
    while [ ! -d "$folder" ]; do folder=$(dirname "$folder"); done
    # In a chroot df may not know.
    free_kib=$(df -k --output=avail "$folder" 2>/dev/null | tr -dc 0-9)
    [ "${free_kib:-$2}" -ge "$2" ] ||
        refuse "groundswell needs $((($2 + 1023) / 1024)) MiB in $1, and $((free_kib / 1024)) MiB are free" "make room"
}

# check_machine install|upgrade
check_machine() {
    [ "${SWELL_SKIP_CHECKS:-}" != 1 ] || return 0
    [ "$(uname -m)" = "$architecture" ] ||
        refuse "this package is for $architecture, and this machine is $(uname -m)" "use a package for this machine"
    printf '5.6\n%s\n' "$(uname -r)" | sort --version-sort --check=quiet ||
        refuse "groundswell needs Linux 5.6 or later, and this is $(uname -r)" "boot a newer kernel"
    need_space /usr/bin "$installed_kib"
    [ "$1" = upgrade ] || need_space $data $data_kib_min
}

has_systemd() { [ -d /run/systemd/system ]; }

reload_units() {
    if has_systemd; then systemctl daemon-reload || true; fi
}

may_restart() { [ ! -x /usr/sbin/policy-rc.d ] || /usr/sbin/policy-rc.d $unit restart || [ $? = 104 ]; }

# The data folder that the configuration names, as `swell join` writes it.
configured_data() {
    named=$(sed -n "s,^data *= *[\"']\(/[^\"']*\).*,\1,p" $config 2>/dev/null) || true
    echo "${named:-$data}"
}

# Whether the machine has joined a fleet, and has not run `swell leave` since.
is_member() {
    own_data=$(configured_data)
    [ ! -e "$own_data/left" ] && { [ -e "$own_data/identity.key" ] || [ -e "$own_data/join.json" ]; }
}

after_install() {
    # `swell join` edits this file. If the package owned it, upgrades would ask about the changes.
    if [ ! -e $config ] && [ ! -L $config ]; then
        (umask 022 && { printf '%s\n\n' "$dns_setting" && swell default-config; } >$config.new)
        mv $config.new $config
    fi
    reload_units
    if has_systemd && [ "$(systemctl show --value --property MainPID $unit)" != 0 ]; then
        # `systemctl restart` would stop services. After SIGHUP they run on, and Restart=always starts the next agent.
        if may_restart && systemctl kill --signal=HUP --kill-who=main $unit; then
            echo "groundswell: the agent restarts; its services keep running"
        else
            echo "groundswell: the old agent still runs; to restart it: systemctl kill -s HUP --kill-who=main $unit"
        fi
    elif is_member; then
        echo "groundswell: the agent is not running; to start it: systemctl enable --now $unit"
        echo "groundswell: to take this machine out of its fleet instead: swell leave"
    else
        echo "groundswell: to start, run the \`swell join\` line that \`swell fleet init\` or \`swell fleet token\` prints"
    fi
}

before_remove() {
    if has_systemd; then systemctl stop $unit groundswell-firewall.service || true; fi
    if command -v systemctl >/dev/null; then systemctl --quiet disable $unit || true; fi
}

remove_config() {
    # After a reinstallation a default file would allow no component, so the agent would stop all services. And
    # `swell leave` would look for them in the usual data folder.
    if is_member; then return; fi
    rm -f $config $config.new
    rmdir /etc/groundswell 2>/dev/null || true
}

after_remove() {
    # What an agent leaves that was killed, or that has told systemd-resolved.
    if grep -qsx 'nameserver 169.254.53.53' /etc/resolv.conf; then
        others=$(grep -vx 'nameserver 169.254.53.53' /etc/resolv.conf) || true
        printf '%s\n' "$others" >/etc/resolv.conf || true
    fi
    nft delete table inet groundswell_dns 2>/dev/null || true
    rm -f /etc/needrestart/conf.d/groundswell.conf
    if rm /run/systemd/resolved.conf.d/groundswell.conf 2>/dev/null; then
        systemctl try-restart systemd-resolved.service || true
    fi
    reload_units
    [ ! -d "$(configured_data)" ] || echo "groundswell: $(configured_data) stays, with this machine's key and its services' data"
    for file in /etc/groundswell/* "/etc/systemd/system/$unit.d"; do
        # A purge may follow, and delete it.
        if [ "$file" = $config ] && ! is_member; then continue; fi
        [ ! -e "$file" ] || echo "groundswell: $file stays"
    done
    # Removing may be half of a reinstallation, so it ends no service. Nor can it ask: the program is gone by now.
    if has_systemd && [ -n "$(systemctl list-units --no-legend --state=running 'swell-*.service')" ]; then
        echo "groundswell: services with their own units STILL RUN, until the next boot"
    fi
    if is_member; then
        echo "groundswell: this machine has not left its fleet. To end its services, and remove their units and users,"
        echo "groundswell: install the package again, run \`swell leave\` (with --purge for the data too), and remove it"
    fi
}
