//! What monitoring leaves out, so that its figures only show the work for applications: the
//! internal clients, and the subscriptions of other servers in the system account.

use crate::engine::parts::Parts;
use crate::engine::snapshot::{ShardStats, SubCounts};
use crate::interest::{AccountId, Sub};

fn system_account(parts: &Parts) -> Option<AccountId> {
    parts.cx.config.accounts.system().map(|it| it.id())
}

/// Returns the counts of the subscriptions that monitoring leaves out, in one account or in all.
fn hidden(parts: &Parts, account: Option<AccountId>) -> SubCounts {
    match system_account(parts).filter(|_| parts.cx.is_cluster_shard) {
        Some(system) if account.is_none_or(|it| it == system) => parts.interest.counts_of(system),
        _ => parts.interest.internal_counts(account),
    }
}

/// Takes all that monitoring leaves out from the counters of a shard.
pub(super) fn hide_in_stats(parts: &Parts, stats: &mut ShardStats) {
    parts.connections.hide_internal_traffic(stats);
    let (hidden, interest) = (hidden(parts, None), &mut stats.interest);
    interest.subscriptions = interest.subscriptions.saturating_sub(hidden.held());
    interest.inserts = interest.inserts.saturating_sub(hidden.inserts);
    interest.removes = interest.removes.saturating_sub(hidden.removes);
}

/// Returns the counts of the subscriptions that monitoring shows for an account.
pub(super) fn subscriptions_of(parts: &Parts, account: AccountId) -> SubCounts {
    let all = parts.interest.counts_of(account);
    let hidden = hidden(parts, Some(account));
    SubCounts {
        inserts: all.inserts.saturating_sub(hidden.inserts),
        removes: all.removes.saturating_sub(hidden.removes),
    }
}

/// Returns whether monitoring shows a subscription.
pub(super) fn is_counted(parts: &Parts, sub: &Sub) -> bool {
    let connection = &parts.connections[sub.conn()];
    connection.is_client()
        || !connection.is_internal() && system_account(parts) != Some(sub.account())
}
