//! Tests of both kinds of restore.
