#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| codis_dataplane_fuzz::requests::run(data));
