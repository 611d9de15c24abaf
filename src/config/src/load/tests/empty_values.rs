//! Tests for the empty values that templates write.

use crate::Options;
use crate::test_support::{errors, read_options, resolve_line};

/// Blocks, each with its keys for which `""` means "not set". `@` marks their place.
const BLOCKS: [(&str, &str); 4] = [
    (
        "@",
        "cluster syslog remote_syslog ports_file_dir trace_verbose max_traced_msg_len \
         log_size_limit logfile_size_limit log_max_num logfile_max_num lame_duck_duration \
         lame_duck_grace_period write_timeout max_client_memory \
         accounts system_account no_system_account operator resolver mappings ocsp proxies \
         websocket http_base_path prof_port max_sub_tokens no_header_support \
         jetstream leafnodes server_tags",
    ),
    (
        "tls { @ }",
        "min_version verify_cert_and_check_known_urls insecure certs cert_store ocsp_peer \
         connection_rate_limit",
    ),
    (
        "authorization { token: t, @ }",
        "auth_callout proxy_required",
    ),
    (
        "authorization { users: [{user: a, password: b, @ }] }",
        "allowed_connection_types connection_types clients proxy_required",
    ),
];

#[test]
fn empty_values_mean_not_set() {
    for (block, keys) in BLOCKS {
        let expected = read_options(&block.replace('@', ""));
        for key in keys.split(' ') {
            for value in ["''", "$EMPTY"] {
                let text = block.replace('@', &format!("{key}: {value}"));
                let text = format!("EMPTY: ''\n{text}");
                assert_eq!(read_options(&text), expected, "{text}");
            }
        }
    }
}

#[test]
fn empty_strings_select_the_default() {
    let keys = "host client_advertise server_name pid_file log_file no_auth_user pin \
                max_subscription_bytes";
    for key in keys.split(' ') {
        assert_eq!(
            read_options(&format!("{key}: ''")),
            Options::default(),
            "{key}"
        );
    }
    let flags = "cluster cluster_name cluster_advertise routes ports_file_dir remote_syslog signal";
    for flag in flags.split(' ') {
        let resolved = resolve_line(&format!("--{flag}=")).unwrap();
        assert_eq!(resolved.options, Options::default(), "{flag}");
    }
}

#[test]
fn false_and_zero_are_no_empty_values() {
    for key in [
        "gateway",
        "websocket",
        "operator",
        "system_account",
        "store_dir",
    ] {
        for value in ["false", "0"] {
            assert_eq!(errors(&format!("{key}: {value}")).len(), 1, "{key}");
        }
    }
}

#[test]
fn empty_values_remove_no_restriction() {
    for text in [
        "authorization: ''",
        "tls: ''",
        "tls { verify: '' }",
        "tls { verify_and_map: '' }",
        "tls { pinned_certs: '' }",
        "authorization { users: '' }",
        "authorization { users: [{user: a, password: ''}] }",
        "authorization { users: [{user: a, password: b, permissions: ''}] }",
        "authorization { users: [{user: a, password: b, clients: ['']}] }",
        "EMPTY: ''; authorization { token: $EMPTY }",
        "cluster { port: 1, tls: '' }",
        "cluster { port: 1, authorization: '' }",
        "EMPTY: ''; cluster { port: 1, authorization { user: a, password: $EMPTY } }",
    ] {
        assert_eq!(errors(text).len(), 1, "{text}");
    }
}
