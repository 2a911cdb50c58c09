# `--small`: each machine has the memory of the smallest ones for rent, and no swap.

# Of 512 MB, this leaves enough for a kernel and for what has booted, which a control group does not count.
small_mib=400
memory_groups=/sys/fs/cgroup/memory$(sed -n 's/^[0-9]*:memory://p' /proc/self/cgroup)/swell-small-$$

limit_memory() {
    local name group init
    mkdir "$memory_groups" 2>/dev/null || skip "--small needs the memory controller of cgroup v1"
    trap 'machines_remove; rmdir "$memory_groups"/*/ "$memory_groups"' EXIT
    for name in "${names[@]}"; do
        group=$memory_groups/$name
        mkdir "$group"
        echo "${small_mib}M" >"$group/memory.limit_in_bytes"
        echo "${small_mib}M" >"$group/memory.memsw.limit_in_bytes"
        init=$(machine_init "$top/$name")
        pgrep --ns "$init" --nslist pid | xargs -I PID sh -c "echo PID >$group/cgroup.procs || true"
        # Its pages count for whoever reads them first.
        sync "$top/$name/root/usr/bin/swell"
        dd if="$top/$name/root/usr/bin/swell" iflag=nocache count=0 status=none
    done

    mv "$top/bin/ssh" "$top/bin/unlimited-ssh"
    install /dev/stdin "$top/bin/ssh" <<END
#!/bin/sh
for word; do
    if [ -n "\$word" ] && [ -d "$top/\$word/root" ]; then echo \$\$ >"$memory_groups/\$word/cgroup.procs" && break; fi
done
exec unlimited-ssh "\$@"
END
}

check_small() {
    local name group agent
    for name in "${names[@]}"; do
        group=$memory_groups/$name
        agent=$(pgrep --ns "$(machine_init "$top/$name")" --nslist pid --newest --full '^[^ ]*swell agent')
        grep -qx "$agent" "$group/cgroup.procs" || fail "the agent of $name has no limit"
        grep -qx 'oom_kill 0' "$group/memory.oom_control" || fail "a process of $name was killed for want of memory"
        awk -v name="$name" '$1 == "total_rss" { print name " ends with " int($2 / 2^20) " MiB of anonymous memory" }' "$group/memory.stat"
    done
}
