//! Finds the ports and URLs that would have less protection than the options suggest.

use gnatsd_core::port::PortKind;

use crate::ports::{is_tls_optional, tls_and_logins};
use crate::settings::Options;

/// Returns an error for each port that admits everybody, although clients need a certificate.
pub(super) fn open_ports(options: &Options) -> Vec<String> {
    let Some(tls) = (options.tls.as_ref())
        .filter(|it| it.verify && !is_tls_optional(PortKind::Client, it, options.allow_non_tls))
    else {
        return Vec::new();
    };
    let websocket = options.websocket.iter().map(|it| {
        let is_meant = it.is_open_on_purpose || it.authorization.no_auth_user.is_some();
        (PortKind::WebSocket, "websocket", "over WebSocket", is_meant)
    });
    let mqtt = options.mqtt.iter().map(|it| {
        let is_meant = it.is_open_on_purpose || it.authorization.no_auth_user.is_some();
        (PortKind::Mqtt, "mqtt", "with MQTT", is_meant)
    });
    let leaves = (options.leaves.iter()).map(|it| {
        (
            PortKind::Leaf,
            "leafnodes",
            "as a leaf node",
            it.is_open_on_purpose,
        )
    });
    let ports = websocket.chain(mqtt).chain(leaves);
    ports
        .filter(|&(kind, _, _, is_meant)| !is_meant && admits_everybody(kind, options))
        .map(|(_, block, how, _)| {
            tls.located(&format!(
                "Clients need a certificate, but anybody could connect {how}: give the {block} \
                 block a login, or mandatory tls with verify; to open its port on purpose, add \
                 there: authorization {{}}"
            ))
        })
        .collect()
}

/// Returns whether a port exists, and admits a peer with neither a certificate nor credentials.
fn admits_everybody(kind: PortKind, options: &Options) -> bool {
    let Some((tls, Ok(authenticator))) = tls_and_logins(kind, options) else {
        return false;
    };
    let rules = authenticator.rules();
    (!rules.is_required || rules.anonymous.is_some())
        && tls.is_none_or(|it| !it.verify || is_tls_optional(kind, &it, options.allow_non_tls))
}

/// Returns an error for each list of URLs that demands TLS, but has no `tls` block. Both ends of a
/// route or gateway show a certificate, so the scheme alone cannot switch TLS on.
pub(super) fn plain_connections(options: &Options) -> Vec<String> {
    let mut errors = Vec::new();
    if let Some(cluster) = options.cluster.as_ref().filter(|it| it.tls.is_none())
        && cluster.routes.iter().any(|url| url.requires_tls)
    {
        errors.push(format!(
            "{}: the URL of a route demands TLS, but the cluster has no tls block; add one, or \
             write nats:// for routes without encryption",
            cluster.origin
        ));
    }
    if let Some(gateway) = options.gateway.as_ref().filter(|it| it.tls.is_none()) {
        let plain = gateway.clusters.iter().filter(|it| it.tls.is_none());
        for entry in plain.filter(|it| it.remote.urls.iter().any(|url| url.requires_tls)) {
            errors.push(format!(
                "the URL of the gateway to {:?} demands TLS, but neither its entry nor the \
                 gateway block has a tls block; add one, or write nats:// for a gateway without \
                 encryption",
                entry.remote.name
            ));
        }
    }
    errors
}

#[cfg(test)]
mod tests {
    use crate::test_support::{errors, resolve_line};

    #[test]
    fn no_port_avoids_the_certificates_of_clients_by_accident() {
        let users = "authorization { users: [{user: a, password: p}] }";
        let anonymous = format!("{users}, no_auth_user: a");
        let system = "accounts { $SYS { users: [{user: s, password: p}] } }";
        for port in [
            "mqtt { port: 1",
            "ws { port: 1, no_tls: true",
            "leaf { port: 1",
        ] {
            for (rest, keys, is_refused) in [
                ("", "", true),
                ("", "tls { cert_file: c }", true),
                ("", "authorization { timeout: 2 }", true),
                (&anonymous, "", true),
                (system, "", true),
                (users, "", false),
                ("allow_non_tls: true", "", false),
                ("", "tls { verify: true }", false),
                ("", "authorization { user: u, password: p }", false),
                ("", "authorization {}", false),
                (&anonymous, "authorization {}", false),
            ] {
                let text = format!("tls {{ verify: true }}\n{rest}\n{port}, {keys} }}");
                let found = errors(&text);
                assert_eq!(found.len(), usize::from(is_refused), "{text}: {found:?}");
                assert!(found.iter().all(|it| it.ends_with("authorization {}")));
            }
        }
        for (rest, count) in [
            (format!("{users}, mqtt {{ port: 1, no_auth_user: a }}"), 0),
            (
                "leaf { port: 1, authorization { account: '$G' } }".to_owned(),
                0,
            ),
            ("leaf { remotes: [{url: 'nats://h'}] }".to_owned(), 0),
            // The handshake of clients comes first, so only devices can do without it.
            (
                "allow_non_tls: true, mqtt { port: 1, tls { verify: true } }".to_owned(),
                1,
            ),
        ] {
            let text = format!("tls {{ verify: true, handshake_first: true }}\n{rest}");
            assert_eq!(errors(&text).len(), count, "{text}");
        }
    }

    #[test]
    fn url_that_demands_tls_needs_a_tls_block() {
        let files = [
            "cluster { port: 1, routes: ['nats://a:1', 'URL'], BLOCK }",
            "gateway { name: A, port: 1, gateways: [{name: B, urls: ['nats://a:1', 'URL']}], BLOCK }",
            "gateway { name: A, port: 1, gateways: [{name: B, url: 'URL', BLOCK }] }",
        ];
        for file in files {
            for (scheme, block, count) in [
                ("tls", "", 1),
                ("TLS", "", 1),
                ("nats+tls", "", 1),
                ("wss", "", 1),
                ("tls", "tls { cert_file: c }", 0),
                ("nats-route", "", 0),
            ] {
                let url = format!("{scheme}://u:s3cret@h:1");
                let text = file.replace("URL", &url).replace("BLOCK", block);
                let found = errors(&text);
                assert_eq!(found.len(), count, "{text}: {found:?}");
                assert!(
                    found
                        .iter()
                        .all(|it| it.contains("demands TLS") && !it.contains("s3cret"))
                );
            }
        }
        for line in [
            "--cluster nats://h:1 --routes tls://h:2",
            "--cluster tls://h:1",
        ] {
            let found = resolve_line(line).unwrap_err().concat();
            assert!(found.contains("demands TLS"), "{line}: {found}");
        }
    }
}
