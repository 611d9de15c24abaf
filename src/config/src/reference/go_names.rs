//! Names of the options of the Go servers.

/// Configuration keys accepted by nats-server 2.15, grouped by block path. Includes all gnatsd
/// 1.2.0 keys.
///
/// Blocks for unsupported features are omitted.
pub(super) const KEYS: [(&str, &str); 13] = [
    (
        "",
        "listen client_advertise port server_name host net debug trace trace_verbose \
         trace_headers logtime logtime_utc mappings maps disable_sublist_cache no_sublist_cache \
         accounts default_sentinel authorization http https http_port monitor_port https_port \
         http_base_path cluster gateway leaf leafnodes store_dir storedir jetstream logfile \
         log_file logfile_size_limit log_size_limit logfile_max_num log_max_num syslog \
         remote_syslog pidfile pid_file ports_file_dir prof_port prof_block_rate max_control_line \
         max_payload max_pending proxy_protocol max_connections max_conn max_traced_msg_len \
         max_subscriptions max_subs max_sub_tokens max_subscription_tokens ping_interval ping_max \
         tls ocsp allow_non_tls write_deadline write_timeout lame_duck_duration \
         lame_duck_grace_period operator operators roots root root_operators root_operator \
         resolver account_resolver accounts_resolver resolver_tls resolver_preload \
         resolver_pinned_accounts no_auth_user system_account system no_system_account no_system \
         no_sys_acc no_header_support trusted trusted_keys connect_error_reports \
         reconnect_error_reports websocket ws mqtt server_tags server_metadata feature_flags \
         default_js_domain ocsp_cache no_fast_producer_stall max_closed_clients proxies \
         max_connect_line allowed_algorithms",
    ),
    (
        "cluster",
        "name listen port host net authorization routes tls cluster_advertise advertise \
         no_advertise connect_retries connect_backoff permissions pool_size accounts compression \
         ping_interval ping_max write_deadline write_timeout",
    ),
    (
        "websocket",
        "listen port host net advertise no_tls tls same_origin allowed_origins allowed_origin \
         allow_origins allow_origin origins origin handshake_timeout compress compression \
         authorization authentication jwt_cookie user_cookie pass_cookie token_cookie \
         no_auth_user headers ping_interval",
    ),
    (
        "authorization",
        "user username pass password token timeout users default_permission default_permissions \
         permissions auth_callout auth_hook proxy_required",
    ),
    (
        "authorization.users",
        "nkey user username pass password permission permissions authorization \
         allowed_connection_types connection_types clients proxy_required",
    ),
    (
        "permissions",
        "pub publish import sub subscribe export publish_allow_responses allow_responses",
    ),
    (
        "accounts.NAME",
        "nkey imports exports jetstream users default_permissions mappings maps limits msg_trace \
         trace_dest",
    ),
    (
        "accounts.NAME.limits",
        "max_connections max_conn max_subscriptions max_subs max_payload max_pay max_leafnodes \
         max_leafs",
    ),
    (
        "accounts.NAME.exports",
        "stream service response response_type threshold response_threshold response_max_time \
         response_time accounts latency account_token_position allow_trace",
    ),
    (
        "accounts.NAME.imports",
        "stream service prefix to share allow_trace",
    ),
    ("permissions.publish", "allow deny"),
    (
        "permissions.allow_responses",
        "max max_msgs max_messages max_responses expires expiration ttl",
    ),
    (
        "tls",
        "cert_file key_file ca_file insecure verify verify_and_map \
         verify_cert_and_check_known_urls allow_insecure_cipher_suites cipher_suites \
         curve_preferences timeout connection_rate_limit pinned_certs cert_store cert_match_by \
         cert_match ca_certs_match handshake_first first immediate cert_match_skip_invalid \
         ocsp_peer certs certificates min_version",
    ),
];

/// Command-line flags accepted by nats-server 2.15, including all gnatsd 1.2.0 flags.
pub(super) const FLAGS: &str = "h help port p n name server_name addr a net client_advertise D debug V VV trace DV DVV T \
         logtime logtime_utc user pass auth m http_port ms https_port c config t sl signal P pid \
         ports_file_dir l log log_size_limit s syslog r remote_syslog version v profile routes \
         cluster cluster_listen cluster_advertise no_advertise connect_retries cluster_name \
         help_tls tls tlsverify tlscert tlskey tlscacert max_traced_msg_len js jetstream sd \
         store_dir";

/// Configuration keys that gnatsd 1.2.0 can reload, grouped by block path.
pub(super) const RELOADABLE: [(&str, &str); 5] = [
    (
        "",
        "client_advertise trace debug logtime max_connections ping_interval ping_max \
         max_control_line max_payload pid_file ports_file_dir log_file syslog remote_syslog \
         write_deadline tls",
    ),
    ("authorization", "user password token timeout users"),
    ("permissions", "publish subscribe"),
    ("tls", "cert_file key_file ca_file verify timeout"),
    (
        "cluster",
        "authorization routes tls cluster_advertise no_advertise connect_retries",
    ),
];
