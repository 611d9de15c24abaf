//! The rule for the empty values that templates write: `""`, `false` and 0.
//!
//! A key that the server ignores accepts them. It must go on doing so when it gains a meaning, or
//! an upgrade would stop the server. An empty value that an option cannot take therefore leaves it
//! unset, except for the keys in [`KEYS_WITH_VALUE`].

use crate::block::Key;

/// Keys that refuse an empty value which they cannot take, in any block. Either they have always
/// done so, or the value could remove a login, TLS or another restriction without notice. A key
/// that an earlier release has accepted with an empty value must never be added.
const KEYS_WITH_VALUE: &str = "\
    host port listen client_advertise server_name http_port http https_port https log_file logtime \
    debug pid_file cores driver max_control_line max_payload max_pending write_deadline \
    max_connections max_subscriptions ping_interval ping_max \
    name routes cluster_advertise no_advertise connect_retries \
    http_authorization authorization no_auth_user timeout user password token nkey users \
    issuer auth_users xkey allowed_accounts dir \
    default_permissions permissions publish subscribe allow deny allow_responses max expires \
    tls cert_file key_file ca_file verify verify_and_map handshake_first pinned_certs \
    cipher_suites curve_preferences no_tls same_origin allowed_origins \
    accounts limits exports imports mappings stream service account subject prefix to share \
    account_token_position response_type response_threshold latency sampling \
    destination weight cluster url deny_imports deny_exports";

/// Returns whether a key, by its first name, is exempt from the rule.
pub(crate) fn needs_value(key: &str) -> bool {
    KEYS_WITH_VALUE.split(' ').any(|other| other == key)
}

/// Returns whether the errors of an empty value are dropped for `option`.
pub(super) fn may_be_empty(option: &Key) -> bool {
    !option.is_secret && !needs_value(option.names[0])
}
