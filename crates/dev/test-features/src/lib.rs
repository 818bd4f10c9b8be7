//! Lets the demo and the tests share one build.
//!
//! Cargo unites the features that the selected packages ask of a dependency, but counts development
//! dependencies only when it builds tests. It would then compile nearly everything a second time. This
//! crate has no code and no user. It depends on the development dependencies that add features to others.
//! `the_tests_add_no_feature` in xtask names a missing one.
