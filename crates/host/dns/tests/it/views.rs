//! Which units share the addresses of the relay, and which servers they may reach.

use dns::{AddressFilter, NameFiles, View};
use unitfile::UnitName;

fn in_namespace(name: impl Into<String>) -> View {
    View {
        namespace: Some(name.into()),
        ..View::default()
    }
}

#[test]
fn a_view_keeps_its_addresses_while_a_unit_has_it() {
    let directory = tempfile::tempdir().unwrap();
    let files = NameFiles::new(directory.path());
    let unit = |name: &str| UnitName::parse(&format!("{name}.service")).unwrap();
    let set = |name, view: View| files.set_view(&unit(name), &view).unwrap();
    let (first, plain) = (set("a", in_namespace("one")), set("b", View::default()));
    assert_ne!(first.addresses, plain.addresses);
    // more views come and go than there are addresses
    for number in 0..520 {
        let passing = set("c", in_namespace(number.to_string())).addresses;
        assert!(passing != first.addresses && passing != plain.addresses);
    }
    assert_eq!(set("d", in_namespace("one")).addresses, first.addresses);

    // the link is down, and only a namespace must not ask the machine's servers
    let read = |path| std::fs::read_to_string(path).unwrap();
    assert!(read(&first.resolv_conf).contains("nameserver 169.254.152.1\n"));
    assert!(!read(&plain.resolv_conf).contains("169.254.152."));
    files.remove_view(&unit("a")).unwrap();
    assert!(!files.has_view(&unit("a")) && files.has_view(&unit("d")));
}

#[test]
fn filters_mean_what_they_mean_to_systemd() {
    for (allowed, denied, server, is_permitted) in [
        (&["localhost"][..], &[][..], "10.0.0.53", true),
        (&["localhost"], &["any"], "10.0.0.53", false),
        (&["localhost"], &["any"], "127.0.0.53", true),
        (&["bad 10.0.0.0/8"], &["any"], "10.0.0.53", true),
        (&["10.0.0.53", ""], &["any"], "10.0.0.53", false),
        (&["0.0.0.0/0"], &["any"], "fd00::53", false),
        (&["fd00::/8"], &["any"], "fd00::53", true),
        (&[], &["10.0.0.52/31"], "10.0.0.53", false),
        (&[], &["10.0.0.52", "10.0.0.0/33"], "10.0.0.53", true),
    ] {
        let mut filter = AddressFilter::default();
        filter.add(allowed.iter().copied(), denied.iter().copied());
        let found = filter.permits(server.parse().unwrap());
        assert_eq!(found, is_permitted, "{allowed:?} {denied:?} {server}");
    }
}
