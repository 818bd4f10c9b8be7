//! Reads of large ranges, page by page.

use etcd_client::{GetOptions, KeyValue};

use crate::client::Etcd;
use crate::{Error, Range};

/// Number of records in a page.
const PAGE_SIZE: i64 = 10_000;

/// The records of some ranges, all at one revision.
pub(crate) struct Listing {
    pub(crate) revision: i64,
    pub(crate) records: Vec<KeyValue>,
}

/// Reads all records of some ranges at one revision.
pub(crate) async fn list(etcd: &Etcd, ranges: &[Range]) -> Result<Listing, Error> {
    loop {
        match list_once(etcd, ranges).await {
            // the revision of the first page was compacted before the last page was read
            Err(error) if error.is_compacted() => {}
            result => return result,
        }
    }
}

async fn list_once(etcd: &Etcd, ranges: &[Range]) -> Result<Listing, Error> {
    let mut listing = Listing {
        revision: 0,
        records: Vec::new(),
    };
    for range in ranges {
        list_range(etcd, range, &mut listing).await?;
    }
    Ok(listing)
}

/// Appends the records of a range. The first page determines the revision.
async fn list_range(etcd: &Etcd, range: &Range, listing: &mut Listing) -> Result<(), Error> {
    let mut remaining = range.clone();
    loop {
        let options = GetOptions::new()
            .with_limit(PAGE_SIZE)
            .with_revision(listing.revision);
        let reading = etcd.range("listing the registry", &remaining, options);
        let mut page = reading.await?;
        if listing.revision == 0 {
            listing.revision = page.header().map_or(0, |header| header.revision());
        }
        listing.records.append(&mut page.take_kvs());
        match listing.records.last() {
            Some(last) if page.more() => remaining.start = [last.key(), b"\0"].concat(),
            _ => return Ok(()),
        }
    }
}
