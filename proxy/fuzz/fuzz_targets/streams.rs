#![no_main]

libfuzzer_sys::fuzz_target!(|data: &[u8]| codis_proxy_fuzz::streams::run(data));
