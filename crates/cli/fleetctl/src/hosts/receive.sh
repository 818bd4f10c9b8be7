# Saves the $size bytes on stdin as the file "package" in a temporary working directory.
work=$(mktemp -d -p /var/tmp)
trap 'rm -r "$work"' EXIT
cd "$work"
cat >package
[ "$(wc -c <package)" -eq "$size" ] || { echo 'the file has not arrived completely' >&2; exit 1; }

# Prints the directory for programs that no package manager installs. "fleetctl cluster init" chooses
# the same.
local_programs() {
    if mkdir -p /usr/local/bin 2>/dev/null && [ -w /usr/local/bin ]; then echo /usr/local/bin; else echo /opt/bin; fi
}

# Copies a program beside its place, from where "mv" replaces it in one step: FILE DIRECTORY
stage() {
    (umask 022 && mkdir -p "$2") && install -m 755 "$1" "$2/.${1##*/}.new" && sync "$2/.${1##*/}.new"
}
