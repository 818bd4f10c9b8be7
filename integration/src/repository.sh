# Adds packages to a repository, with all that apt would install beside them on a new machine.
# Arguments: ROOT CACHE REPOSITORY PACKAGE...; a package is a name, or the path of a .deb.
# The host's apt downloads them for the system in ROOT. It uses none of the host's lists and locks.
set -euo pipefail
shopt -s nullglob
umask 022
root=$1 cache=$2 repository=$3
shift 3

mkdir -p "$cache"/{lists,archives,empty}/partial
cat >"$cache/apt.conf" <<END
Dir::Etc { SourceList "$root/etc/apt/sources.list"; SourceParts "/dev/null"; };
Dir::Etc { TrustedParts "$root/etc/apt/trusted.gpg.d"; Preferences "/dev/null"; PreferencesParts "/dev/null"; };
Dir::State "$cache";
Dir::State { Lists "lists"; status "$root/var/lib/dpkg/status"; };
Dir::Cache "$cache";
Dir::Cache { archives "archives"; pkgcache "pkgcache.bin"; srcpkgcache "srcpkgcache.bin"; };
APT { Install-Recommends "true"; Install-Suggests "false"; Default-Release ""; };
Acquire::Languages "none";
Debug::NoLocking "true";
#clear APT::Update;
#clear Acquire::IndexTargets::deb::DEP-11;
END
apt() { apt-get --config-file "$cache/apt.conf" --quiet=2 "$@"; }

# The cache also has the packages of other labs. With an empty one, apt names those that are needed.
add() {
    # a package may depend on a file that was offered earlier
    local own=("$repository"/own/*.deb)
    own=("${own[@]/#/--with-source=}")
    # at this level, apt explains a dependency that it cannot meet
    apt install --reinstall "${own[@]}" --quiet=1 --yes --download-only -- "$1" >&2
    apt install --reinstall "${own[@]}" --print-uris --option Dir::Cache::archives=empty -- "$1" |
        while read -r uri file _; do
            # apt would decode the %3a of an epoch in the name of a file
            [[ $uri = "'file:"* ]] || cp --reflink=auto "$cache/archives/$file" "$repository/${file//%3a/.}"
        done
}

index() {
    cd "$repository"
    dpkg-scanpackages --multiversion . >Packages.new
    mv Packages.new Packages
}
# also after a failure, because an earlier package may have replaced its file
trap index EXIT

apt update --error-on=any
# one at a time: the packages may conflict, or be versions of the same one
for package; do
    [[ $package != *.deb ]] || package=$(realpath --canonicalize-existing -- "$package")
    add "$package"
    [[ $package = *.deb ]] || continue
    name=$(dpkg-deb --show --showformat='${Package}_${Version}_${Architecture}' "$package")
    install -D --mode=644 "$package" "$repository/own/${name//:/.}.deb"
done
