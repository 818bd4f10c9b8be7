# Builds dnf's repository, on a machine. Arguments: the programs in /mnt/shared that get a package.
cd /mnt/shared

# Builds a package from the rest of its spec on stdin: NAME VERSION
build() {
    printf 'Name: %s\nVersion: %s\nRelease: 1\nSummary: lab\nLicense: none\nAutoReqProv: no\n' "$1" "$2" >/tmp/spec
    cat >>/tmp/spec
    rpmbuild -bb --quiet --define '_rpmdir /mnt/shared/rpms' --define '_binary_payload w.ufdio' \
        --define '__os_install_post %{nil}' --define 'debug_package %{nil}' \
        --define '_build_id_links none' /tmp/spec
}

# rpm knows nothing of Debian's packages, so an empty package stands for them
build debian 13 <<END
$(rpm --query --requires --package ./*.rpm | sed '/^rpmlib(/d; /^config(/d; s/^/Provides: /')
%description
%files
END

# Caddy's real package has a service too, which is not enabled
for name; do
    build "$name" "$("./$name" version | grep -o '[0-9][0-9.]*' | head -n 1)" <<END
%description
%install
install -D /mnt/shared/$name %{buildroot}/usr/bin/$name
mkdir -p %{buildroot}/usr/lib/systemd/system
printf '[Service]\nExecStart=false\n[Install]\nWantedBy=multi-user.target\n' >%{buildroot}/usr/lib/systemd/system/$name.service
%files
/usr/bin/$name
/usr/lib/systemd/system/$name.service
END
done
createrepo_c --quiet rpms
