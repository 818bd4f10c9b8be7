//! The files of machines and users.

use std::fs;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use std::path::Path;

use identity::{Authority, Error, KeyPair, MachineIdentity, UserFile};

fn identity() -> MachineIdentity {
    MachineIdentity {
        ca: "-----BEGIN CERTIFICATE-----\nca\n".to_owned(),
        certificate: "-----BEGIN CERTIFICATE-----\nmachine\n".to_owned(),
        key: "-----BEGIN PRIVATE KEY-----\nkey\n".to_owned(),
        members: vec!["10.0.0.1:7443".to_owned(), "[fd00::1]:7443".to_owned()],
        new_authority_key: Some("authority\n".to_owned()),
        is_new_member: false,
    }
}

fn mode(path: &Path) -> u32 {
    fs::metadata(path).unwrap().permissions().mode() & 0o777
}

#[test]
fn only_the_owner_can_read_an_identity() {
    let state = tempfile::tempdir().unwrap();
    let directory = state.path().join("fleet/identity");
    assert_eq!(MachineIdentity::load(&directory).unwrap(), None);
    identity().save(&directory).unwrap();
    assert_eq!(MachineIdentity::load(&directory).unwrap(), Some(identity()));
    assert_eq!(mode(&directory), 0o700);
    for file in fs::read_dir(&directory).unwrap() {
        assert_eq!(mode(&file.unwrap().path()), 0o600);
    }
}

#[test]
fn saving_replaces_the_whole_identity() {
    let state = tempfile::tempdir().unwrap();
    let directory = state.path().join("identity");
    identity().save(&directory).unwrap();
    // what an interrupted save leaves behind
    fs::create_dir(state.path().join("identity.new")).unwrap();
    let member = MachineIdentity {
        new_authority_key: None,
        is_new_member: false,
        ..identity()
    };
    member.save(&directory).unwrap();
    assert_eq!(MachineIdentity::load(&directory).unwrap(), Some(member));
    assert_eq!(fs::read_dir(state.path()).unwrap().count(), 1);
    for _ in 0..2 {
        MachineIdentity::remove(&directory).unwrap();
        assert_eq!(fs::read_dir(state.path()).unwrap().count(), 0);
    }
}

#[test]
fn a_damaged_identity_is_named_with_a_remedy() {
    let state = tempfile::tempdir().unwrap();
    let directory = state.path().join("identity");
    identity().save(&directory).unwrap();
    fs::write(directory.join("machine.key"), "").unwrap();
    let error = MachineIdentity::load(&directory).unwrap_err().to_string();
    assert!(error.contains("machine.key is damaged"), "{error}");
    assert!(error.contains("fleetctl cluster join"), "{error}");
}

#[test]
fn certificates_are_restored_and_a_lost_key_is_named() {
    let state = tempfile::tempdir().unwrap();
    let directory = state.path().join("identity");
    let machine = model::MachineId::parse("0123456789abcdef").unwrap();
    let identity = MachineIdentity::of_first_member(&machine, None).unwrap();
    for file in ["ca.pem", "machine.pem", "members"] {
        identity.save(&directory).unwrap();
        fs::remove_file(directory.join(file)).unwrap();
        MachineIdentity::restore_certificates(&directory, &identity.ca, &identity.certificate)
            .unwrap();
        let restored = MachineIdentity::load(&directory).unwrap();
        assert_eq!(restored.as_ref(), Some(&identity), "{file}");
    }
    let half = &identity.key[..identity.key.len() / 2];
    fs::write(directory.join("machine.key"), half).unwrap();
    let error = MachineIdentity::check(&directory).unwrap_err().to_string();
    assert!(
        error.contains("machine.key is damaged or missing"),
        "{error}"
    );
}

#[test]
fn the_authority_key_can_be_removed_twice() {
    let state = tempfile::tempdir().unwrap();
    let directory = state.path().join("identity");
    identity().save(&directory).unwrap();
    for _ in 0..2 {
        MachineIdentity::remove_authority_key(&directory).unwrap();
        let loaded = MachineIdentity::load(&directory).unwrap().unwrap();
        assert_eq!(loaded.new_authority_key, None);
    }
}

#[test]
fn user_files_are_private() {
    let home = tempfile::tempdir().unwrap();
    let path = home.path().join("production.json");
    let file = UserFile {
        user: "alice".to_owned(),
        members: identity().members,
        ca: "ca".to_owned(),
        certificate: "certificate".to_owned(),
        key: "key".to_owned(),
    };
    file.save(&path, false).unwrap();
    assert!(matches!(file.save(&path, false), Err(Error::File { .. })));
    file.save(&path, true).unwrap();
    assert_eq!(mode(&path), 0o600);
    fs::set_permissions(&path, fs::Permissions::from_mode(0o640)).unwrap();
    // only root can give a file away
    let _ = std::os::unix::fs::chown(&path, Some(1234), Some(1234));
    let owner = || fs::metadata(&path).map(|it| (it.uid(), it.gid())).unwrap();
    let before = owner();
    file.save_as_successor(&path, &path).unwrap();
    assert_eq!((owner(), mode(&path)), (before, 0o640));
    assert_eq!(UserFile::load(&path).unwrap(), file);
    fs::write(&path, "{}").unwrap();
    assert!(matches!(
        UserFile::load(&path),
        Err(Error::Malformed { .. })
    ));
}

#[test]
fn certificate_and_key_of_a_ca_must_belong_together() {
    let [one, other] = [(); 2].map(|()| Authority::create().unwrap());
    let copy = Authority::from_pem(one.certificate(), one.key()).unwrap();
    assert_eq!(copy.fingerprint(), one.fingerprint());
    let mixed = Authority::from_pem(one.certificate(), other.key());
    assert!(matches!(mixed, Err(Error::KeyMismatch)));
}

#[test]
fn an_interrupted_join_continues_with_the_same_key() {
    let state = tempfile::tempdir().unwrap();
    let path = state.path().join("join.pem");
    let first = KeyPair::load_or_generate(&path).unwrap();
    let second = KeyPair::load_or_generate(&path).unwrap();
    assert_eq!(mode(&path), 0o600);
    assert_eq!(first.key, second.key);
    assert_eq!(first.certificate_request, second.certificate_request);
    fs::write(&path, "").unwrap();
    let third = KeyPair::load_or_generate(&path).unwrap();
    assert_ne!(first.key, third.key);
}
