//! `#[boxed::future]` makes an `async fn` return a boxed future.
//!
//! The compiler treats an `async fn` like a generic function: each crate that awaits it compiles it
//! again, with all that it awaits in turn. A boxed future is compiled once, in the crate that defines
//! it, and costs one allocation for each call. Use the attribute on a large function that other crates
//! await. It gains nothing on a function with type parameters.
//!
//! The body becomes an `async move` block, which keeps only the arguments and fields that it names.
//! If the function takes a guard or `self` by value, the unnamed rest is dropped at the call.

pub use async_recursion::async_recursion as future;
