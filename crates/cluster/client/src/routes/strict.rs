//! Requests about the strictness of the cluster.

use api_types::warning::Strictness;

use crate::{Client, Request};

const PATH: &str = "/cluster/strict";

impl Client {
    /// Tells whether the cluster refuses warnings about lost or exposed data.
    pub fn strictness(&self) -> Request<Strictness> {
        self.get(PATH)
    }

    /// Makes the cluster strict, or ends that.
    pub fn set_strictness(&self, strictness: Strictness) -> Request<()> {
        self.put(PATH).json(&strictness)
    }
}
