//! Options of the simulated server, which change when clients lose permissions.

use std::sync::Arc;
use std::time::Duration;

use gnatsd_core::auth::{AuthRules, User};
use gnatsd_core::engine::{EngineConfig, Limits};
use gnatsd_core::interest::CacheLimits;
use gnatsd_core::permissions::{AccessLists, Entry, Permissions, Rules};
use gnatsd_core::proto::info::ServerInfo;

use crate::history::{History, Revocation};
use crate::scenario::Scenario;

/// Per-iteration work budgets to choose from. The small ones force a shard to yield in the middle
/// of a batch.
pub(super) const TURN_WORKS: [usize; 4] = [2 * 1024 * 1024, 64, 500, 4000];

/// Smallest work budget. The engine gives some parts of a turn an eighth of the budget.
const TURN_WORK_MIN: usize = 8;

/// Returns a random work budget for the turns of a shard (thread).
pub(super) fn turn_work(seed: u64, scenario: &Scenario) -> usize {
    if scenario.splits_all {
        return TURN_WORK_MIN;
    }
    TURN_WORKS[(seed % 4) as usize]
}

/// Returns the size from which messages are shared. It is small for half of the seeds with a small
/// work budget, where deliveries may take several turns anyway.
fn large_message_bytes(seed: u64, scenario: &Scenario) -> usize {
    if turn_work(seed, scenario) < TURN_WORKS[0] && seed % 8 >= 4 {
        64
    } else {
        Limits::default().large_message_bytes
    }
}

/// Returns the limits of the match cache. With a third of the seeds, it steps aside as it does for
/// changing subjects, and messages cross the shards with labels.
fn match_cache(seed: u64) -> CacheLimits {
    let mut limits = CacheLimits::default();
    limits.simple_sets_max *= usize::from(seed % 3 != 2);
    limits
}

/// Prefix of the server name in INFO. The number of configuration changes is appended to it.
pub(super) const SERVER_NAME: &str = "r";

/// Returns the server configuration with all changes in `history` applied.
pub(crate) fn config(seed: u64, scenario: &Scenario, history: &History) -> EngineConfig {
    let changes = history.revocations.len();
    let limits = Limits::default();
    let auth = if scenario.has_permissions {
        current_permissions(history)
    } else {
        AuthRules::default()
    };
    EngineConfig {
        moves_connections: true,
        limits: Limits {
            // The schedule may keep a client from reading for a long time.
            write_deadline: Duration::from_secs(3_600),
            turn_work: turn_work(seed, scenario),
            match_cache: match_cache(seed),
            large_message_bytes: large_message_bytes(seed, scenario),
            pending_bytes_max: scenario
                .pending_bytes_max
                .unwrap_or(limits.pending_bytes_max),
            ..limits
        },
        info: ServerInfo {
            server_id: "S".into(),
            server_name: format!("{SERVER_NAME}{changes}"),
            version: "2.0.0".into(),
            proto: 1,
            go: "rust".into(),
            host: "127.0.0.1".into(),
            port: 4222,
            headers: true,
            max_payload: 1024 * 1024,
            ..ServerInfo::default()
        },
        auth,
        accounts: Arc::clone(&scenario.accounts),
        ..EngineConfig::default()
    }
}

/// Returns authorization rules that allow everything except the subjects revoked so far.
fn current_permissions(history: &History) -> AuthRules {
    let lists = |is_publish| {
        let changes = history.revocations.iter();
        let forbidden = changes.filter(|r| r.is_publish == is_publish);
        let entry = |r: &Revocation| Entry {
            subject: history.name(r.subject).into(),
            queue: None,
        };
        AccessLists {
            allow: None,
            deny: forbidden.map(entry).collect(),
        }
    };
    let permissions = Permissions::new(Rules {
        publish: lists(true),
        subscribe: lists(false),
        ..Rules::default()
    });
    AuthRules {
        is_required: true,
        has_users: true,
        timeout: Duration::from_secs(3_600),
        anonymous: Some(Arc::new(User {
            name: "anyone".into(),
            permissions: Some(Arc::new(permissions)),
            account: None,
            terms: None,
        })),
    }
}
