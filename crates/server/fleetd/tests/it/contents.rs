//! The files of units in a cluster of daemons: uploads, copies over the cluster's port, downloads.

use std::collections::BTreeMap;
use std::fs;
use std::time::Duration;

use api_types::v2::Role;
use client::{Client, ClientOptions, Endpoint, TransferError, UploadProgress};
use fleetd::daemon::Shutdown;
use model::content::{Content, Digest};
use model::files::{Entry, Manifest};
use tempfile::TempDir;
use tokio::time::{sleep, timeout};

use crate::api::JSON;
use crate::http::{self, Response};
use crate::test_cluster::{TestCluster, TestMachine, connect};
use crate::test_member::TestMember;

/// Local files, named by their digests, and their manifest.
struct Files {
    directory: TempDir,
    contents: Vec<Content>,
    manifest: Vec<u8>,
}

impl Files {
    fn new(files: &[&[u8]]) -> Files {
        let (directory, mut entries) = (tempfile::tempdir().unwrap(), BTreeMap::new());
        for bytes in files {
            let (content, executable) = (Content::of(bytes), false);
            let name = content.digest.to_string();
            fs::write(directory.path().join(&name), bytes).unwrap();
            let entry = Entry::File {
                content,
                executable,
            };
            entries.insert(name, entry);
        }
        Files {
            directory,
            contents: files.iter().map(|bytes| Content::of(bytes)).collect(),
            manifest: Manifest::new(entries).unwrap().to_bytes(),
        }
    }

    fn digest(&self) -> Digest {
        Digest::of(&self.manifest)
    }

    /// Returns the bytes that were sent.
    async fn upload(&self, machine: &TestMachine) -> Result<usize, TransferError> {
        let mut bytes = 0;
        let path_of = |digest: &Digest| Some(self.directory.path().join(digest.to_string()));
        let count = |progress| {
            if let UploadProgress::Sending { sent, .. } = progress {
                bytes = sent as usize;
            }
        };
        let client = client(machine);
        client.upload_files(&self.manifest, path_of, count).await?;
        Ok(bytes)
    }

    async fn submit(&self, machine: &TestMachine, unit: &str) -> Response {
        let options = [
            ("Service", "ExecStart", "/bin/true".to_owned()),
            ("X-Fleet", "Files", "data".to_owned()),
            ("X-Fleet", "FilesVersion", self.digest().to_string()),
        ];
        let options = options.map(
            |(section, name, value)| serde_json::json!({ "section": section, "name": name, "value": value }),
        );
        let body = serde_json::json!({ "desiredState": "inactive", "options": options });
        let line = format!("PUT /fleet/v1/units/{unit}");
        http::send(
            &machine.socket(),
            &line,
            &[JSON],
            body.to_string().as_bytes(),
        )
        .await
    }

    async fn download(&self, machine: &TestMachine) -> Vec<u8> {
        let (client, mut bytes) = (client(machine), Vec::new());
        assert_eq!(client.manifest(self.digest()).await.unwrap(), self.manifest);
        let download = client.download_files(self.digest(), &self.contents, |part| {
            bytes.extend_from_slice(part.bytes);
            Ok(())
        });
        download.await.unwrap();
        bytes
    }
}

fn client(machine: &TestMachine) -> Client {
    let endpoint = format!("unix://{}", machine.socket().display());
    let mut options = ClientOptions::new(Endpoint::parse(&endpoint).unwrap());
    options.timeout = Duration::from_secs(120);
    Client::new(options).unwrap()
}

async fn eventually(what: &str, mut condition: impl AsyncFnMut() -> bool) {
    let wait = async {
        while !condition().await {
            sleep(Duration::from_millis(50)).await;
        }
    };
    timeout(Duration::from_secs(120), wait).await.expect(what);
}

/// The machines that have the only manifest.
async fn holders(machine: &TestMachine) -> Vec<String> {
    let mut manifests = client(machine).manifests().await.unwrap();
    manifests.remove(0).machines
}

#[tokio::test]
async fn files_are_sent_once_copied_before_they_are_accepted_and_repaired() {
    let first = TestMember::init().await;
    let (m1, m2) = (&first.machine, first.add_daemon("m2").await);
    let program = vec![7; 5 << 20];
    let v1 = Files::new(&[&program, b"", b"port=80"]);

    let refused = v1.submit(m1, "web.service").await;
    assert_eq!(refused.status, 409, "{refused:?}");
    assert!(refused.body.contains("are on 0 of the"), "{refused:?}");

    let all = v1.manifest.len() + program.len() + 7;
    assert_eq!(v1.upload(m1).await.unwrap(), all);
    assert_eq!(v1.submit(m1, "web.service").await.status, 201);
    assert_eq!(holders(m1).await, ["m1", "m2"]);
    assert_eq!(v1.upload(&m2).await.unwrap(), 0);

    let v2 = Files::new(&[&program, b"", b"port=81"]);
    assert_eq!(v2.upload(&m2).await.unwrap(), v2.manifest.len() + 7);

    let object = format!("contents/objects/{}", Digest::of(&program));
    fs::write(m2.dir.path().join(object), "damaged").unwrap();
    assert!(v1.download(&m2).await == [&program[..], b"port=80"].concat());

    let viewer = first.add_user("eve", Role::Viewer).await;
    for request in [
        "PUT /fleet/v2/contents/ID?size=1",
        "POST /fleet/v2/contents/ID/upload",
    ] {
        let line = request.replace("ID", &v1.digest().to_string());
        assert_eq!(first.send(Some(&viewer), &line).await.status, 403);
    }
}

#[tokio::test]
async fn a_changed_file_and_a_full_machine_are_named() {
    let first = TestMember::init().await;
    let (m1, mut m2) = (&first.machine, first.add_daemon("m2").await);
    let files = Files::new(&[&[1; 4096]]);
    let path = files
        .directory
        .path()
        .join(files.contents[0].digest.to_string());
    fs::write(&path, [2; 4096]).unwrap();
    let changed = files.upload(m1).await;
    assert!(
        matches!(&changed, Err(TransferError::Changed(it)) if *it == path),
        "{changed:?}"
    );

    m2.stop(Shutdown::HandOver).await;
    fs::write(&path, [1; 4096]).unwrap();
    files.upload(m1).await.unwrap();
    assert_eq!(files.submit(m1, "web.service").await.status, 201);
    m2.content_quota_bytes = 2048;
    first.restart_member(&mut m2).await;
    let warning =
        "The files of web.service are on 1 of 2 machines. Machine m2: no space for 4K of files";
    eventually("the status names the missing copy", async || {
        let status = client(m1).recent_diagnosis().await.unwrap();
        status.problems.iter().any(|it| it.starts_with(warning))
    })
    .await;

    let next = Files::new(&[&[3; 4096]]);
    for (machine, reason) in [
        (&m2, "no space for 4K"),
        (m1, "on 2 machines; machine m2: no space"),
    ] {
        let refused = next.upload(machine).await.unwrap_err().to_string();
        assert!(refused.contains(reason), "{refused}");
    }
    assert_eq!(next.submit(m1, "next.service").await.status, 409);
}

#[tokio::test]
async fn a_machine_without_a_copy_gets_unchanged_files_from_the_others() {
    let first = TestMember::init().await;
    let mut others = Vec::new();
    for id in ["m2", "m3", "m4", "m5", "m6"] {
        others.push(first.add_daemon(id).await);
    }
    // a machine accepts only the members that it knows
    for member in others.iter().filter_map(|machine| machine.member.as_ref()) {
        let mut list = member.access_list.subscribe();
        list.wait_for(|list| list.members.len() == 6).await.unwrap();
    }
    let v1 = Files::new(&[b"program", b"port=80"]);
    v1.upload(&first.machine).await.unwrap();
    assert_eq!(v1.submit(&first.machine, "web.service").await.status, 201);
    let has_three = async || holders(&first.machine).await.len() >= 3;
    eventually("three machines have a copy", has_three).await;
    assert_eq!(holders(&first.machine).await, ["m1", "m2", "m3"]);
    let v2 = Files::new(&[b"program", b"port=81"]);
    assert_eq!(v2.upload(&others[4]).await.unwrap(), v2.manifest.len() + 7);
    assert_eq!(v1.download(&others[3]).await, b"programport=80");
}

#[tokio::test]
async fn files_are_deleted_after_their_unit() {
    let mut cluster = TestCluster::new().await;
    let machine = cluster.add_machine("m1").await;
    machine.daemon.as_ref().unwrap().joined().await;
    let (kept, destroyed) = (Files::new(&[b"kept"]), Files::new(&[&vec![1; 2 << 20]]));
    for (files, unit) in [(&kept, "kept.service"), (&destroyed, "destroyed.service")] {
        files.upload(&machine).await.unwrap();
        assert_eq!(files.submit(&machine, unit).await.status, 201);
    }
    let copies = async || connect(&cluster.store).await.copies().await.unwrap();
    let is_fulfilled = async || !copies().await.is_needed(&destroyed.digest());
    eventually("the reservation has ended", is_fulfilled).await;
    http::send(
        &machine.socket(),
        "DELETE /fleet/v1/units/destroyed.service",
        &[],
        b"",
    )
    .await;

    tokio::time::pause();
    let objects = machine.dir.path().join("contents/objects");
    let is_deleted = async || fs::read_dir(&objects).unwrap().count() == 0;
    eventually("the large file is deleted", is_deleted).await;
    tokio::time::resume();
    assert_eq!(kept.download(&machine).await, b"kept");
}
