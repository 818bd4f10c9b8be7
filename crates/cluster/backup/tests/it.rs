//! Backups with files, beside the program `age`. `fleetctl/tests/cli/cluster-backup-encrypted.txt` has the
//! messages.
#![allow(clippy::disallowed_methods, clippy::unwrap_used)]

use std::fs;
use std::path::Path;
use std::process::Command;

use backup::{Backup, Identity, Output, Recipient, Writer, parse_key_file};
use model::content::{Content, Part};

const RECORDS: &[u8] = b"the records";
const MANIFEST: &[u8] = b"a manifest";
/// age encrypts chunks of this size.
const CHUNK: usize = 64 << 10;

fn shell(directory: &Path, command: &str) -> Vec<u8> {
    let mut shell = Command::new("sh");
    let output = shell
        .args(["-ec", command])
        .current_dir(directory)
        .output()
        .unwrap();
    assert!(output.status.success(), "{command}: {output:?}");
    output.stdout
}

fn contents() -> [Vec<u8>; 4] {
    [2 * CHUNK + 1, 0, 7, CHUNK].map(|size| (0..size).map(|it| (it % 251) as u8).collect())
}

fn write(recipients: &[Recipient]) -> Vec<u8> {
    let mut file = Vec::new();
    let mut output = Output::new(&mut file, recipients).unwrap();
    let mut writer = Writer::new(&mut output, RECORDS).unwrap();
    for bytes in &contents() {
        let (content, offset) = (Content::of(bytes), 0);
        writer
            .add_part(Part {
                content,
                offset,
                bytes,
            })
            .unwrap();
    }
    writer.add_manifest(MANIFEST).unwrap();
    writer.finish().unwrap();
    output.finish().unwrap();
    file
}

#[test]
fn age_and_fleetctl_read_each_others_files_and_damage_is_found() {
    if !testkit::host::has_programs(&["age", "age-keygen"]) {
        return;
    }
    let directory = tempfile::tempdir().unwrap();
    let directory = directory.path();
    let text = |command| String::from_utf8(shell(directory, command)).unwrap();
    let identities: Vec<Identity> = parse_key_file(&text("age-keygen | tee key")).unwrap();
    let recipients = parse_key_file(&text("age-keygen | age-keygen -y; age-keygen -y key"));
    let (plain, encrypted) = (write(&[]), write(&recipients.unwrap()));
    fs::write(directory.join("ours"), &encrypted).unwrap();
    assert!(shell(directory, "age -d -i key ours | tee plain") == plain);
    shell(
        directory,
        "age -e -i key plain >theirs; age -e -a -i key plain >armored",
    );

    for name in ["plain", "ours", "theirs", "armored"] {
        let mut backup = Backup::open(&directory.join(name), &identities).unwrap();
        assert_eq!(backup.records, RECORDS);
        assert_eq!(backup.manifests, [Content::of(MANIFEST)]);
        assert_eq!(backup.manifest(backup.manifests[0]).unwrap(), MANIFEST);
        // an upload reads in any order, and may continue in the middle
        let contents = contents();
        for bytes in contents.iter().rev().chain(&contents) {
            for offset in [bytes.len() / 2, 0] {
                let mut part = vec![0; bytes.len() - offset];
                let digest = Content::of(bytes).digest;
                backup.read(&digest, offset as u64, &mut part).unwrap();
                assert!(part == bytes[offset..], "{name}: {} bytes", bytes.len());
            }
        }
    }

    let mut changed = encrypted.clone();
    changed[2 * CHUNK] ^= 1;
    let cut = [30, CHUNK, encrypted.len() - 1].map(|size| encrypted[..size].to_vec());
    for damaged in cut.into_iter().chain([changed]) {
        fs::write(directory.join("damaged"), damaged).unwrap();
        let error = Backup::open(&directory.join("damaged"), &identities).err();
        assert_eq!(
            error.unwrap().to_string(),
            "the backup is damaged or incomplete"
        );
    }
}

#[test]
fn another_file_is_refused_after_its_first_bytes() {
    let error = Backup::open(Path::new("/dev/zero"), &[]).err().unwrap();
    assert!(error.to_string().starts_with("the file is not a backup"));
}
