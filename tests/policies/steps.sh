# The steps of tests/policies/run. `db` runs on web-1, which has Docker. test-1 is in staging, and the desk is no member.

db4=10.9.0.2:7000
db6='[fd09::2]:7000'

deploy_anew() { deploy --release-version "$SECONDS" "$@"; }

# as MACHINE USER ADDRESS
as() { ssh "$1" "runuser -u $2 -- curl --fail --silent --show-error --connect-timeout 2 http://$3/"; }

# from_container MACHINE COMPONENT ADDRESS: connects from a container.
from_container() { ssh "$1" "$(engine_of "$1") exec $(container_of "$1" "$2") timeout 4 wget -O- http://$3/"; }
engine_of() { if [[ $1 == pod-* ]]; then echo podman; else echo docker; fi; }
container_of() { ssh "$1" "$(engine_of "$1") ps --quiet --latest --filter label=swell.serves --filter name=swell-$2-"; }

from_guest() { ssh pod-1 "ip netns exec guest curl --fail --silent --show-error --connect-timeout 2 http://$1/"; }

admits() { says hello "$@"; }
# Both clients name the connection that failed, which tells that from a broken command.
rejects() { refuses onnect "$@"; }

# program NAME LINE...
program() {
    mkdir -p "$1"
    echo hello >"$1/index.html"
    printf '%s\n' "name = '$1'" "user = 'swell-$1'" "${@:2}" >"$1/component.toml"
}

# container NAME LINE...
container() {
    mkdir -p "$1"
    printf '%s\n' "name = '$1'" "image = 'app'" "${@:2}" >"$1/component.toml"
}

# database FROM
database() {
    program db "run = ['busybox', 'httpd', '-f', '-p', '\${PORT}']" "environment.RELEASED = '$SECONDS'" \
        "ports.sql = { address = '[::]:7000', opened_by = 'proxy', protocol = 'tcp', from = '$1' }"
    quietly deploy_anew db --ring production --class db
}

set_up() {
    local token index tool
    for index in "${!names[@]}"; do ssh "${names[index]}" ip address add "fd09::$((index + 1))/64" dev eth0 nodad; done
    token=$(found_fleet --peer web-1)
    join_machine web-1 "$token" --labels ring=production,class=db --allow containers
    join_machine pod-1 "$token" --labels ring=production --allow containers
    join_machine test-1 "$token" --labels ring=staging --allow containers
    admit_all web-1
    eventually says "3 of 3 members heard, 2 linked" swell status
    write_plan 3

    mkdir -p root/{bin,www}
    cp "$top/desk/root/usr/bin/busybox" root/bin/
    for tool in sh httpd timeout wget; do ln -s busybox root/bin/$tool; done
    echo hello >root/www/index.html
    tar -C root -cf app.tar .
    quietly docker import --change 'CMD ["sh", "-c", "trap exit TERM; httpd -f -h /www & wait"]' app.tar app

    step "a client's first migration reaches a database that was closed before"
    database 'web, box'
    program web "run = ['sleep', 'infinity']"
    quietly deploy_anew web --ring staging
    program web "run = ['sleep', 'infinity']" "hooks.migrate = ['curl', '--fail', 'http://$db4/']"
    quietly deploy_anew web --ring production
    program blog "run = ['sleep', 'infinity']"
    quietly deploy_anew blog --ring production
}

step_programs() {
    local address machine port
    step "only production's web connects"
    for address in $db4 "$db6"; do
        for machine in web-1 pod-1; do
            admits as $machine swell-web "$address"
            rejects as $machine swell-blog "$address"
        done
        rejects as test-1 swell-web "$address"
        rejects as desk root "$address"
    done
    eventually says "the application blog" swell status
    eventually says "test-1 in staging" swell status

    step "no way leads past the proxy"
    says :2 ssh web-1 "ss -Hltn 'sport >= 20000 and sport < 30000'"
    # shellcheck disable=SC2013
    for port in $(grep -oP ':\K2\d{4}' <<<"$said"); do
        admits as web-1 root "127.0.0.1:$port"
        rejects as web-1 swell-blog "127.0.0.1:$port"
        rejects as pod-1 root "10.9.0.2:$port"
        rejects as desk root "[fd09::2]:$port"
    done

    step "a range admits the desk, and updates lose none of its requests"
    database 'web, box, 10.9.0.1, fd09::1/127'
    load_start 4 "http://$db4/" "http://$db6/"
    database 'web, box, blog, 10.9.0.1, fd09::1/127'
    admits as pod-1 swell-blog $db4
    quietly ssh web-1 systemctl restart groundswell
    quietly swell rollback db --ring production --yes
    quietly swell rollout wait db
    load_stop
    rejects as pod-1 swell-blog $db4
    database 'web, box'

    step "a program binds more addresses than it was meant to"
    program wide "run = ['busybox', 'httpd', '-f', '-p', '7001']" \
        "ports.http = { address = '127.0.0.1:7001', opened_by = 'program', from = ['web'] }"
    quietly deploy_anew wide --ring production --class db
    admits as web-1 swell-web 127.0.0.1:7001
    rejects as web-1 swell-blog '[::1]:7001'
    rejects as desk root 10.9.0.2:7001
    sed -i "s/, from = .* }/ }/" wide/component.toml
    quietly deploy_anew wide --ring production --class db
    admits as web-1 swell-blog '[::1]:7001'
    rejects as desk root 10.9.0.2:7001

    step "a removed release leaves its port to others"
    quietly swell component remove wide --yes --plan plan.toml
    quietly ssh web-1 systemd-run busybox httpd -f -p 7001 -h "$PWD/wide"
    eventually admits as desk root 10.9.0.2:7001
}

step_defaults() {
    local machine
    step "a port without \`from\` admits only its environment"
    program cache "run = ['busybox', 'httpd', '-f', '-p', '7006']" "ports.http = { address = 7006, opened_by = 'program' }"
    quietly deploy_anew cache --ring production --class db
    for machine in web-1 pod-1; do admits as $machine nobody 10.9.0.2:7006; done
    rejects as test-1 root 10.9.0.2:7006
    rejects as desk root 10.9.0.2:7006

    step "a guest behind an admitted machine's NAT gets in only by its own range"
    ssh pod-1 'ip netns add guest && ip link add lxdbr0 up type veth peer name eth0 netns guest &&
        ip address add 10.77.0.1/24 dev lxdbr0 && ip -n guest address add 10.77.0.2/24 dev eth0 &&
        ip -n guest link set eth0 up && ip -n guest route add default via 10.77.0.1 &&
        echo 1 >/proc/sys/net/ipv4/ip_forward &&
        nft "table ip guests { chain out { type nat hook postrouting priority 100; ip saddr 10.77.0.0/24 masquerade; }; }"'
    rejects from_guest 10.9.0.2:7006
    rejects from_guest $db4
    database 'web, box, 10.77.0.0/24'
    eventually admits from_guest $db4
    database 'web, box'
    ssh pod-1 'nft delete table ip guests; ip link delete lxdbr0'
    quietly swell component remove cache --yes --plan plan.toml
}

step_firewall() {
    local machine
    step "the rules return after a flush"
    for machine in web-1 pod-1; do
        ssh $machine 'nft flush ruleset; nft flush ruleset'
        eventually rejects as $machine swell-blog $db4
        admits as $machine swell-web $db4
    done
    rejects as desk root $db4
    quietly ssh web-1 systemctl restart docker

    step "they hold while the agents are down"
    for machine in web-1 pod-1; do ssh $machine systemctl stop groundswell; done
    admits as pod-1 swell-web $db4
    rejects as pod-1 swell-blog $db4
    ssh web-1 systemctl start groundswell
    admits as pod-1 swell-web $db4

    step "a machine without nftables refuses a policy, and is not admitted as a client"
    ssh pod-1 'mv /usr/sbin/nft /usr/sbin/nft.away; systemctl start groundswell'
    eventually says "pod-1 cannot connect" swell status
    rejects as pod-1 root $db4
    refuses nftables deploy_anew db --ring production --class default
    [[ $said != *"rolling out"* ]] || fail "it was signed: $said"
    ssh pod-1 mv /usr/sbin/nft.away /usr/sbin/nft
    eventually refuses "did not say" says "cannot connect" swell status
    eventually admits as pod-1 swell-web $db4
}

step_containers() {
    local machine inner
    step "containers are told apart, and so is a migration's"
    container box "hooks.migrate = ['wget', '-O-', 'http://$db4/']" "ports.http = { address = 7002, inside = 80, from = 'web' }" \
        "ports.direct = { address = 7003, inside = 80, opened_by = 'program', from = 'web' }"
    quietly deploy_anew box --ring production
    container stranger
    quietly deploy_anew stranger --ring production
    for machine in web-1 pod-1; do
        admits from_container $machine box $db4
        rejects from_container $machine stranger $db4
    done

    step "a container's port is closed behind the proxy, behind NAT, and at its own address"
    for address in 10.9.0.{2,3}:{7002,7003}; do
        for machine in web-1 pod-1; do
            admits as $machine swell-web "$address"
            rejects as $machine swell-blog "$address"
            rejects from_container $machine stranger "$address"
        done
        rejects as desk root "$address"
    done
    for machine in web-1 pod-1; do
        inner=$(ssh $machine "$(engine_of $machine) inspect $(container_of $machine box)" |
            json '[*it[0]["NetworkSettings"]["Networks"].values()][0]["IPAddress"]')
        admits as $machine root "$inner"
        rejects as $machine swell-blog "$inner"
        rejects from_container $machine stranger "$inner"
    done
}

step_compose() {
    step "a service of Compose is closed to all but web and its own project"
    mkdir -p shop
    cat >shop/compose.yaml <<'END'
name: shop
services:
  cache: { image: app, restart: always, ports: ["7004:80"], x-swell: { from: [web] } }
  front: { image: app, restart: always }
END
    quietly deploy_anew shop --ring production --class db
    admits from_container web-1 shop-front cache
    for address in 10.9.0.2:7004 '[fd09::2]:7004'; do
        admits as pod-1 swell-web "$address"
        rejects as pod-1 swell-blog "$address"
        rejects as desk root "$address"
    done
}

step_firewalld() {
    local machine action address fix
    step "firewalld shuts the clients out, until the doctor's command has run"
    for machine in web-1 pod-1; do
        quietly ssh $machine 'firewall-offline-cmd --add-port=7946/tcp --add-port=7946/udp'
        quietly ssh $machine 'systemctl unmask firewalld && systemctl start firewalld'
    done
    eventually rejects as pod-1 swell-web $db4
    says firewall-cmd ssh web-1 'swell doctor --json || true'
    # shellcheck disable=SC2016
    fix=$(grep -oP 'firewall-cmd [^`]*7000[^`]*' <<<"$said") || fail "no command opens the port: $said"
    quietly ssh web-1 "$fix"
    admits as pod-1 swell-web $db4

    step "a port that firewalld opens to all keeps its policy, through a reload, a restart and a stop"
    quietly ssh web-1 firewall-cmd --permanent --add-port=7000/tcp
    for action in 'firewall-cmd --reload' 'systemctl restart firewalld && firewall-cmd --reload' 'systemctl mask --now firewalld'; do
        for machine in web-1 pod-1; do quietly ssh $machine "$action"; done
        for address in $db4 "$db6"; do
            admits as pod-1 swell-web "$address"
            rejects as pod-1 swell-blog "$address"
            rejects as test-1 swell-web "$address"
            rejects as desk root "$address"
        done
    done
}

step_unit() {
    step "a unit that starts without the agent is closed from boot on"
    printf '[Service]\nExecStart=busybox httpd -f -p 7005 -h %s\n[Install]\nWantedBy=multi-user.target\n' "$PWD/db" \
        >"$top/web-1/root/etc/systemd/system/legacy.service"
    quietly ssh web-1 systemctl enable legacy
    printf '[[component]]\nname = "legacy"\nallow = { root = true, units = ["legacy.service"] }\n' >>"$top/web-1/root/etc/groundswell/agent.toml"
    quietly ssh web-1 systemctl restart groundswell
    mkdir -p legacy
    printf '%s\n' "name = 'legacy'" "unit = 'legacy'" "ports.http = { address = 7005, from = 'web' }" >legacy/component.toml
    quietly deploy_anew legacy --ring production --class db
    ssh web-1 mv /etc/groundswell/agent.toml /root/
    reboot web-1
    eventually admits as pod-1 swell-web 10.9.0.2:7005
    rejects as desk root 10.9.0.2:7005

    step "the agent starts once its file is back, however often it has failed"
    for _ in {1..6}; do refuses failed ssh web-1 systemctl restart groundswell; done
    ssh web-1 'mv /root/agent.toml /etc/groundswell/; systemctl restart groundswell'
    eventually admits as pod-1 swell-web $db4
    rejects as desk root $db4
}

step_members() {
    step "the rules follow new addresses"
    ssh web-1 ip address add 10.8.0.2/24 dev eth0
    ssh pod-1 ip address add 10.8.0.3/24 dev eth0
    eventually admits as pod-1 swell-web 10.8.0.2:7000
    eventually rejects as pod-1 swell-blog 10.8.0.2:7000

    step "a machine that has lost its rules is told again"
    ssh pod-1 'systemctl stop groundswell; rm /var/lib/groundswell/firewall.*; nft flush ruleset; systemctl start groundswell'
    eventually says "dport 7000" ssh pod-1 nft list ruleset
    eventually admits as pod-1 swell-web $db4
    rejects as pod-1 swell-blog $db4

    step "they follow labels, and a retirement"
    quietly swell fleet enrol test-1 --labels ring=production --applications leave
    eventually admits as test-1 swell-web $db4
    rejects as test-1 nobody $db4
    quietly swell fleet retire test-1
    eventually rejects as test-1 root $db4

    step "a removed application takes its machines' access along"
    database web
    quietly swell component remove web --ring production --yes --plan plan.toml
    eventually rejects as pod-1 root $db4
    rejects as web-1 swell-web $db4
}
