//! Generates `proto/src/v1/swarmlet.v1.rs` from the .proto files. Before that, it generates the messages of the table
//! of settings and their conversions.
//!
//! The generated code is in the repository. A build script could generate it in each build, but the compiler of
//! .proto files and the generator are 40 crates, which a fresh clone would have to compile first. Instead, a test
//! compares the file with the .proto files, and `make generate` writes it. This crate does not depend on
//! `swarmlet-proto`, so that it also works while that crate does not compile.

#[cfg(test)]
mod settings;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod viewer;
