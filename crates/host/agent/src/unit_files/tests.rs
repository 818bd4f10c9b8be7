#![allow(clippy::unwrap_used)]

use std::fs;

use super::*;

struct TestFiles {
    files: UnitFiles,
    _directory: tempfile::TempDir,
}

fn test_files() -> TestFiles {
    let directory = tempfile::tempdir().unwrap();
    let directories = Directories::in_directory(directory.path());
    TestFiles {
        files: UnitFiles::open(directories, true).unwrap(),
        _directory: directory,
    }
}

impl UnitFiles {
    fn write_version(&self, version: &Version) -> Result<bool, FileError> {
        self.write(&Contents {
            version,
            credentials: &Credentials::new(),
            generated: None,
        })
    }
}

fn unit(name: &str) -> UnitName {
    UnitName::parse(name).unwrap()
}

fn service(command: &str) -> UnitFile {
    UnitFile::parse(format!("[Service]\nExecStart={command}\n").as_bytes()).unwrap()
}

fn version(name: &UnitName, file: &UnitFile) -> Arc<Version> {
    Version::new(name, file.hash(), Arc::new(file.clone()))
}

#[test]
fn written_file_is_found_again() {
    let TestFiles { files, _directory } = test_files();
    let (web, file) = (unit("web.service"), service("/bin/true"));
    files.write_version(&version(&web, &file)).unwrap();
    files.mark_launched(&web).unwrap();
    let expected = Found {
        file: FileState::Present(version(&web, &file)),
        phase: Phase::Launched,
        ..Found::default()
    };
    assert_eq!(files.scan().unwrap()[&web], expected);
    let text = fs::read_to_string(files.path(&web)).unwrap();
    assert_eq!(text, file.to_string());
    files.remove(&web).unwrap();
    assert!(files.scan().unwrap().is_empty());
    assert!(!files.path(&web).exists());
}

#[test]
fn unmanaged_file_is_neither_overwritten_nor_removed() {
    let TestFiles { files, _directory } = test_files();
    let ssh = unit("ssh.service");
    fs::write(files.path(&ssh), "not fleet's").unwrap();
    let error = files
        .write_version(&version(&ssh, &service("/bin/true")))
        .unwrap_err();
    let message = "ssh.service already exists and is not managed by fleet";
    assert!(error.to_string().ends_with(message), "{error}");
    files.remove(&ssh).unwrap();
    let text = fs::read_to_string(files.path(&ssh)).unwrap();
    assert_eq!(text, "not fleet's");
    assert!(files.scan().unwrap().is_empty());
}

#[test]
fn unmanaged_unit_gets_no_credentials() {
    let TestFiles { files, _directory } = test_files();
    let ssh = unit("ssh.service");
    fs::write(files.path(&ssh), "not fleet's").unwrap();
    let contents = Contents {
        version: &version(&ssh, &service("/bin/true")),
        credentials: &[("key".to_owned(), Credential::Cluster(vec![1]))].into(),
        generated: None,
    };
    assert!(matches!(
        files.write(&contents),
        Err(FileError::NotManaged(_))
    ));
    assert!(!files.directories.credentials.exists());
    assert_eq!(files.drop_in_texts(&ssh).count(), 0);
}

#[test]
fn dangling_link_counts_as_an_unmanaged_file() {
    let TestFiles { files, _directory } = test_files();
    let web = unit("web.service");
    std::os::unix::fs::symlink("/nowhere", files.path(&web)).unwrap();
    let written = files.write_version(&version(&web, &service("/bin/true")));
    assert!(matches!(written, Err(FileError::NotManaged(_))));
}

#[test]
fn edited_file_is_kept_while_its_unit_is_launched() {
    let TestFiles { files, _directory } = test_files();
    let (web, file) = (unit("web.service"), service("/bin/true"));
    files.write_version(&version(&web, &file)).unwrap();
    fs::write(files.path(&web), "edited").unwrap();
    assert_eq!(files.scan().unwrap()[&web].file.present_hash(), None);
    files.mark_launched(&web).unwrap();
    assert_eq!(
        files.scan().unwrap()[&web].file.present_hash(),
        Some(file.hash())
    );
}

#[test]
fn file_can_be_written_after_a_crash_that_left_only_its_receipt() {
    let TestFiles { files, _directory } = test_files();
    let (web, file) = (unit("web.service"), service("/bin/true"));
    replace_file(&files.receipt_path(&web), &file.hash().to_string()).unwrap();
    let expected = Found {
        file: FileState::Uncertain(Version::new(&web, file.hash(), Arc::default())),
        ..Found::default()
    };
    assert_eq!(files.scan().unwrap()[&web], expected);
    files.write_version(&version(&web, &file)).unwrap();
    assert_eq!(
        files.scan().unwrap()[&web].file.present_hash(),
        Some(file.hash())
    );
}

#[test]
fn malformed_receipts_are_ignored() {
    let TestFiles { files, _directory } = test_files();
    let receipts = &files.directories.receipts;
    fs::write(receipts.join("web.service"), "no hash").unwrap();
    fs::write(receipts.join("not a unit"), "x").unwrap();
    fs::create_dir(receipts.join("dir.service")).unwrap();
    assert!(files.scan().unwrap().is_empty());
    assert!(receipts.join("web.service").exists());
}

#[test]
fn credentials_of_the_machine_are_named_with_their_paths() {
    let TestFiles { files, _directory } = test_files();
    let received = files
        .directories
        .credentials
        .with_file_name("system-credentials");
    fs::write(received, "hypervisor.key\n").unwrap();
    let system = files.find_machine_credential("hypervisor.key").unwrap();
    assert_eq!(files.find_machine_credential("other.key"), None);
    let credentials = BTreeMap::from([
        ("hypervisor.key".to_owned(), Credential::Machine(system)),
        (
            "own.key".to_owned(),
            Credential::Machine("/etc/credstore/own.key".into()),
        ),
    ]);
    let web = unit("web.service");
    assert!(files.write_credentials(&web, &credentials).unwrap());
    let drop_in = files.drop_in_path(&web, drop_in::DropIn::Runtime("zz-fleet-credentials.conf"));
    let text = fs::read_to_string(drop_in).unwrap();
    let expected = "LoadCredential=hypervisor.key:hypervisor.key\n\
                    LoadCredential=own.key:/etc/credstore/own.key\n";
    assert!(text.ends_with(expected), "{text}");
}

#[test]
fn fenced_unit_is_never_without_its_drop_in() {
    let TestFiles { files, _directory } = test_files();
    let db = unit("db.service");
    let fenced = "[Service]\nExecStart=/bin/true\n[X-Fleet]\nFence=yes\n";
    let fenced = UnitFile::parse(fenced.as_bytes()).unwrap();
    let drop_in = files
        .directories
        .units
        .join("db.service.d/zz-fleet-fence.conf");
    assert!(files.write_version(&version(&db, &fenced)).unwrap());
    assert!(drop_in.exists() && !files.has_token(&db));
    assert!(
        !files
            .write_version(&version(&db, &service("/bin/true")))
            .unwrap()
    );
    assert!(!drop_in.exists());

    // 1.0.0 writes it at the first start
    files.write_version(&version(&db, &fenced)).unwrap();
    fs::remove_file(&drop_in).unwrap();
    assert!(files.migrate().unwrap() && drop_in.exists());
    assert!(!files.migrate().unwrap() && drop_in.exists());
    files.remove(&db).unwrap();
    assert!(!drop_in.parent().unwrap().exists());

    // 1.0.0 leaves it behind when it removes the unit
    fs::create_dir(drop_in.parent().unwrap()).unwrap();
    fs::write(&drop_in, "").unwrap();
    assert!(files.migrate().unwrap());
    assert!(!drop_in.parent().unwrap().exists());
}

#[test]
fn the_migration_updates_the_drop_in_for_the_names_and_frees_the_aliases() {
    let TestFiles { files, _directory } = test_files();
    let (web, command) = (unit("web.service"), "/usr/bin/docker run --name web nginx");
    files
        .write_version(&version(&web, &service(command)))
        .unwrap();
    assert!(!files.migrate().unwrap());

    let drop_in = drop_in::DropIn::Lasting("zz-fleet-names.conf");
    let earlier = format!(
        "[Unit]\nWants=fleet-names-link.service\n[Service]\nExecStart=\nExecStart={command}\n"
    );
    files.write_drop_in(&web, drop_in, &earlier).unwrap();
    let runtime_units = &files.directories.runtime_units;
    let alias = runtime_units.join("fleet-names-link.service");
    std::os::unix::fs::symlink("fleet:names-link.service", &alias).unwrap();
    assert!(files.migrate().unwrap() && !alias.is_symlink());
    let text = fs::read_to_string(files.drop_in_path(&web, drop_in)).unwrap();
    assert!(text.contains("Wants=fleet:names-link.service\n"), "{text}");
    assert!(text.contains(model::container::MARK), "{text}");
    assert!(!files.migrate().unwrap());
}

/// `/var/lib/fleet` was deleted, or its disk was replaced.
#[test]
fn lost_receipts_are_restored_but_the_machines_own_files_stay_its_own() {
    let TestFiles { files, _directory } = test_files();
    let file = service("/bin/true");
    let [web, edited, started, deleted] = [
        "web.service",
        "edited.service",
        "started.service",
        "deleted.service",
    ]
    .map(unit);
    for name in [&web, &edited, &started, &deleted] {
        files.write_version(&version(name, &file)).unwrap();
    }
    files.mark_launched(&started).unwrap();
    for name in [&edited, &started] {
        fs::write(files.path(name), "edited").unwrap();
    }
    fs::remove_file(files.path(&deleted)).unwrap();
    fs::write(files.path(&unit("own.service")), file.to_string()).unwrap();
    fs::remove_dir_all(&files.directories.receipts).unwrap();

    let files = UnitFiles::open(files.directories.clone(), true).unwrap();
    let found = files.scan().unwrap();
    let names: Vec<&UnitName> = found.keys().collect();
    assert_eq!(names, [&started, &web]);
    assert_eq!(found[&web].file.present_hash(), Some(file.hash()));
    assert_eq!(found[&started].file.present_hash(), Some(file.hash()));
    for own in [edited, unit("own.service")] {
        files.remove(&own).unwrap();
        assert!(files.path(&own).exists());
    }
}

/// Version 1.0 made no copies of its receipts.
#[test]
fn started_units_of_an_earlier_version_are_found_without_their_receipts() {
    let TestFiles { files, _directory } = test_files();
    let (web, other, file) = (
        unit("web.service"),
        unit("other.service"),
        service("/bin/true"),
    );
    files.write_version(&version(&web, &file)).unwrap();
    files.write_version(&version(&other, &file)).unwrap();
    files.mark_launched(&web).unwrap();
    fs::remove_dir_all(files.directories.units.join(".fleet-units")).unwrap();
    let upgraded = UnitFiles::open(files.directories.clone(), true).unwrap();
    assert_eq!(upgraded.scan().unwrap().len(), 2);

    fs::remove_dir_all(files.directories.units.join(".fleet-units")).unwrap();
    fs::remove_dir_all(&files.directories.receipts).unwrap();
    let files = UnitFiles::open(files.directories.clone(), true).unwrap();
    assert_eq!(
        files.scan().unwrap()[&web].file.present_hash(),
        Some(file.hash())
    );
    assert_eq!(files.scan().unwrap().len(), 1);
}

#[test]
fn file_can_be_removed_while_its_receipt_is_missing() {
    let TestFiles { files, _directory } = test_files();
    let web = unit("web.service");
    files
        .write_version(&version(&web, &service("/bin/true")))
        .unwrap();
    fs::remove_dir_all(&files.directories.receipts).unwrap();
    files
        .write_version(&version(&web, &service("/bin/false")))
        .unwrap();
    fs::remove_dir_all(&files.directories.receipts).unwrap();
    files.remove(&web).unwrap();
    assert!(!files.path(&web).exists() && !files.is_managed(&web));
}
