//! See `swarmlet_lb::fuzzing::request_routes`.

#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| swarmlet_lb::fuzzing::request_routes(data));
