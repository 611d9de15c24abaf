//! What an operator can do about absent members. Each text begins with the simplest step.

use crate::interface::Member;

fn start(absent: &[Member]) -> String {
    match absent {
        [one] => format!("{one} is down. Start it. If it is gone for good"),
        _ => format!(
            "{} are down. Start them. If they are gone for good",
            absent.join(", ")
        ),
    }
}

/// Returns the advice for members whose removal loses nothing that the others have confirmed.
pub(crate) fn removal(absent: &[Member], has_gateways: bool) -> String {
    // That command of `nats` fails with the meta groups of several clusters.
    let commands = Vec::from_iter(absent.iter().map(|it| match has_gateways {
        true => removal_request(it),
        false => format!("run 'nats server cluster peer-remove {it}'"),
    }));
    format!(
        "{}, {}. Without a user of the system account, run 'gnatsd -c FILE --rescue {}' on \
         another member, and reload that",
        start(absent),
        commands.join(" and "),
        absent.join(",")
    )
}

fn removal_request(peer: &str) -> String {
    format!("send {{\"peer\":\"{peer}\"}} to $JS.API.SERVER.REMOVE")
}

/// Returns the advice for members that a majority needs.
pub(crate) fn rescue(absent: &[Member]) -> String {
    format!(
        "{}, run 'gnatsd -c FILE --rescue {}' on another member, and reload that. It can lose \
         messages",
        start(absent),
        absent.join(",")
    )
}

/// Returns the advice for another cluster that stores streams, or may do so.
pub(crate) fn cluster(name: &str) -> String {
    format!(
        "the cluster {name} is away. If it is gone for good, {} in the system account",
        removal_request(name)
    )
}
