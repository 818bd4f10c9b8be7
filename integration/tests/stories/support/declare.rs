//! Macros that declare the tests of stories.

/// Defines stories that run on both kinds of store:
/// `name(machines) fn story(cluster: &mut Cluster) -> Result<()> { … }`.
///
/// The test on etcd is in a module `long`. A word after the number of machines changes that, or the
/// test on the embedded store:
///
/// | head | test on the embedded store |
/// |---|---|
/// | `name(2)` | boots a cluster of its own |
/// | `name(2, shared)` | takes its turn on a [shared cluster](super::shared_cluster) |
/// | `name(2, long)` | boots a cluster of its own, and is in the module `long` |
/// | `name(2, short)` | boots a cluster of its own; the test on etcd is short too |
macro_rules! stories {
    ($($(#[$doc:meta])* $story:ident($machines:literal $(, $mark:ident)?) $body:item)*) => {$(
        $(#[$doc])*
        mod $story {
            use super::*;
            $body
            crate::support::stories!(@tests $story, $machines $(, $mark)?);
        }
    )*};
    (@tests $story:ident, $machines:literal) => {
        crate::support::stories!(@test on_the_embedded_store, $story, "-s", $machines, EmbeddedStore);
        mod long {
            use super::story;
            crate::support::stories!(@test on_etcd, $story, "-e", $machines, Etcd);
        }
    };
    (@tests $story:ident, $machines:literal, shared) => {
        #[test]
        fn on_a_shared_cluster() -> anyhow::Result<()> {
            crate::support::shared_cluster::run_story(stringify!($story), $machines, story)
        }
        mod long {
            use super::story;
            crate::support::stories!(@test on_etcd, $story, "-e", $machines, Etcd);
        }
    };
    (@tests $story:ident, $machines:literal, short) => {
        crate::support::stories!(@test on_the_embedded_store, $story, "-s", $machines, EmbeddedStore);
        crate::support::stories!(@test on_etcd, $story, "-e", $machines, Etcd);
    };
    (@tests $story:ident, $machines:literal, long) => {
        mod long {
            use super::story;
            crate::support::stories!(@test on_the_embedded_store, $story, "-s", $machines, EmbeddedStore);
            crate::support::stories!(@test on_etcd, $story, "-e", $machines, Etcd);
        }
    };
    (@test $test:ident, $story:ident, $suffix:literal, $machines:literal, $backing:ident) => {
        #[test]
        fn $test() -> anyhow::Result<()> {
            let name = concat!(stringify!($story), $suffix);
            crate::support::run_story(name, $machines, integration::Backing::$backing, story)
        }
    };
}
pub(crate) use stories;

/// Declares a test for each of these functions of the enclosing module. In a module `long`, it lists
/// the stories of a file that continuous integration does not run.
macro_rules! tests {
    ($($story:ident),+ $(,)?) => {$(
        #[test]
        fn $story() -> anyhow::Result<()> {
            super::$story()
        }
    )+};
}
pub(crate) use tests;
