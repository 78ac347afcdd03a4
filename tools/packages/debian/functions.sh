# The package creates no node and enables no service: 'dfs-core init --system' and 'join --system' do that.
# No script deletes a node's data, or the user dfs, who owns it.

first_install=/run/dfs-package-first-install

has_systemd() {
    [ -z "${DPKG_ROOT:-}" ] && [ -d /run/systemd/system ]
}

# Prints the systemctl option that selects each running service manager: that of the system and those of its users.
managers() {
    echo --system
    systemctl list-units --plain --no-legend --state=active 'user@*.service' |
        sed -n 's/^user@\([0-9]*\)\.service.*/--user --machine=\1@/p'
}

# Runs 'systemctl ACTION' for each enabled or running service that runs the dfs-core of this package.
# A service that fails must not fail the installation.
for_each_service() {
    managers | while read -r manager; do
        # shellcheck disable=SC2086
        for unit in $(services $manager); do
            systemctl $manager "$1" "$unit" </dev/null || true
        done
    done
}

services() {
    {
        systemctl "$@" list-units --plain --no-legend --type=service --state=active,activating
        systemctl "$@" list-unit-files --plain --no-legend --type=service --state=enabled
    } </dev/null 2>/dev/null | awk '$1 !~ /@\./ { print $1 }' | sort -u |
        xargs -r -d '\n' systemctl "$@" show --property=Id,ExecStart -- 2>/dev/null |
        awk -v RS= '/path=\/usr\/(lib\/dfs\/)?bin\/dfs-core / && match($0, /(^|\n)Id=[^\n]*/) {
            id = substr($0, RSTART, RLENGTH); sub(/\n?Id=/, "", id); print id
        }'
}
