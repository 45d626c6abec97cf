#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| codis_proxy_fuzz::snapshots::run(data));
