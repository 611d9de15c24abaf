//! Fuzz target for the head of an HTTP request.
#![no_main]

use gnatsd_access::http::{Request, Response, ResponseFormat, credentials, find_head_end};
use libfuzzer_sys::fuzz_target;

fuzz_target!(|input: &[u8]| {
    let Some(length) = find_head_end(input, 0) else {
        return;
    };
    // The end is the same if the last byte arrives alone.
    assert_eq!(find_head_end(&input[..length - 1], 0), None);
    assert_eq!(find_head_end(input, length - 1), Some(length));
    let Ok(request) = Request::parse(&input[..length]) else {
        return;
    };
    drop(credentials(&request));
    if let Some(location) = request.target.redirect() {
        assert!(location.starts_with('/') && !location.starts_with("//"));
        let encode = |location| Response::moved(location).encode(ResponseFormat::default());
        let lines = |bytes: Vec<u8>| {
            let head = &bytes[..find_head_end(&bytes, 0).expect("a head")];
            head.iter().filter(|&&byte| byte == b'\n').count()
        };
        assert_eq!(lines(encode(&location)), lines(encode("/")));
    }
});
