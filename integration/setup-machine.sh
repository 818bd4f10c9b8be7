#!/bin/sh
# Installs fleet from its source: programs, units, configuration. Run it again to upgrade.
#
#   setup-machine.sh --programs DIR --unitfiles DIR [--root DIR] [--conf LINE]... [OPTION]...
#
#   --programs DIR   directory with fleetd and fleetctl
#   --unitfiles DIR  directory with the list installed-files, its files and the sample fleet.conf
#   --root DIR       install to the root file system in DIR instead of this machine's
#   --prefix DIR     directory of the files below the root, /usr/local by default
#   --conf LINE      line of fleet.conf, as in --conf metadata=disk=ssd; the lines replace an existing
#                    file. Without --conf an existing file is kept, and a new one is the sample
#   --link           hard-link the programs if possible
#   --no-docs        omit manual pages, shell completions and examples
#   --emulator COMMAND  with --only-files: runs a fleetctl for another processor
#   --enable         start fleet at boot; "fleetctl cluster init" and "join" do this too
#   --now            start or restart fleet; the cluster's units keep running
#   --only-files     install the files of a package and change nothing else
set -eu
umask 022

prefix=/usr/local
root='' programs='' unitfiles='' link='' enable='' now='' conf='' only_files='' no_docs='' emulator=''

# All files that fleet installs, except /etc/fleet/fleet.conf. Packages are made of them, too.
install_files() {
    for program in fleetd fleetctl; do
        put "$programs/$program" "bin/$program" 755
    done
    while read -r source path; do
        case $source in '' | '#'*) continue ;; esac
        [ -f "$unitfiles/$source" ] || fail "$unitfiles/$source is missing"
        # the files have the paths of a distribution's package
        sed "s|/usr/bin/fleet|$prefix/bin/fleet|g" "$unitfiles/$source" | put - "$path"
    done <"$unitfiles/installed-files"

    [ -z "$no_docs" ] || return 0
    fleetctl=$root$prefix/bin/fleetctl
    $emulator "$fleetctl" completion bash | put - share/bash-completion/completions/fleetctl
    $emulator "$fleetctl" completion zsh | put - share/zsh/site-functions/_fleetctl
    $emulator "$fleetctl" completion fish | put - share/fish/vendor_completions.d/fleetctl.fish
    $emulator "$fleetctl" man "$root$prefix/share/man/man1" >/dev/null
    put - share/doc/flotilla/fleet.conf <"$unitfiles/fleet.conf"
    for examples in examples shop; do
        [ ! -d "$unitfiles/$examples" ] || cp -R "$unitfiles/$examples" "$root$prefix/share/doc/flotilla/"
    done
}

# Replaces a file atomically, because the old program may be running: SOURCE TARGET [MODE]
put() {
    target=$root$prefix/$2
    mkdir -p "${target%/*}"
    rm -f "$target.new"
    if [ "$1" = - ]; then
        cat >"$target.new"
    else
        link_file "$1" "$target.new" || cp "$1" "$target.new"
    fi
    chmod "${3:-644}" "$target.new"
    mv -f "$target.new" "$target"
}

# With SELinux, a link would keep the label of the build directory, and systemd could not run the program.
link_file() {
    [ -n "$link" ] && ! selinuxenabled 2>/dev/null && ln "$1" "$2" 2>/dev/null
}

fail() { echo "setup-machine.sh: $*" >&2; exit 1; }

while [ $# -gt 0 ]; do
    case $1 in
    --link) link=yes; shift; continue ;;
    --no-docs) no_docs=yes; shift; continue ;;
    --enable) enable=yes; shift; continue ;;
    --now) now=yes; shift; continue ;;
    --only-files) only_files=yes; shift; continue ;;
    --programs | --unitfiles | --root | --prefix | --conf | --emulator) [ $# -ge 2 ] || fail "$1 needs a value" ;;
    *) fail "unknown option $1" ;;
    esac
    case $1 in
    --programs) programs=$2 ;;
    --unitfiles) unitfiles=$2 ;;
    --emulator) emulator=$2 ;;
    --root) root=${2%/} ;;
    --prefix) prefix=${2%/} ;;
    --conf) conf="$conf$2
" ;;
    esac
    shift 2
done
[ -n "$programs" ] || fail 'missing option: --programs DIR, the directory with fleetd and fleetctl'
[ -n "$unitfiles" ] || fail 'missing option: --unitfiles DIR, the directory with fleet.service'
[ -z "$root" ] || [ -z "$now" ] || fail '--now cannot be combined with --root'

if [ -n "$only_files" ]; then
    install_files
    exit 0
fi

# The configuration comes first: an option that this version refuses must not stop a running cluster.
mkdir -p "$root/etc/fleet"
config=$root/etc/fleet/fleet.conf
new_config=
if [ -n "$conf" ] || [ ! -e "$config" ]; then
    new_config=$config.new
    # the file may contain a password for etcd: create it so that only root can read it
    rm -f "$new_config"
    (
        umask 077
        if [ -n "$conf" ]; then printf '%s' "$conf"; else cat "$unitfiles/fleet.conf"; fi >"$new_config"
    )
fi
# fleetd 1.0.0 has no such check, and fails with another status
status=0
problems=$("$programs/fleetd" --check-config --config "${new_config:-$config}" 2>&1) || status=$?
if [ "$status" -eq 1 ]; then
    [ -z "$new_config" ] || rm -f "$new_config"
    echo "$problems" >&2
    fail "nothing was installed, because fleetd would not start with ${new_config:+the new }$config"
fi
[ "$status" -ne 0 ] || [ -z "$problems" ] || echo "$problems" >&2

install_files
[ -z "$new_config" ] || mv -f "$new_config" "$config"
systemd-sysusers --root="${root:-/}" fleet.conf

# another root needs no reload: its systemd does not run
if [ -z "$root" ]; then
    systemctl daemon-reload
    systemctl kill --signal=HUP systemd-logind.service 2>/dev/null || true
fi
[ -z "$enable" ] || systemctl --quiet --root="${root:-/}" enable fleet.socket fleet.service
[ -z "$root" ] || exit 0

if [ -n "$now" ]; then
    # A restart of the service keeps the cluster's units running, a stop would move them. systemd
    # cannot restart the socket while the service runs.
    systemctl start fleet.socket
    systemctl restart fleet.service
elif systemctl --quiet is-active fleet.service; then
    echo 'fleet is installed. To start the new version, run: systemctl restart fleet'
else
    cat <<'END'
fleet is installed. Next, run one of these commands as root:
    fleetctl cluster init                 to create a cluster with this machine
    fleetctl cluster join ADDRESS TOKEN   to join one; "fleetctl cluster token" there prints the command
END
fi
