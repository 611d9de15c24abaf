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
pub(crate) fn removal(absent: &[Member]) -> String {
    let commands = Vec::from_iter(
        absent
            .iter()
            .map(|it| format!("'nats server cluster peer-remove {it}'")),
    );
    format!(
        "{}, run {}. Without a user of the system account, run 'gnatsd -c FILE --rescue {}' on \
         another member, and reload that",
        start(absent),
        commands.join(" and "),
        absent.join(",")
    )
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
        "the cluster {name} is away. If it is gone for good, send {{\"peer\":\"{name}\"}} to \
         $JS.API.SERVER.REMOVE in the system account"
    )
}
