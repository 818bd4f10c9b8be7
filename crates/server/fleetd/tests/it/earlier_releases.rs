//! What earlier releases have stored opens with its whole content. `tests/releases/README.md` describes
//! the files.

mod protocol_5;
mod protocol_6;
mod protocol_7;
mod protocol_8;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use api_types::v2::{Deployment, MachineSummary, UnitSummary};
use backup::Backup;
use identity::{UserFile, tls};
use members::ThisMember;
use model::content::Content;
use records::{AccessList, DEFAULT_PREFIX};
use serde::Serialize;
use serde::de::DeserializeOwned;
use store::{DEFAULT_QUOTA_BYTES, Options, Store};
use tokio::time::{sleep, timeout};

use crate::http;
use crate::test_cluster::TestMachine;
use crate::test_member::{connect_to, decode};

/// The files of a release, and what differs between those of all releases.
struct Release {
    version: &'static str,
    /// The machine that has written the files, and its boot.
    machine: &'static str,
    boot: &'static str,
    /// When the versions of `web@1.service` were submitted, latest first.
    submitted: [u64; 2],
    /// The units that use what the release has added, beside [`UNITS`].
    new_units: &'static [(&'static str, &'static str, &'static str)],
    /// The last lines of the recorded runs.
    runs: &'static [&'static str],
    /// The outcomes of the deployments of the set `blog`, latest first.
    deployments: &'static [&'static str],
}

const V1_0: Release = Release {
    version: "1.0.0",
    machine: "e9a5c02765a33091c5ae3988fc16a7cd",
    boot: "58233fe9-4055-4754-8adf-dc1640d87f1b/1362648",
    submitted: [1_797_878_538, 1_797_878_526],
    new_units: &[],
    runs: &[],
    deployments: &[],
};

/// `site.service` has an address and refers to the template, and `web@2.service` was started again.
const V1_1: Release = Release {
    version: "1.1.0",
    machine: "b53261d6ec27d65719b445e3be783c18",
    boot: "f617b061-f2b0-4692-88f4-38443d91e181/194527",
    submitted: [1_798_270_277, 1_798_270_265],
    new_units: &[
        ("alert@.service", "inactive", ""),
        ("job.service", "launched", ""),
        ("site.service", "launched", ""),
        ("skipped.service", "launched", ""),
    ],
    runs: &["migrated"],
    deployments: &[],
};

/// `blog.service` has a file, a health check, and a credential that an undo has returned to.
const V1_2: Release = Release {
    version: "1.2.0",
    machine: "b1aacbabbbd19163bb1b924753431e49",
    boot: "5a6b391d-a8f9-4345-a22a-09ee1d3ed488/2723577",
    submitted: [1_798_347_834, 1_798_347_823],
    new_units: &[
        ("alert@.service", "inactive", ""),
        ("blog.service", "launched", "blog"),
        ("job.service", "launched", ""),
        ("site.service", "launched", ""),
        ("skipped.service", "launched", ""),
    ],
    runs: &["migrated"],
    deployments: &["succeeded", "succeeded", "failed", "succeeded"],
};

/// The set in the namespace has volumes and automatic ports, and was scaled.
const V1_3: Release = Release {
    version: "1.3.0",
    machine: "5a309a32494292fb79d4240602b11a89",
    boot: "b20c9f43-4c6a-4261-a8ca-70a7ddbdbfdc/1322988",
    submitted: [1_798_523_067, 1_798_523_056],
    new_units: &[
        ("alert@.service", "inactive", ""),
        ("blog.service", "launched", "blog"),
        ("job.service", "launched", ""),
        ("site.service", "launched", ""),
        ("skipped.service", "launched", ""),
        ("staging--notes@.service", "inactive", "staging--notes"),
        ("staging--notes@1.service", "launched", "staging--notes"),
        ("staging--notes@2.service", "launched", "staging--notes"),
    ],
    ..V1_2
};

/// `wiki.service` has a domain and a restored volume. The network, the front and the alarms are on.
const V1_4: Release = Release {
    version: "1.4.0",
    machine: "4e8e2b6416dcb0861c6cb071db442ab2",
    boot: "d0b185a6-1004-49fd-bb62-e35aa6f42b26/467712",
    submitted: [1_798_617_614, 1_798_617_603],
    new_units: &[
        ("alert@.service", "inactive", ""),
        ("blog.service", "launched", "blog"),
        ("job.service", "launched", ""),
        ("site.service", "launched", ""),
        ("skipped.service", "launched", ""),
        ("staging--notes@.service", "inactive", "staging--notes"),
        ("staging--notes@1.service", "launched", "staging--notes"),
        ("staging--notes@2.service", "launched", "staging--notes"),
        ("wiki.service", "launched", "wiki"),
    ],
    ..V1_3
};

/// The network is closed, `wiki.service` has returned to data that was set aside, and the machine lacks
/// the program of `report.service`.
const V1_5: Release = Release {
    version: "1.5.0",
    machine: "29f8b59b17abb176816e550cb70d4a39",
    boot: "42df254d-3672-4bba-b8d7-801f27719fc5/88285",
    submitted: [1_798_805_330, 1_798_805_319],
    new_units: &[
        ("alert@.service", "inactive", ""),
        ("blog.service", "launched", "blog"),
        ("job.service", "launched", ""),
        ("report.service", "launched", ""),
        ("site.service", "launched", ""),
        ("skipped.service", "launched", ""),
        ("staging--notes@.service", "inactive", "staging--notes"),
        ("staging--notes@1.service", "launched", "staging--notes"),
        ("staging--notes@2.service", "launched", "staging--notes"),
        ("wiki.service", "launched", "wiki"),
    ],
    ..V1_4
};

/// The set `forum` is a project with the options that 1.6.0 has added for sites and volumes.
const V1_6: Release = Release {
    version: "1.6.0",
    machine: "955d111a3c3d3058b9126dd4d33ca19b",
    boot: "e9c3fa2c-b3db-48b0-b3fc-9f0fbb99900f/190353",
    submitted: [1_799_083_223, 1_799_083_213],
    new_units: &[
        ("alert@.service", "inactive", ""),
        ("blog.service", "launched", "blog"),
        ("forum@.service", "inactive", "forum"),
        ("forum@1.service", "launched", "forum"),
        ("job.service", "launched", ""),
        ("report.service", "launched", ""),
        ("site.service", "launched", ""),
        ("skipped.service", "launched", ""),
        ("staging--notes@.service", "inactive", "staging--notes"),
        ("staging--notes@1.service", "launched", "staging--notes"),
        ("staging--notes@2.service", "launched", "staging--notes"),
        ("wiki.service", "launched", "wiki"),
    ],
    ..V1_5
};

/// The cluster is strict, and commands have changed the variables of the set `accounts`.
const V1_7: Release = Release {
    version: "1.7.0",
    machine: "29f8b59b17abb176816e550cb70d4a39",
    boot: "00ab7a28-407f-45cf-9556-04575ce17ed9/88510",
    submitted: [1_799_517_473, 1_799_517_462],
    new_units: &[
        ("accounts.service", "launched", "accounts"),
        ("alert@.service", "inactive", ""),
        ("blog.service", "launched", "blog"),
        ("forum@.service", "inactive", "forum"),
        ("forum@1.service", "launched", "forum"),
        ("job.service", "launched", ""),
        ("report.service", "launched", ""),
        ("site.service", "launched", ""),
        ("skipped.service", "launched", ""),
        ("staging--notes@.service", "inactive", "staging--notes"),
        ("staging--notes@1.service", "launched", "staging--notes"),
        ("staging--notes@2.service", "launched", "staging--notes"),
        ("wiki.service", "launched", "wiki"),
    ],
    ..V1_6
};

const RELEASES: [Release; 8] = [V1_0, V1_1, V1_2, V1_3, V1_4, V1_5, V1_6, V1_7];

/// The units with their desired states and their sets.
const UNITS: [(&str, &str, &str); 8] = [
    ("agent.service", "launched", ""),
    ("db.service", "launched", "shop"),
    ("loaded.service", "loaded", ""),
    ("pending.service", "launched", ""),
    ("stored.service", "inactive", ""),
    ("web@.service", "inactive", "shop"),
    ("web@1.service", "launched", "shop"),
    ("web@2.service", "launched", "shop"),
];

#[tokio::test(flavor = "multi_thread")]
async fn the_store_of_each_release_opens() {
    for release in RELEASES {
        let dir = tempfile::tempdir().unwrap();
        let store_dir = dir.path().join("store");
        std::fs::create_dir(&store_dir).unwrap();
        unpack(
            &release.file("store.redb.gz"),
            &store_dir.join("store.redb"),
        );
        check_content(&release, &store_dir).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_each_release_is_restored() {
    for release in RELEASES {
        let dir = tempfile::tempdir().unwrap();
        let backup = dir.path().join("records.backup");
        unpack(&release.file("records.backup.gz"), &backup);
        store::check_backup(&backup).await.unwrap();
        let store_dir = dir.path().join("store");
        store::restore(&backup, &store_dir).await.unwrap();
        check_content(&release, &store_dir).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_with_files_is_restored() {
    for release in [V1_2, V1_3, V1_4, V1_5, V1_6, V1_7] {
        let dir = tempfile::tempdir().unwrap();
        let (path, store_dir) = (dir.path().join("backup"), dir.path().join("store"));
        unpack(&release.file("files.backup.gz"), &path);
        let backup = Backup::open(&path, &[]).unwrap();
        assert!(backup.has(&Content::of(b"page of the fixture\n").digest));
        std::fs::write(&path, &backup.records).unwrap();
        store::restore(&path, &store_dir).await.unwrap();
        check_content(&release, &store_dir).await;
    }
}

/// Starts the machine with its identity and this store, and compares everything that users had stored.
async fn check_content(release: &Release, store_dir: &Path) {
    let store = open(release, store_dir).await;
    if release.version == V1_4.version {
        protocol_5::check_records(&store).await;
    }
    if release.version == V1_5.version {
        protocol_6::check_records(&store).await;
    }
    if release.version == V1_6.version {
        protocol_7::check_records(&store).await;
    }
    if release.version == V1_7.version {
        protocol_8::check_records(&store).await;
    }
    let mut machine = TestMachine::new(release.machine, release.boot);
    machine.key_prefix = DEFAULT_PREFIX;
    for directory in ["identity", "contents"].map(|it| release.file(it)) {
        if directory.exists() {
            let mut copy = Command::new("cp");
            copy.arg("-r").arg(directory).arg(machine.dir.path());
            assert!(copy.status().unwrap().success());
        }
    }
    let member = ThisMember::open(&machine.identity_directory(), &machine.id, None, 0);
    machine.member = member.unwrap();
    machine.start(&store).await;
    machine.daemon.as_ref().unwrap().joined().await;

    let units: Vec<UnitSummary> = decode(&machine.get("/fleet/v2/units").await);
    let units: Vec<_> = units
        .iter()
        .map(|unit| {
            (
                unit.name.as_str(),
                unit.desired_state.known().unwrap().as_str(),
                unit.set.as_str(),
            )
        })
        .collect();
    let mut expected = [&UNITS, release.new_units].concat();
    expected.sort_unstable();
    assert_eq!(units, expected);
    let versions = machine.get("/fleet/v2/units/web@1.service/versions").await;
    let versions: Vec<serde_json::Value> = decode(&versions);
    let authors: Vec<_> = versions
        .iter()
        .map(|version| (&version["author"], &version["time"]))
        .collect();
    assert_eq!(
        serde_json::json!(authors),
        serde_json::json!(release.submitted.map(|time| ("root@m1", time)))
    );
    let machines: Vec<MachineSummary> = decode(&machine.get("/fleet/v2/machines").await);
    let cordon = machines[0].cordon.as_ref().unwrap();
    assert_eq!(cordon.reason, "kernel update");
    let runs: Vec<serde_json::Value> = decode(&machine.get("/fleet/v2/runs").await);
    assert_eq!(
        Vec::from_iter(runs.iter().map(|run| run["lastLine"].as_str().unwrap())),
        release.runs
    );

    // the running units get their files and credentials again
    eventually("web@1.service runs", || machine.runs("web@1.service")).await;
    let web = unitfile::UnitName::parse("web@1.service").unwrap();
    let text = machine.systemd.running_text(&web).unwrap();
    assert!(text.contains("Environment=GREETING=second\n"), "{text}");
    let credential = machine
        .dir
        .path()
        .join("credentials/db.service/db-password");
    let is_written =
        || std::fs::read_to_string(&credential).is_ok_and(|text| text == "secret of the fixture");
    eventually("the credential is decrypted", is_written).await;

    if !release.deployments.is_empty() {
        check_deployments(release, &machine).await;
    }
    if release.version == V1_4.version {
        protocol_5::check_answers(&machine).await;
    }
    if release.version == V1_5.version {
        protocol_6::check_answers(&machine).await;
    }
    if release.version == V1_6.version {
        protocol_7::check_answers(&machine).await;
    }
    if release.version == V1_7.version {
        protocol_8::check_answers(&machine).await;
    }
    check_user(release, &machine).await;
    store.close().await.unwrap();
}

/// The set has its history, its files and its credential.
async fn check_deployments(release: &Release, machine: &TestMachine) {
    let history: Vec<Deployment> = decode(&machine.get("/fleet/v2/sets/blog/deployments").await);
    let outcomes = Vec::from_iter(history.iter().map(|it| it.state.to_string()));
    assert_eq!(outcomes, release.deployments);
    eventually("blog.service has its files", || {
        machine.runs("blog.service")
    })
    .await;
    let key = machine.dir.path().join("credentials/blog.service/blog-key");
    assert_eq!(std::fs::read_to_string(key).unwrap(), "key 1\n");
    let diff = machine.get("/fleet/v2/sets/blog/diff").await;
    assert!(format!("{diff:?}").contains("TAG=3"), "{diff:?}");
}

/// The user connects with the certificate of that time.
async fn check_user(release: &Release, machine: &TestMachine) {
    let member = machine.member.as_ref().unwrap();
    let mut access_list = member.access_list.subscribe();
    let has_alice = |list: &AccessList| list.users.contains_key("alice");
    access_list.wait_for(has_alice).await.unwrap();
    let alice = UserFile::load(&release.file("alice.json")).unwrap();
    assert_eq!(alice.members, ["10.99.0.11:7443"]);
    let credentials = Some((alice.certificate.as_str(), alice.key.as_str()));
    let config = tls::client_config(&alice.ca, credentials, &[]).unwrap();
    let stream = connect_to(member.port.number(), config).await.unwrap();
    let response = http::send_on(stream, "GET /fleet/v2/units", &[], b"").await;
    assert_eq!(response.status, 200, "{response:?}");
}

async fn open(release: &Release, dir: &Path) -> Store {
    let options = Options {
        dir: dir.to_owned(),
        name: release.machine.to_owned(),
        client_urls: Vec::new(),
        quota_bytes: DEFAULT_QUOTA_BYTES,
        cluster: None,
    };
    Store::open(options).await.unwrap()
}

impl Release {
    fn file(&self, name: &str) -> PathBuf {
        let releases = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/releases");
        releases.join(self.version).join(name)
    }

    /// Reads a JSON file as a `T`, which must keep all that the file has.
    fn check_read_whole<T: Serialize + DeserializeOwned>(&self, name: &str) {
        let text = std::fs::read(self.file(name)).unwrap();
        let read: T = serde_json::from_slice(&text).unwrap();
        let stored: serde_json::Value = serde_json::from_slice(&text).unwrap();
        assert_eq!(serde_json::json!(read), stored, "{name}");
    }
}

fn unpack(file: &Path, to: &Path) {
    let output = Command::new("gzip")
        .args(["--decompress", "--stdout"])
        .arg(file)
        .output()
        .unwrap();
    assert!(output.status.success(), "{output:?}");
    std::fs::write(to, output.stdout).unwrap();
}

async fn eventually(what: &str, condition: impl Fn() -> bool) {
    let waiting = async {
        while !condition() {
            sleep(Duration::from_millis(20)).await;
        }
    };
    let outcome = timeout(Duration::from_secs(120), waiting).await;
    outcome.unwrap_or_else(|_| panic!("timed out waiting until {what}"));
}
