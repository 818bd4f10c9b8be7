//! The store on a real disk: transfers, restarts, damage and sweeps.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api_types::v2::MissingContent;
use file_store::{ContentStore, Error, Holding, PartReader};
use model::content::{Content, Digest, MAX_PART, PART_HEADER, Part};
use model::files::{Entry, Manifest};

const MIB: usize = MAX_PART as usize;

fn open(directory: &Path) -> Arc<ContentStore> {
    Arc::new(ContentStore::new(directory.to_owned(), 16 << 20))
}

/// A content of three parts.
fn large(byte: u8) -> Vec<u8> {
    vec![byte; 2 * MIB + 100]
}

fn part(bytes: &[u8], offset: usize) -> Part<'_> {
    let (content, offset) = (Content::of(bytes), offset as u64);
    let bytes = &bytes[offset as usize..][..content.part_length(offset)];
    Part {
        content,
        offset,
        bytes,
    }
}

fn parts(bytes: &[u8]) -> impl Iterator<Item = Part<'_>> {
    let offsets = (0..bytes.len().max(1)).step_by(MIB);
    offsets.map(|offset| part(bytes, offset))
}

/// Stores a manifest with these files. Returns its digest.
fn add(store: &ContentStore, files: &[&[u8]]) -> Digest {
    let entries = files.iter().enumerate().map(|(number, bytes)| {
        let (content, executable) = (Content::of(bytes), false);
        let entry = Entry::File {
            content,
            executable,
        };
        (number.to_string(), entry)
    });
    let manifest = Manifest::new(entries.collect()).unwrap().to_bytes();
    store.keep(Digest::of(&manifest)).unwrap();
    store.receive(&[part(&manifest, 0)]).unwrap();
    let all = files.iter().flat_map(|bytes| parts(bytes));
    store.receive(&Vec::from_iter(all)).unwrap();
    Digest::of(&manifest)
}

fn has(store: &ContentStore, bytes: &[u8]) -> bool {
    let mut read = Vec::new();
    store.copy_to(Content::of(bytes), &mut read).is_ok() && read == bytes
}

fn files_in(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).unwrap();
    entries.map(|entry| entry.unwrap().path()).collect()
}

fn overwrite(path: &Path, offset: usize) {
    let file = fs::File::options().write(true).open(path).unwrap();
    file.write_all_at(b"?", offset as u64).unwrap();
}

#[test]
fn contents_of_all_sizes_survive_a_restart_and_reach_another_store() {
    let (from, to) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let files: [&[u8]; 5] = [b"", b"a", &vec![1; MIB], &vec![2; 2 * MIB], &large(3)];
    let manifest = add(&open(from.path()), &files);
    let (sender, receiver) = (open(from.path()), open(to.path()));
    assert_eq!(sender.holdings(), [(manifest, Holding::Complete)].into());

    let wanted = [&b"absent"[..]].into_iter().chain(files);
    let wanted = wanted.map(|bytes| MissingContent::new(Content::of(bytes), 0));
    let mut reader = PartReader::new(sender, wanted.collect());
    while let batch @ [_, ..] = &reader.read()[..] {
        assert!(batch.len() <= 2 * (MIB + PART_HEADER));
        receiver.receive(&Part::split(batch).unwrap().0).unwrap();
    }
    assert!(files.iter().all(|bytes| has(&receiver, bytes)));
}

#[test]
fn a_transfer_continues_after_a_restart_and_starts_again_after_garbage() {
    let (directory, bytes) = (tempfile::tempdir().unwrap(), large(1));
    let content = Content::of(&bytes);
    let offset = |store: &ContentStore| store.missing_content(content).map(|it| it.offset);
    open(directory.path()).receive(&[part(&bytes, 0)]).unwrap();
    // what a power cut leaves of unflushed bytes
    let incoming = files_in(&directory.path().join("incoming")).remove(0);
    overwrite(&incoming, 5);

    let store = open(directory.path());
    assert_eq!(offset(&store), Some(MAX_PART));
    let early = store.receive(&[part(&bytes, 2 * MIB)]);
    assert!(matches!(early, Err(Error::Gap(_))), "{early:?}");
    let rest = store.receive(&Vec::from_iter(parts(&bytes).skip(1)));
    assert!(matches!(rest, Err(Error::Mismatch(_))), "{rest:?}");
    assert_eq!((offset(&store), store.usage().bytes), (Some(0), 0));

    store.receive(&[part(&bytes, 0)]).unwrap();
    let store = open(directory.path());
    // a second transfer overlaps with the first
    let rest = [part(&bytes, 100), part(&bytes, MIB), part(&bytes, 2 * MIB)];
    store.receive(&rest).unwrap();
    assert!(has(&store, &bytes));
    assert_eq!(store.usage().bytes, content.size);
}

#[test]
fn wrong_bytes_and_bytes_above_the_quota_are_refused() {
    let directory = tempfile::tempdir().unwrap();
    let store = ContentStore::new(directory.path().to_owned(), 1024);
    let forged = Part {
        bytes: b"evil",
        ..part(b"good", 0)
    };
    assert!(matches!(store.receive(&[forged]), Err(Error::Mismatch(_))));
    let refused = store.receive(&[part(&[0; 2048], 0)]).unwrap_err();
    assert_eq!(
        refused.to_string(),
        "no space for 2K of files: 0 of 1K are in use; destroy units, or raise content_quota_bytes in fleet.conf"
    );
    let unlimited = ContentStore::new(directory.path().join("new"), u64::MAX);
    let refused = unlimited.check_space(1 << 60);
    assert!(
        matches!(refused, Err(Error::DiskFull { .. })),
        "{refused:?}"
    );
    assert_eq!(store.usage().bytes, 0);
}

#[test]
fn damage_is_found_by_a_read_or_a_scrub_and_can_be_replaced() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path());
    let files: [&[u8]; 4] = [b"first", b"second", &large(1), &large(2)];
    let manifest = add(&store, &files);
    let object = |bytes| {
        directory
            .path()
            .join(format!("objects/{}", Digest::of(bytes)))
    };
    assert_eq!(store.holdings()[&manifest], Holding::Complete);

    overwrite(&object(files[2]), MIB);
    let read = store.copy_to(Content::of(files[2]), &mut Vec::new());
    assert_eq!(read.unwrap_err().kind(), ErrorKind::InvalidData);
    assert_eq!(store.holdings()[&manifest], Holding::Incomplete);

    fs::remove_file(object(files[3])).unwrap();
    store.scrub();
    assert_eq!(store.usage().damaged, 2);

    overwrite(&directory.path().join("packs/2"), PART_HEADER);
    let store = open(directory.path());
    store.scrub();
    let listed = store.manifest(manifest).unwrap().unwrap();
    let missing = store.missing(manifest, &listed).into_iter();
    let expected = [files[0], files[2], files[3]].map(Content::of);
    assert_eq!(Vec::from_iter(missing.map(|it| it.content())), expected);

    add(&store, &files);
    let store = open(directory.path());
    assert!(files.iter().all(|bytes| has(&store, bytes)));
}

#[test]
fn a_sweep_deletes_exactly_what_no_kept_manifest_lists() {
    let directory = tempfile::tempdir().unwrap();
    let store = open(directory.path());
    let old = add(&store, &[b"shared", b"old", &large(1), &large(2)]);
    let new = add(&store, &[b"shared", b"new", &large(2)]);
    store.receive(&[part(&large(3), 0)]).unwrap();
    store.release(&old).unwrap();
    store.sweep().unwrap();
    for store in [store, open(directory.path())] {
        assert_eq!(store.holdings(), [(new, Holding::Complete)].into());
        assert!(has(&store, b"shared") && has(&store, b"new") && has(&store, &large(2)));
        assert!(!has(&store, b"old") && !has(&store, &large(1)));
    }

    let store = open(directory.path());
    store.release(&new).unwrap();
    store.sweep().unwrap();
    for name in ["objects", "packs", "incoming", "manifests"] {
        assert_eq!(files_in(&directory.path().join(name)), [] as [PathBuf; 0]);
    }
    assert_eq!(store.usage().bytes, 0);
}
