#!/bin/sh
# The host's part of `nodelink agent upgrade`, which copies this file and the package to the host.
# It is a script because it can rely on neither the old agent's features nor the new program.
#
#   start PACKAGE SHA256 SECONDS  The rollout's task. It saves the running program and its
#                                 configuration, starts the guard, and waits for the guard's report.
#   guard PACKAGE SHA256 SECONDS  A systemd service, which outlives the task and a reboot. It installs
#                                 the package, and restores the saved files unless the new supervisor
#                                 works, and the agent connects and the cluster confirms, each within
#                                 SECONDS.
#   confirm PACKAGE SHA256        The rollout's health check. That it runs proves that the cluster can
#                                 run commands through the new agent.
set -u
umask 022
PATH=/usr/sbin:/usr/bin:/sbin:/bin
script=$0 dir=${0%/*} package=$2 sha256=$3 limit=${4:-0}
work=$dir/current
trial=/run/nodelink-agent-trial
agent=nodelink-agent.service
guard=nodelink-agent-upgrade.service
stable_seconds=10 install_seconds=900 trial_seconds=150

fail() {
    echo "$*" >&2
    exit 1
}

now() { cut -d . -f 1 /proc/uptime; }
property() { systemctl show -p "$1" "$2" | cut -d = -f 2-; }
version_of() { timeout 20 "$1" --version | sed -n 's/^nodelink-agent //p'; }

guard_runs() {
    case $(property ActiveState $guard) in
        inactive | failed) return 1 ;;
    esac
}

# Only the first verdict counts, because a link cannot be created twice.
decide() { # VERDICT
    ln -s "$1" "$work/verdict" 2>/dev/null
    sync "$work"
    [ "$(readlink "$work/verdict")" = "$1" ]
}

# ---- start ---------------------------------------------------------------------------------

descends_from() { # PID
    ancestor=$$
    while [ "$ancestor" != "$1" ]; do
        ancestor=$(sed -n 's/^PPid:[[:space:]]*//p' "/proc/$ancestor/status")
        [ "${ancestor:-0}" != 0 ] || return 1
    done
}

find_agent() {
    [ "$(id -u)" = 0 ] || fail "the agent does not run as root; upgrade this host by other means"
    { [ -d /run/systemd/system ] && pid=$(property MainPID $agent) && [ "$pid" != 0 ]; } ||
        fail "systemd does not run $agent; upgrade this host by other means"
    program=$(readlink "/proc/$pid/exe" | sed 's/ (deleted)$//')
    arguments=$(tr '\0' '\n' <"/proc/$pid/cmdline" | tail -n +2)
    config=$(echo "$arguments" | sed -n -e '/^--config$/{n;p;}' -e 's/^--config=//p')
    state=$(readlink "/proc/$pid/fd/"* | sed -n 's,/link\.pid$,,p')
    descends_from "$(cat "$state/supervisor.pid")" ||
        fail "this agent is not the one that $agent runs; upgrade it by other means"
    # With other flags, the file need not be complete.
    if [ "$(echo "$arguments" | wc -l)" -le 2 ] && [ -n "$config" ]; then
        "/proc/$pid/exe" validate "$config" >/dev/null ||
            fail "$config is invalid; fix it, then upgrade again"
    fi
}

check_package() {
    [ "$(sha256sum <"$work/$package" | cut -d ' ' -f 1)" = "$sha256" ] ||
        fail "another upgrade has replaced the copied package; upgrade again"
    case $package in
        *.deb) expected=/usr/bin name=$(dpkg-deb -f "$work/$package" Package) ;;
        *.rpm) expected=/usr/bin name=$(rpm -qp --qf '%{NAME}' "$work/$package") ;;
        *)
            expected=/usr/local/bin
            name=$(tar -tzf "$work/$package") &&
                name=$(echo "$name" | sed -n 's,^\(\./\)\{0\,1\}bin/\(nodelink-agent\)$,\2,p')
            ;;
    esac
    [ "$name" = nodelink-agent ] ||
        fail "the file is damaged, or is not a package of nodelink-agent that this host can install"
    # shellcheck disable=SC3013 # every shell on a host with systemd has -ef
    [ "${program%/*}" -ef "$expected" ] ||
        fail "the agent runs $program, but this package installs to $expected; use another format"
}

save() { # SOURCE NAME PATH
    [ ! -e "$1" ] || { cp -pL "$1" "$work/saved/$2" && ln -s "$3" "$work/paths/$2"; } ||
        { rm -rf "$work/saved"; fail "can't save $3 in $work; free some disk space"; }
}

save_agent() {
    unit=$(property FragmentPath $agent)
    save "/proc/$pid/exe" program "$program"
    save "${program%/*}/nodelink-docker" docker "${program%/*}/nodelink-docker"
    save "$unit" unit "$unit"
    save "$config" config "$(readlink -f "$config")"
    [ ! -e "$state/last-working.conf" ] ||
        tail -n +2 "$state/last-working.conf" >"$work/last-working.conf" ||
        fail "can't save $state/last-working.conf in $work; free some disk space"
    ! systemctl --quiet is-enabled $agent || touch "$work/enabled" ||
        fail "can't write to $work; free some disk space"
    ln -s "$state" "$work/state" || fail "can't write to $work; free some disk space"
}

start_guard() {
    cat >"/etc/systemd/system/$guard" <<EOF &&
[Unit]
Description=Upgrade the nodelink agent, and restore it if the upgrade fails
StartLimitIntervalSec=0

[Service]
ExecStart=/bin/sh $script guard $package $sha256 $limit
Restart=on-failure
RestartSec=5s

[Install]
WantedBy=multi-user.target
EOF
        systemctl daemon-reload && systemctl --quiet enable $guard && sync &&
        systemctl start $guard && return
    remove_guard
    fail "can't create or start $guard in /etc/systemd/system; nothing was changed"
}

start() {
    find_agent
    exec 9>"$dir/lock"
    { flock -n 9 && ! guard_runs; } ||
        fail "another upgrade is in progress on this host; try again later"
    rm -rf "$work"
    mkdir -m 700 "$work" "$work/saved" "$work/paths" ||
        fail "can't create $work; free some disk space"
    ln "$dir/$package" "$work/$package" ||
        fail "the package is not on this host; run nodelink agent upgrade again"
    check_package
    echo "$sha256" >"$work/sha256" || fail "can't write to $work; free some disk space"
    save_agent
    start_guard
    while [ ! -e "$work/connected" ] && guard_runs; do sleep 1; done
    [ -e "$work/connected" ] || fail "$(cat "$work/log")"
    tail -n 1 "$work/log"
}

# ---- guard ---------------------------------------------------------------------------------

# tar deletes a file before it writes the new one, so a full disk would leave half a program. The old
# files are therefore replaced only after all new ones are on the disk.
install_archive() {
    mkdir "$work/unpacked" && tar -C "$work/unpacked" -xzf "$work/$package" &&
        (cd "$work/unpacked" && find . ! -type d) >"$work/files" || return
    while read -r file; do
        mkdir -p "/usr/local/${file%/*}" &&
            cp -Pp "$work/unpacked/$file" "/usr/local/$file.upgrading" || return
    done <"$work/files"
    sync -f /usr/local/bin || return
    while read -r file; do
        mv -f "/usr/local/$file.upgrading" "/usr/local/$file" || return
    done <"$work/files"
}

remove_unpacked() {
    rm -rf "$work/unpacked"
    [ -e "$work/files" ] || return 0
    while read -r file; do rm -f "/usr/local/$file.upgrading"; done <"$work/files"
}

install_package() {
    export DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1
    case $package in
        *.deb)
            set -- apt-get install -qq --reinstall --allow-downgrades --no-remove \
                --no-install-recommends -o APT::Sandbox::User=root -o Dpkg::Use-Pty=0 \
                -o DPkg::Lock::Timeout=300 -o Dpkg::Options::=--force-confold
            ;;
        *.rpm) set -- rpm -U --replacepkgs --oldpackage ;;
        *)
            install_archive
            return
            ;;
    esac
    timeout $install_seconds "$@" "$work/$package" >"$work/install.log" 2>&1 && return
    tail -n 20 "$work/install.log"
    return 1
}

# Every version of the agent writes this file when the cluster has accepted its connection.
epoch() { cksum "$work/state/epoch" 2>/dev/null; }

# Succeeds when one process of the agent has connected and then stayed alive. Sets `pid`.
restart_agent() {
    systemctl daemon-reload
    systemctl stop $agent
    seen=$(epoch) deadline=$(($(now) + limit))
    systemctl reset-failed $agent 2>/dev/null
    systemctl start --no-block $agent
    while [ "$(now)" -lt $deadline ]; do
        sleep 1
        [ "$(epoch)" != "$seen" ] || continue
        pid=$(property MainPID $agent)
        sleep $stable_seconds
        [ "$pid" = 0 ] || [ "$(property MainPID $agent)" != "$pid" ] || return 0
        seen=$(epoch)
    done
    return 1
}

# A busy host keeps its old supervisor, so the new one is tried in a directory of its own. With a
# program that has no self-test, this shows only that the supervisor starts.
try_supervisor() {
    if timeout 20 "$program" --help | grep -q selftest; then
        set -- selftest $trial
    else
        set -- supervisor --state-dir $trial --supervisor-idle-exit 1s --log-level error
    fi
    rm -rf $trial
    timeout -k 10 $trial_seconds "$program" "$@" >/dev/null
}

spare_of() { # NAME
    path=$(readlink "$work/paths/$1")
    echo "${path%/*}/.${path##*/}.saved"
}

# A second link keeps each old file on its own disk, so that restoring it needs no free space.
link_spares() {
    for name in program docker unit; do
        [ ! -e "$work/saved/$name" ] ||
            ln -f "$(readlink "$work/paths/$name")" "$(spare_of $name)" 2>/dev/null
    done
}

remove_temporary_files() {
    for name in program docker unit; do
        [ ! -L "$work/paths/$name" ] || rm -f "$(spare_of $name)"
    done
    remove_unpacked
    rm -rf $trial
}

# If this fails, systemd runs the guard again.
put_back() { # NAME
    path=$(readlink "$work/paths/$1") spare=$(spare_of "$1")
    if cmp -s "$work/saved/$1" "$path"; then
        chmod "$(stat -c %a "$work/saved/$1")" "$path"
    elif cmp -s "$work/saved/$1" "$spare"; then
        mv -f "$spare" "$path" || fail "can't restore $path"
    elif ! { cp -p "$work/saved/$1" "$path.restoring" && sync "$path.restoring" &&
        mv -f "$path.restoring" "$path"; }; then
        rm -f "$path.restoring"
        fail "can't restore $path"
    fi
    sync "${path%/*}/" || fail "can't restore $path"
}

# The file may have been edited since the agent last started, and be the cause of the failure.
# A restored 0.4.0 agent would stay offline, because it does not undo an edit that cannot connect.
try_last_working_config() {
    [ -e "$work/last-working.conf" ] && [ -e "$work/saved/config" ] &&
        ! cmp -s "$work/last-working.conf" "$work/saved/config" || return 1
    config=$(readlink "$work/paths/config")
    cat "$work/last-working.conf" >"$config"
    if restart_agent; then
        cp -p "$work/saved/config" "$config.rejected"
        echo "restored the last working configuration; the newer file is now $config.rejected"
        return
    fi
    put_back config
    restart_agent
}

remove_guard() {
    systemctl --quiet disable $guard
    rm -f "/etc/systemd/system/$guard"
    systemctl daemon-reload
}

# Exits, unless the cluster has confirmed the upgrade in the meantime.
restore() { # REASON
    decide restored || [ ! -L "$work/verdict" ] || return 0
    remove_unpacked
    echo "upgrade failed: $1"
    for saved in "$work/saved/"*; do put_back "${saved##*/}"; done
    remove_temporary_files
    [ ! -e "$work/enabled" ] || systemctl --quiet enable $agent
    echo "restored version $old and its configuration"
    restart_agent || try_last_working_config ||
        echo "the restored agent has not connected yet; see: journalctl -u $agent"
    remove_guard
    exit 0
}

upgrade() {
    program=$(readlink "$work/paths/program")
    link_spares
    install_package || restore "the package could not be installed"
    # tar and rpm do not flush their files. A power loss after the confirmation could otherwise
    # leave an empty program, and no guard to restore the old one.
    sync -f "${program%/*}" || restore "the new program could not be written to disk"
    new=$(version_of "$program")
    [ -n "$new" ] || restore "the new program does not run"
    restart_agent ||
        restore "version $new did not connect and stay up within ${limit}s; see: journalctl -u $agent"
    [ "$(readlink "/proc/$pid/exe")" = "$program" ] || restore "$agent does not run $program"
    try_supervisor || restore "the supervisor of version $new does not work"
    echo "upgraded from $old to $new"
    echo "$pid" >"$work/connected"
    deadline=$(($(now) + limit))
    while [ ! -L "$work/verdict" ] && [ "$(now)" -lt $deadline ]; do sleep 1; done
    restore "the cluster could not run a command through version $new within ${limit}s"
}

guard() {
    exec >>"$work/log" 2>&1
    old=$(version_of "$work/saved/program")
    if mkdir "$work/started" 2>/dev/null; then
        sync "$work"
        upgrade
    else
        restore "it was interrupted, for example by a reboot"
    fi
    remove_temporary_files
    remove_guard
    # shellcheck disable=SC3013 # every shell on a host with systemd has -ef
    [ ! "$dir/$package" -ef "$work/$package" ] || rm "$dir/$package"
    rm -rf "${work:?}/$package" "$work/saved"
}

# ---- confirm -------------------------------------------------------------------------------

confirm() {
    { [ "$(cat "$work/sha256")" = "$sha256" ] && [ -e "$work/connected" ]; } ||
        fail "another upgrade has started on this host"
    [ -L "$work/verdict" ] || [ "$(property MainPID $agent)" = "$(cat "$work/connected")" ] ||
        fail "the new agent has restarted since it connected; see: journalctl -u $agent"
    decide confirmed || fail "$(cat "$work/log")"
    while guard_runs; do sleep 1; done
}

case $1 in
    start) start ;;
    guard) guard ;;
    confirm) confirm ;;
    *) fail "unknown step '$1'; valid steps are start, guard and confirm" ;;
esac
