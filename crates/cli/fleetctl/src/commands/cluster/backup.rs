//! `fleetctl cluster backup FILE`: writes all records of the cluster and the files of its units
//! to a file.
//!
//! A manifest lists the files (`Files=`) of one version of a unit.

use std::collections::{BTreeMap, HashSet};
use std::fs::File;
use std::io::{self, BufWriter, IsTerminal, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use api_types::v2::ManifestCopies;
use api_types::warning::WarningKind;
use backup::{Output, Recipient, Writer};
use clap::Args;
use client::{Client, ClientError};
use model::content::{Content, Part};
use model::files::Manifest;
use model::resources::format_size;
use tempfile::NamedTempFile;
use terminal::{output, warnings};

use super::key_file::read_keys;

/// Write the cluster's store to a file
#[derive(Debug, Args)]
#[command(after_help = HELP)]
pub(crate) struct Options {
    /// File to write; - for standard output
    file: PathBuf,
    /// Replace an existing file
    #[arg(long)]
    force: bool,
    /// Leave out the files of units
    #[arg(long)]
    no_files: bool,
    /// Encrypt the file to this public key of age; repeatable
    #[arg(short = 'r', long, value_name = "KEY")]
    recipient: Vec<String>,
    /// Encrypt the file to the public keys in this file; repeatable
    #[arg(short = 'R', long, value_name = "FILE")]
    recipients_file: Vec<PathBuf>,
}

const HELP: &str = "\
The file contains the cluster's private key: whoever can read it can control every machine. Encrypt
it before you copy it elsewhere. It also contains the files of all versions that the cluster keeps
(Files=).

Examples:
  fleetctl cluster backup /root/fleet-backup
  fleetctl cluster backup --recipient age1... fleet-backup.age";

pub(super) async fn run(client: &Client, options: &Options) -> anyhow::Result<()> {
    let path = options.file.display();
    let recipients = recipients(options)?;
    if let Some(stream) =
        open_stream(&options.file).with_context(|| format!("cannot write {path}"))?
    {
        ensure!(
            !stream.is_terminal(),
            "cannot write a backup to a terminal: name a file, or redirect the output"
        );
        return write(client, options, &recipients, &stream).await;
    }
    write_atomically(client, options, &recipients).await?;
    if recipients.is_empty() {
        output::print(&format!("Backup written to {path}"));
    } else {
        output::print(&format!("Encrypted backup written to {path}"));
    }
    Ok(())
}

/// Writes the backup to a temporary file, and renames that file when it is complete.
async fn write_atomically(
    client: &Client,
    options: &Options,
    recipients: &[Recipient],
) -> anyhow::Result<()> {
    let path = options.file.display();
    ensure!(
        options.force || !options.file.exists(),
        "{path} exists; --force replaces it"
    );
    let directory = options
        .file
        .parent()
        .filter(|path| !path.as_os_str().is_empty());
    ensure!(
        directory.is_none_or(Path::is_dir),
        "cannot write {path}: its directory does not exist"
    );
    let cannot_write = || format!("cannot write {path}");
    // temporary files have mode 0600
    let file = NamedTempFile::new_in(directory.unwrap_or(Path::new(".")));
    let file = file.with_context(cannot_write)?;
    write(client, options, recipients, file.as_file()).await?;
    file.as_file().sync_all().with_context(cannot_write)?;
    if recipients.is_empty()
        && options
            .file
            .extension()
            .is_some_and(|extension| extension == "age")
    {
        warnings::warn(&WarningKind::BackupUnencrypted.says(format!(
            "{path} is not encrypted: give a public key with --recipient."
        )));
    }
    // a backup whose warning refuses the command must not replace the previous file
    warnings::apply_cluster_policy(client).await;
    warnings::check(&[])?;
    let persisted = if options.force {
        file.persist(&options.file)
    } else {
        file.persist_noclobber(&options.file)
    };
    persisted
        .map_err(|failure| failure.error)
        .with_context(cannot_write)?;
    Ok(())
}

/// Opens standard output for `-`, or a pipe, a device or a descriptor such as `/dev/stdout`, which
/// must not be replaced with a file. `None` for other paths.
fn open_stream(path: &Path) -> io::Result<Option<File>> {
    if path == Path::new("-") || path == Path::new("/dev/stdout") {
        return Ok(Some(io::stdout().as_fd().try_clone_to_owned()?.into()));
    }
    let is_descriptor =
        path.is_symlink() && (path.starts_with("/dev") || path.starts_with("/proc"));
    let kind = path.metadata().map(|metadata| metadata.file_type());
    let is_stream = kind.is_ok_and(|kind| {
        kind.is_fifo() || kind.is_char_device() || (is_descriptor && kind.is_file())
    });
    is_stream
        .then(|| File::options().append(true).open(path))
        .transpose()
}

/// Writes the backup to `file`: the records, and then the files of units, if there are any.
async fn write(
    client: &Client,
    options: &Options,
    recipients: &[Recipient],
    file: &File,
) -> anyhow::Result<()> {
    let (records, manifests) = read_records(client, options).await?;
    let cannot_write = || format!("cannot write {}", options.file.display());
    let stream = Output::new(BufWriter::new(file), recipients);
    let mut stream = stream.with_context(cannot_write)?;
    if manifests.is_empty() {
        stream.write_all(&records).with_context(cannot_write)?;
    } else {
        let mut writer = Writer::new(&mut stream, &records).with_context(cannot_write)?;
        let added = add_files(client, &manifests, &mut writer).await;
        output::set_status_line("");
        added?;
        writer.finish().with_context(cannot_write)?;
    }
    stream.finish().with_context(cannot_write)
}

/// The public keys of both options. clap does not parse them, because its errors repeat the value,
/// which may be a private key.
fn recipients(options: &Options) -> anyhow::Result<Vec<Recipient>> {
    let mut recipients = read_keys("--recipients-file", &options.recipients_file)?;
    for key in &options.recipient {
        let failed = || format!("cannot use --recipient {:?}", backup::printable(key));
        recipients.push(key.trim().parse::<Recipient>().with_context(failed)?);
    }
    Ok(recipients)
}

/// Returns the records, and the manifests whose files can be downloaded. Warns of each manifest
/// that no online machine has.
async fn read_records(
    client: &Client,
    options: &Options,
) -> anyhow::Result<(Vec<u8>, Vec<ManifestCopies>)> {
    // list the manifests before and after, because versions may come and go in between
    let before = list_manifests(client, options).await;
    let records = client.backup().await.context("Unable to get a backup")?;
    let after = match list_manifests(client, options).await {
        Ok(manifests) => manifests,
        // without a leader, the records are all that can be saved
        Err(ClientError::Api { code: 503, message }) => {
            warnings::warn(&WarningKind::BackupIncomplete.says(format!(
                "the backup may lack files of units (Files=): {message}."
            )));
            Vec::new()
        }
        Err(error) => return Err(error).context("Unable to list the files of units"),
    };
    // for a manifest in both lists, the later entry counts
    let listed = before.unwrap_or_default().into_iter().chain(after);
    let by_digest = BTreeMap::from_iter(listed.map(|copies| (copies.manifest, copies)));
    let (lost, available): (Vec<_>, _) = by_digest
        .into_values()
        .partition(|copies| copies.machines.is_empty());
    for manifest in lost {
        warnings::warn(&WarningKind::BackupIncomplete.says(format!(
            "the backup lacks the {}: no machine that is online has them.",
            manifest.subject()
        )));
    }
    Ok((records.into(), available))
}

async fn list_manifests(
    client: &Client,
    options: &Options,
) -> Result<Vec<ManifestCopies>, ClientError> {
    if options.no_files {
        return Ok(Vec::new());
    }
    client.manifests().await
}

/// Downloads the manifests and their files into the backup. Equal files are stored once.
async fn add_files(
    client: &Client,
    manifests: &[ManifestCopies],
    writer: &mut Writer<impl Write>,
) -> anyhow::Result<()> {
    let mut written = 0;
    for listed in manifests {
        let subject = listed.subject();
        let failed = || format!("Unable to back up the {subject}");
        let bytes = client
            .manifest(listed.manifest)
            .await
            .with_context(failed)?;
        let manifest = Manifest::parse(&bytes).with_context(failed)?;
        let mut seen = HashSet::new();
        let is_new =
            |content: &Content| !writer.has(&content.digest) && seen.insert(content.digest);
        let new = Vec::from_iter(manifest.contents().filter(is_new));
        let add = |part: Part<'_>| {
            let mebibytes_before = written >> 20;
            written += part.bytes.len() as u64;
            if written >> 20 > mebibytes_before {
                let size = format_size(written);
                output::set_status_line(&format!("Backing up the {subject} ({size} in all)"));
            }
            writer.add_part(part)
        };
        let downloaded = client.download_files(listed.manifest, &new, add).await;
        downloaded.with_context(failed)?;
        writer.add_manifest(&bytes).with_context(failed)?;
    }
    Ok(())
}
