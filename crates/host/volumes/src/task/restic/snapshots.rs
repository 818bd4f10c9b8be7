//! The snapshots in a repository, and what their tags say.
//!
//! | tag | meaning |
//! |---|---|
//! | `complete` | the snapshot is a backup; others were cut off, or taken while files changed |
//! | `series=NAME`, `number=N` | its [`Position`] |
//! | `volume=BASE64` | the [`Content`] of one path, in JSON |

use anyhow::{Context, Result, bail, ensure};
use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::{Deserialize, Serialize};
use volume_plan::backups::{Backup, Position};

use super::{Kind, Location, Repository, TEST_REPOSITORY};
use crate::place::Volume;
use crate::protocol::Session;
use crate::task::connect;
use crate::task::owners::Owners;

pub(in crate::task) const COMPLETE: &str = "complete";

/// A snapshot of restic.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Snapshot {
    pub(crate) backup: Backup,
    pub(crate) is_complete: bool,
    /// The ID before it was tagged.
    pub(crate) original: String,
    pub(crate) paths: Vec<String>,
    /// Empty for a dump, and for a backup of 1.3.0.
    pub(crate) contents: Vec<Content>,
}

/// What a restore needs to know about a path in a snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Content {
    pub(crate) path: String,
    pub(crate) volume: Volume,
    /// The space that it took on the disk.
    pub(crate) bytes: u64,
    /// Empty for a container, whose owners are numbers.
    pub(in crate::task) owners: Owners,
}

/// What a repository has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Listing {
    /// The oldest first.
    pub(crate) snapshots: Vec<Snapshot>,
    /// Why a further snapshot cannot be read.
    pub(crate) damage: Option<String>,
}

impl Listing {
    pub(crate) fn backups(&self) -> Vec<Backup> {
        let complete = self
            .snapshots
            .iter()
            .filter(|snapshot| snapshot.is_complete);
        complete.map(|snapshot| snapshot.backup.clone()).collect()
    }
}

/// An element of `restic snapshots --json`.
#[derive(Deserialize)]
struct Listed {
    id: String,
    original: Option<String>,
    paths: Vec<String>,
    time: String,
    tags: Option<Vec<String>>,
}

impl From<Listed> for Snapshot {
    fn from(listed: Listed) -> Snapshot {
        let tags = listed.tags.unwrap_or_default();
        let values = |name: &'static str| tags.iter().filter_map(move |tag| tag.strip_prefix(name));
        let content = |text| serde_json::from_slice(&URL_SAFE_NO_PAD.decode(text).ok()?).ok();
        let time: jiff::Timestamp = listed.time.parse().unwrap_or_default();
        Snapshot {
            is_complete: tags.iter().any(|tag| tag == COMPLETE),
            original: listed.original.unwrap_or_else(|| listed.id.clone()),
            paths: listed.paths,
            contents: values("volume=").filter_map(content).collect(),
            backup: Backup {
                id: listed.id,
                time: time.as_second().try_into().unwrap_or(0),
                position: Position {
                    series: values("series=").take(1).collect(),
                    number: values("number=")
                        .find_map(|number| number.parse().ok())
                        .unwrap_or(0),
                },
            },
        }
    }
}

/// The options of `restic backup` that describe a new snapshot.
pub(in crate::task) fn tags(position: &Position, contents: &[Content]) -> Result<Vec<String>> {
    let mut all = vec![format!(
        "--tag=series={},number={}",
        position.series, position.number
    )];
    for content in contents {
        let text = URL_SAFE_NO_PAD.encode(serde_json::to_vec(content)?);
        all.push(format!("--tag=volume={text}"));
    }
    Ok(all)
}

impl Repository {
    /// Lists the snapshots. Returns `None` if the location is there, but the repository has not
    /// been created.
    pub(in crate::task) fn list(&self) -> Result<Option<Listing>> {
        let list = || self.ask(&["snapshots", "--json"]);
        let mut listed = list();
        if Kind::of(&listed) == Some(Kind::WrongKey) && self.add_key()? {
            listed = list();
        }
        if Kind::of(&listed) == Some(Kind::NoRepository) {
            return self.require_target().map(|()| None);
        }
        let listed = listed?;
        // look for unreadable snapshots in the messages, because restic still exits with 0
        let said = |start| {
            listed
                .messages
                .iter()
                .find(|message| message.starts_with(start))
        };
        // the plural means that the whole list has failed, the singular that one snapshot has
        if let Some(problem) = said("could not load snapshots") {
            bail!("restic: {problem}");
        }
        let damage = said("could not load snapshot")
            .or(said("Ignoring"))
            .cloned();
        let all: Option<Vec<Listed>> =
            serde_json::from_str(&listed.output).context("restic has printed a malformed list")?;
        let mut snapshots = Vec::from_iter(all.into_iter().flatten().map(Snapshot::from));
        snapshots.sort_by_key(|snapshot| snapshot.backup.order());
        Ok(Some(Listing { snapshots, damage }))
    }

    /// Fails if the target has lost its test repository. Without this check, a server that has lost
    /// its disk would look as if the unit had no backups yet.
    fn require_target(&self) -> Result<()> {
        if matches!(self.location, Location::Outside(_)) && self.name != TEST_REPOSITORY {
            let name = TEST_REPOSITORY.to_owned();
            ensure!(
                Repository {
                    name,
                    ..self.clone()
                }
                .list()?
                .is_some(),
                "the backup target has lost its content; bring that back, or start over with \"fleetctl volume target\""
            );
        }
        Ok(())
    }

    /// Creates the repository unless it exists.
    pub(in crate::task) fn open(&self) -> Result<Listing> {
        match self.list()? {
            Some(listing) => Ok(listing),
            None => self.run(&["init"]).map(|_| Listing::default()),
        }
    }

    /// Tags a snapshot as a complete backup. restic saves it again, and deletes the original if it
    /// may. 0.18 ignores `--no-lock`, and takes an exclusive lock.
    pub(in crate::task) fn tag_complete(&self, snapshot: &str) -> Result<()> {
        match self.run(&["tag", "--no-lock", "--add", COMPLETE, snapshot]) {
            result if Kind::of(&result) == Some(Kind::AppendOnly) => Ok(()),
            result => result.map(drop),
        }
    }

    /// Checks that a new backup is listed and on the disk. `restic tag` exits with 0 even if it
    /// saves nothing.
    pub(in crate::task) fn confirm(&self, snapshot: &str) -> Result<Listing> {
        let flush = || match &self.location {
            Location::Machine(machine) => connect::open(machine, &Session::SyncBackups).map(drop),
            Location::Here | Location::Outside(_) => Ok(()),
        };
        let (listing, flushed) = std::thread::scope(|scope| {
            let flushing = scope.spawn(flush);
            (self.list(), flushing.join())
        });
        flushed.ok().context("cannot flush the backup")??;
        let listing = listing?.unwrap_or_default();
        ensure!(
            listing
                .snapshots
                .iter()
                .any(|listed| listed.is_complete && listed.original.starts_with(snapshot)),
            "restic has not saved the backup; check the free space at {}",
            self.location
        );
        Ok(listing)
    }

    /// Deletes snapshots. restic 0.18 exits with 0 if it cannot.
    pub(in crate::task) fn forget(&self, ids: &[String]) -> Result<()> {
        if ids.is_empty() {
            return Ok(());
        }
        let arguments =
            Vec::from_iter(["forget"].into_iter().chain(ids.iter().map(String::as_str)));
        let messages = self.run(&arguments)?.messages;
        match messages
            .iter()
            .find(|message| message.starts_with("unable to remove"))
        {
            Some(problem) => bail!("restic: {problem}"),
            None => Ok(()),
        }
    }
}
