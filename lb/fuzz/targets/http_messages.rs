//! See `swarmlet_lb::fuzzing::http_messages`.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| swarmlet_lb::fuzzing::http_messages(data));
