//! Checks the documents of the whole repository: their links and command lines. Also checks the commands that
//! messages advise.
//!
//! The tests are in this crate because only it knows the syntax of the command line. The examples really run in
//! `integration-tests/tests/clusters/manual.rs`.

mod advice;
mod command_lines;
mod links;
mod repository;
