# Run by `tests/packages/run --recipes` inside its container, beside the recipes and two revisions of the deb.
set -euo pipefail
source "$(dirname "$0")/../harness/all.sh"
name_failing_lines

# yaml FILE EXPRESSION
yaml() { python3 -c "import shlex, sys, yaml; it = yaml.safe_load(sys.stdin); print($2)" <"$1"; }
checksum() { sha256sum "$1" | cut -d' ' -f1; }

dpkg-deb --extract 1.deb unpacked
token=$(PATH=$PWD/unpacked/usr/bin:$PATH found_fleet)
url=http://127.0.0.1:8000
quietly systemd-run python3 -m http.server --bind 127.0.0.1 --directory "$PWD" 8000
eventually curl --fail $url

step "the commands of cloud-init's recipe"
first_boot() {
    sed "s|@TOKEN@|$token|; s|@PACKAGE_URL@|$url/1.deb|; s|@PACKAGE_SHA256@|$1|" cloud-init.yaml >user-data
    yaml user-data 'it["write_files"][0]["content"]' >"$(yaml user-data 'it["write_files"][0]["path"]')"
    sh -c "$(yaml user-data 'shlex.join(it["runcmd"][0])')"
}
refuses "did NOT match" first_boot "$(checksum 2.deb)"
[ ! -e /usr/bin/swell ]
quietly first_boot "$(checksum 1.deb)"
eventually says production swell fleet admit
quietly apt-get purge --yes groundswell
rm -r /var/lib/groundswell

step "an image for cloning has no key"
quietly apt-get install --yes ./1.deb
quietly swell join "$token" --no-start
[ ! -e /var/lib/groundswell/identity.key ]
says enabled systemctl is-enabled groundswell
refuses inactive systemctl is-active groundswell
quietly apt-get purge --yes groundswell
rm -r /var/lib/groundswell

step "Ansible"
play() {
    ansible-playbook --inventory localhost, --connection local ansible.yaml -e "swell_package=$PWD/$1" "${@:2}" \
        -e '{"swell_labels": {"zone": "a", "ring": "b"}, "swell_components": ["web"], "swell_peers": ["127.0.0.2"]}'
}
refuses "Set SWELL_TOKEN" play 1.deb
SWELL_TOKEN=$token quietly play 1.deb --check
SWELL_TOKEN=$token says changed=3 play 1.deb -vvv
[[ $said != *"$token"* ]]
eventually admitted 1
SWELL_TOKEN=$token says changed=0 play 1.deb
SWELL_TOKEN=$token says changed=2 play 2.deb
eventually swell status

step "the publishing scripts of GitHub and GitLab, over ssh"
useradd --create-home deploy
useradd --create-home runner
ssh-keygen -q -t ed25519 -N '' -f ~runner/ssh.key
install -D -m 644 ~runner/ssh.key.pub ~deploy/.ssh/authorized_keys
echo "127.0.0.1 $(</etc/ssh/ssh_host_ed25519_key.pub)" >~runner/hosts
fleet=$(swell status --json | json 'it["node"]["fleet"]')
cp fleet/keys/release.key ~runner/
yaml github.yaml 'it["jobs"]["deploy"]["steps"][-1]["run"]' >~runner/github
yaml gitlab.yaml 'it["deploy"]["script"][0]' >~runner/gitlab
cd ~runner
chown -R runner .
job() {
    runuser -u runner -- env --chdir build SWELL_FLEET="$fleet" SWELL_AGENT=ssh://deploy@127.0.0.1 \
        SWELL_URL=$url/unpacked/usr/bin/swell SWELL_SHA256="$(checksum /usr/bin/swell)" "$@"
}
github() {
    job GITHUB_REF_NAME="$1" KNOWN_HOSTS="$(<hosts)" SSH_KEY="$(<ssh.key)" RELEASE_KEY="$(<release.key)" bash -e ../github
}
gitlab() { job CI_COMMIT_TAG="$1" KNOWN_HOSTS=../hosts SSH_KEY=../ssh.key RELEASE_KEY=../release.key sh ../gitlab; }
write_service 1.0.0 8080 'name = "web"'
# The line is the manual's, and the error names the same one.
sudoers=$(grep -o 'deploy ALL=[^`]*' /test/installing.md)
refuses "add to sudoers there: $sudoers" github v1.0.0
echo "$sudoers" >/etc/sudoers.d/deploy
quietly github v1.0.0
eventually confirmed web 1.0.0
write_service 1.1.0 8080 'name = "web"'
chown runner build
quietly gitlab v1.1.0
eventually confirmed web 1.1.0

step "sudo allows the account nothing but the bridge to this agent"
as_deploy() { runuser -u deploy -- "$@"; }
refuses "a password is required" as_deploy sudo -n /usr/bin/swell status
refuses "a password is required" as_deploy sudo -n /usr/bin/swell control-bridge --socket /test/other.sock
refuses "not allowed to set" as_deploy sudo -n SWELL_SOCKET=/test/other.sock /usr/bin/swell control-bridge

step "without any key, the account still steers that machine's services"
# shellcheck disable=SC2016
over_ssh() { job ssh-agent sh -c 'ssh-add -q ../ssh.key && swell "$@" --agent "$SWELL_AGENT"' sh "$@"; }
quietly over_ssh logs web
quietly over_ssh component stop web
refuses "" serves 127.0.0.1:8080 1.1.0
quietly over_ssh component start web
eventually serves 127.0.0.1:8080 1.1.0

step "a tag stays text"
for service in github gitlab; do
    # shellcheck disable=SC2016
    $service 'v2$(>ran)";>ran;"' &>/dev/null || true
    [ ! -e build/ran ]
done
