//! Keeps a list between the requests for its pages.
//!
//! The first page reads the list from the registry. The following pages come from the cache: they
//! are consistent with the first one, and cost no further read.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::time::Instant;

use super::error::ApiError;
use super::page_token::PageToken;

/// How long a list is kept after its last use.
const MAX_IDLE: Duration = Duration::from_secs(10);

/// Holds the list whose pages were requested last.
pub(super) struct PageCache<T>(Mutex<Option<CachedList<T>>>);

struct CachedList<T> {
    /// The parameters that the list was filtered by.
    filter: String,
    items: Arc<Vec<T>>,
    last_used: Instant,
}

impl<T> Default for PageCache<T> {
    fn default() -> Self {
        PageCache(Mutex::new(None))
    }
}

impl<T: Clone> PageCache<T> {
    /// Returns a page of the list and the next page's token. Calls `read` for the first page, and
    /// if the list is not in the cache any more.
    pub(super) async fn page(
        &self,
        page: PageToken,
        filter: String,
        read: impl Future<Output = Result<Vec<T>, ApiError>>,
    ) -> Result<(Vec<T>, String), ApiError> {
        let cached = if page.is_first() {
            None
        } else {
            self.get(&filter)
        };
        let list = match cached {
            Some(list) => list,
            None => Arc::new(read.await?),
        };
        let (items, next_token) = page.page_of(&list);
        if next_token.is_empty() {
            self.clear();
        } else {
            self.insert(filter, list);
        }
        Ok((items, next_token))
    }
}

impl<T> PageCache<T> {
    fn get(&self, filter: &str) -> Option<Arc<Vec<T>>> {
        let cache = self.lock();
        let list = cache.as_ref()?;
        let is_valid = list.filter == filter && list.last_used.elapsed() < MAX_IDLE;
        is_valid.then(|| list.items.clone())
    }

    fn insert(&self, filter: String, items: Arc<Vec<T>>) {
        *self.lock() = Some(CachedList {
            filter,
            items,
            last_used: Instant::now(),
        });
    }

    fn clear(&self) {
        *self.lock() = None;
    }

    /// Locks the cache. Ignores poisoning: writers only make single assignments.
    fn lock(&self) -> MutexGuard<'_, Option<CachedList<T>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn list_is_kept_per_filter_until_it_expires() {
        let cache = PageCache::default();
        cache.insert("a".to_owned(), Arc::new(vec![1, 2, 3]));
        assert_eq!(cache.get("a").as_deref(), Some(&vec![1, 2, 3]));
        assert_eq!(cache.get("b"), None);
        tokio::time::sleep(MAX_IDLE).await;
        assert_eq!(cache.get("a"), None);
        cache.insert("b".to_owned(), Arc::new(vec![4]));
        cache.clear();
        assert_eq!(cache.get("b"), None);
    }
}
