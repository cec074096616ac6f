//! The seed of random tests.

/// The number in the variable `SEED`, or 1. It is printed, so a failed test shows it.
///
/// The default is fixed, so that a change does not fail because a new seed finds an old bug.
///
/// # Panics
///
/// If `SEED` is not a number.
#[must_use]
pub fn seed() -> u64 {
    let text = std::env::var("SEED").unwrap_or_else(|_| "1".to_owned());
    eprintln!("SEED={text}");
    let seed = text.parse();
    seed.unwrap_or_else(|_| panic!("SEED is {text:?}: give a number, such as SEED=7"))
}
