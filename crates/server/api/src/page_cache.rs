//! Keeps a list between the requests for its pages, so that the pages fit together and cost one read.
//!
//! A token cannot name its list, because it must be the same as in fleet 1.0. A client is therefore
//! recognized by its connection. One that connects again for each page, as curl does, continues the
//! latest list that has reached the same page.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::FromRequestParts;
use axum::http::request::Parts;
use members::ConnectionId;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

use super::error::ApiError;
use super::page_token::PageToken;

/// How long a list waits for the request for its next page.
const MAX_IDLE: Duration = Duration::from_secs(10);

/// How many lists wait at a time. The oldest one gives way, and is read again for its next page.
const MAX_LISTS: usize = 16;

/// The lists whose next page has not been requested yet, the oldest first.
pub(super) struct PageCache<T>(Arc<Mutex<Vec<OpenList<T>>>>);

struct OpenList<T> {
    connection: Connection,
    /// The parameters that the list was filtered by.
    filter: String,
    next_page: PageToken,
    items: Arc<Vec<T>>,
    since: Instant,
}

/// The connection of a request; none if the request comes from within fleetd.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Connection(Option<ConnectionId>);

impl<S: Sync> FromRequestParts<S> for Connection {
    type Rejection = ApiError;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, ApiError> {
        Ok(Connection(parts.extensions.get().copied()))
    }
}

impl<T> Default for PageCache<T> {
    fn default() -> Self {
        PageCache(Arc::default())
    }
}

impl<T: Clone + Send + Sync + 'static> PageCache<T> {
    /// Returns a page of the list and the next page's token. Calls `read` for the first page, and
    /// if the list is not in the cache any more.
    pub(super) async fn page(
        &self,
        connection: Connection,
        page: PageToken,
        filter: String,
        read: impl Future<Output = Result<Vec<T>, ApiError>>,
    ) -> Result<(Vec<T>, String), ApiError> {
        let items = match self.take(connection, page, &filter) {
            Some(items) => items,
            None => Arc::new(read.await?),
        };
        let (selected, next_page) = page.page_of(&items);
        if let Some(next_page) = next_page {
            let since = Instant::now();
            self.keep(OpenList {
                connection,
                filter,
                next_page,
                items,
                since,
            });
        }
        Ok((
            selected,
            next_page.map(PageToken::encode).unwrap_or_default(),
        ))
    }

    fn take(&self, connection: Connection, page: PageToken, filter: &str) -> Option<Arc<Vec<T>>> {
        let mut lists = self.0.lock();
        let fitting = lists.iter().enumerate();
        let (index, _) = fitting
            .filter(|(_, list)| list.next_page == page && list.filter == filter)
            .max_by_key(|(_, list)| list.connection == connection)?;
        let list = lists.remove(index);
        let items = Arc::clone(&list.items);
        if list.connection != connection {
            // it may be the list of another client, but gives way first
            lists.insert(0, list);
        }
        Some(items)
    }

    fn keep(&self, list: OpenList<T>) {
        let mut lists = self.0.lock();
        if lists.len() == MAX_LISTS {
            lists.remove(0);
        }
        lists.push(list);
        let lists = Arc::clone(&self.0);
        os::task::spawn(async move {
            sleep(MAX_IDLE).await;
            lists.lock().retain(|list| list.since.elapsed() < MAX_IDLE);
        });
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used)]

    use super::*;

    /// Asks for a page of one item, while the store has `stored`. Updates the client's token.
    async fn next(
        cache: &PageCache<char>,
        (connection, token): &mut (Connection, Option<String>),
        stored: &str,
    ) -> char {
        let query = Vec::from_iter(
            token
                .take()
                .map(|token| ("nextPageToken".to_owned(), token)),
        );
        let page = PageToken::from_query(&query, 1).unwrap();
        let read = async { Ok(stored.chars().collect()) };
        let (items, next) = cache
            .page(*connection, page, String::new(), read)
            .await
            .unwrap();
        *token = Some(next);
        items[0]
    }

    fn client() -> (Connection, Option<String>) {
        (Connection(Some(ConnectionId::unique())), None)
    }

    #[tokio::test(start_paused = true)]
    async fn each_client_gets_the_pages_of_its_own_list() {
        let (cache, mut first, mut second) = (PageCache::default(), client(), client());
        assert_eq!(next(&cache, &mut first, "abc").await, 'a');
        assert_eq!(next(&cache, &mut second, "ABC").await, 'A');
        // a client on a new connection takes no list away
        let mut stranger = (client().0, second.1.clone());
        assert_eq!(next(&cache, &mut stranger, "").await, 'B');
        assert_eq!(next(&cache, &mut second, "").await, 'B');
        assert_eq!(next(&cache, &mut first, "").await, 'b');
        assert_eq!(next(&cache, &mut first, "").await, 'c');
        sleep(MAX_IDLE * 2).await;
        assert!(cache.0.lock().is_empty());
        assert_eq!(next(&cache, &mut second, "xyz").await, 'z');
    }
}
