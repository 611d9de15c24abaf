//! What monitoring leaves out, so that its figures only show the work for applications: the
//! internal client, and the subscriptions of other servers in the system account.

use crate::engine::parts::Parts;
use crate::engine::snapshot::{ShardStats, SubCounts};
use crate::interest::{AccountId, Sub};

fn system_account(parts: &Parts) -> Option<AccountId> {
    parts.cx.config.accounts.system().map(|it| it.id())
}

/// Returns the counts of the subscriptions that monitoring leaves out.
fn hidden(parts: &Parts) -> SubCounts {
    if let Some(system) = system_account(parts).filter(|_| parts.cx.is_cluster_shard) {
        return parts.interest.counts_of(system);
    }
    let (inserts, held) = parts.connections.internal_subscriptions();
    let removes = inserts.saturating_sub(held);
    SubCounts { inserts, removes }
}

/// Takes all that monitoring leaves out from the counters of a shard.
pub(super) fn hide_in_stats(parts: &Parts, stats: &mut ShardStats) {
    parts.connections.hide_internal_traffic(stats);
    let (hidden, interest) = (hidden(parts), &mut stats.interest);
    interest.subscriptions = interest.subscriptions.saturating_sub(hidden.held());
    interest.inserts = interest.inserts.saturating_sub(hidden.inserts);
    interest.removes = interest.removes.saturating_sub(hidden.removes);
}

/// Returns the counts of the subscriptions that monitoring shows for an account.
pub(super) fn subscriptions_of(parts: &Parts, account: AccountId) -> SubCounts {
    let all = parts.interest.counts_of(account);
    if system_account(parts) != Some(account) {
        return all;
    }
    let hidden = hidden(parts);
    SubCounts {
        inserts: all.inserts.saturating_sub(hidden.inserts),
        removes: all.removes.saturating_sub(hidden.removes),
    }
}

/// Returns whether monitoring shows a subscription.
pub(super) fn is_counted(parts: &Parts, sub: &Sub) -> bool {
    parts.connections[sub.conn()].is_client() || system_account(parts) != Some(sub.account())
}
