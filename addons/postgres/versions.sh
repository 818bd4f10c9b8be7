# shellcheck shell=bash

# choose_version EXISTING DECLARED IS_ASSUMED INSTALLED: prints the major version of a single server.
# INSTALLED has one version on each line, the latest last. The others may be empty.
choose_version() {
    local existing=$1 declared=$2 is_assumed=$3 installed=$4
    local version=${declared:-${existing:-${installed##*$'\n'}}} needed
    if [[ $existing && $is_assumed ]] && ((version > existing)); then
        echo "the data is from PostgreSQL $existing; write $existing into the file postgres-version" >&2
        return 1
    fi
    # A rollback of the unit must not keep the database down.
    if [[ $existing ]] && ((version < existing)); then
        echo "The data is from PostgreSQL $existing, and does not return to $version" >&2
        version=$existing
    fi
    for needed in $existing "$version"; do
        if [[ -z $needed ]] || ! grep -qx "$needed" <<<"$installed"; then
            echo "install the package postgresql${needed:+-$needed}" >&2
            return 1
        fi
    done
    echo "$version"
}
