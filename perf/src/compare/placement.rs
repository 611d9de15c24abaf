//! Placement of connections on the shards (threads) of a server, and the check that the server has
//! followed it.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::thread;
use std::time::{Duration, Instant};

use serde_json::Value;

use super::peers::Running;
use crate::Result;
use crate::report::Outcome;
use crate::scenario::Shape;

/// How long to wait for the server to drop connections left over from an earlier measurement.
const DISCONNECT_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for a response from the server's monitoring port.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Acceptable fraction of cross-shard messages when half the publishers share the subscriber's
/// shard. The range allows for some publishers running slightly ahead of others.
const CROSSED_SHARE: std::ops::RangeInclusive<f64> = 0.4..=0.6;

/// How publishers and their subscriber are distributed across a two-shard server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Placement {
    /// All publishers are on the same shard as the subscriber.
    Together,
    /// The publisher and the subscriber are on different shards. Multiple publishers alternate
    /// between the two shards.
    Apart,
}

impl Placement {
    /// Returns how many idle connections to open before each publisher so that it lands on the
    /// intended shard. Assumes that the subscriber connects first.
    pub(crate) fn placeholders(self) -> usize {
        match self {
            Placement::Together => 1,
            Placement::Apart => 0,
        }
    }

    /// Waits until no client is connected to the server.
    ///
    /// # Errors
    /// Returns an error if the monitoring port does not respond or a client stays connected.
    pub(crate) fn wait_until_empty(self, server: &Running) -> Result<()> {
        let begin = Instant::now();
        while sum_over_shards(&varz(&server.monitor)?, "connections")? > 0 {
            if begin.elapsed() > DISCONNECT_TIMEOUT {
                return Err("somebody else is connected".into());
            }
            thread::sleep(Duration::from_millis(1));
        }
        Ok(())
    }

    /// Checks that the server reports the expected number of cross-shard messages.
    ///
    /// # Errors
    /// Returns an error if the number is wrong or the monitoring port does not respond.
    pub(crate) fn verify(self, server: &Running, outcome: &Outcome) -> Result<()> {
        let varz = varz(&server.monitor)?;
        let crossed = sum_over_shards(&varz, "crossed_out")?;
        let published = sum_over_shards(&varz, "in_msgs")?;
        let is_complete = published >= outcome.published;
        if is_complete && self.is_expected(outcome.scenario.shape, crossed, published) {
            return Ok(());
        }
        Err(
            format!("{self:?}, but {crossed} of {published} messages crossed between shards")
                .into(),
        )
    }

    /// Returns whether the number of cross-shard messages (`crossed` out of `published`) is
    /// consistent with this placement.
    fn is_expected(self, shape: Shape, crossed: u64, published: u64) -> bool {
        match (self, shape) {
            (Placement::Together, _) => crossed == 0,
            (Placement::Apart, Shape::FanIn(2..)) => {
                CROSSED_SHARE.contains(&(crossed as f64 / published as f64))
            }
            (Placement::Apart, _) => crossed == published,
        }
    }
}

/// Fetches the server statistics (`/varz`) from the monitoring port at this address.
fn varz(monitor: &str) -> Result<Value> {
    let asked = || -> std::io::Result<Vec<u8>> {
        let mut stream = TcpStream::connect(monitor)?;
        stream.set_read_timeout(Some(RESPONSE_TIMEOUT))?;
        write!(stream, "GET /varz HTTP/1.0\r\n\r\n")?;
        let mut answer = Vec::new();
        stream.read_to_end(&mut answer)?;
        Ok(answer)
    };
    let answer = asked().map_err(|e| format!("monitor at {monitor}: {e}"))?;
    let body = answer.windows(4).position(|bytes| bytes == b"\r\n\r\n");
    Ok(serde_json::from_slice(
        &answer[body.map_or(0, |at| at + 4)..],
    )?)
}

/// Sums a per-shard counter in a `/varz` response.
fn sum_over_shards(varz: &Value, figure: &str) -> Result<u64> {
    let shards = varz["shards"].as_array().ok_or("no shards in /varz")?;
    let number = |shard: &Value| shard[figure].as_u64();
    let numbers: Option<Vec<u64>> = shards.iter().map(number).collect();
    let numbers = numbers.ok_or_else(|| format!("no {figure} in /varz"))?;
    Ok(numbers.iter().sum())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn figures_are_summed() {
        let varz = json!({ "shards": [{ "a": 1 }, { "a": 2 }] });
        assert_eq!(sum_over_shards(&varz, "a").unwrap(), 3);
        assert!(sum_over_shards(&varz, "b").is_err());
        assert!(sum_over_shards(&json!({}), "a").is_err());
    }

    #[test]
    fn crossed_share_matches_the_placement() {
        let fan_in = Shape::FanIn(4);
        for (placement, shape, crossed, is_expected) in [
            (Placement::Together, Shape::OneToOne, 0, true),
            (Placement::Together, fan_in, 1, false),
            (Placement::Apart, Shape::OneToOne, 1000, true),
            (Placement::Apart, Shape::FanIn(1), 999, false),
            (Placement::Apart, fan_in, 450, true),
            (Placement::Apart, fan_in, 1000, false),
            (Placement::Apart, fan_in, 0, false),
        ] {
            let found = placement.is_expected(shape, crossed, 1000);
            assert_eq!(found, is_expected, "{placement:?} {shape} {crossed}");
        }
    }
}
