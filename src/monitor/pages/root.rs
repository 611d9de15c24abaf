//! `/`: the start page. Its files are in `src/monitor/assets`, and are embedded in the program.

use super::{Content, Kind};

/// Lists files of the start page with their content.
macro_rules! embed {
    ($($name:literal,)*) => {
        &[$(($name, include_bytes!(concat!("../assets/", $name))),)*]
    };
}

/// Names and contents of all files of the start page.
const FILES: &[(&str, &[u8])] = embed![
    "api.js",
    "chart.js",
    "charts.js",
    "columns.js",
    "detail.js",
    "dom.js",
    "feed.js",
    "format.js",
    "history.js",
    "icon.svg",
    "index.html",
    "page.css",
    "page.js",
    "status.js",
    "table.js",
    "tables.js",
    "uplot-license.txt",
    "uplot.css",
    "uplot.js",
    "welcome.js",
];

/// Name of the file that is served at `/`.
const INDEX: &str = "index.html";

/// Returns the file with this path: the page itself at `/`, and its parts below `/page/`.
pub(super) fn file(path: &[u8]) -> Option<Content> {
    let name = match path {
        b"/" => INDEX.as_bytes(),
        _ => path
            .strip_prefix(b"/page/")
            .filter(|name| *name != INDEX.as_bytes())?,
    };
    let (name, body) = FILES.iter().find(|(own, _)| own.as_bytes() == name)?;
    let media_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("js") => "text/javascript; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/plain; charset=utf-8",
    };
    Some(Content {
        kind: Kind::Other(media_type),
        body: body.to_vec(),
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;

    use super::*;
    use crate::monitor::http::SHARD_UNAVAILABLE_BODY;
    use crate::monitor::tests::{FakeShards, exchange, get, serve};

    #[test]
    fn all_files_are_embedded_and_have_at_most_150_kb() {
        let folder = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/src/monitor/assets"));
        let names = folder.unwrap().map(|entry| entry.unwrap().file_name());
        let embedded: BTreeSet<_> = FILES.iter().map(|(name, _)| name.into()).collect();
        assert_eq!(names.collect::<BTreeSet<_>>(), embedded);
        let bytes: usize = FILES.iter().map(|(_, body)| body.len()).sum();
        assert!(bytes <= 150_000, "{bytes}");
    }

    #[test]
    fn page_knows_the_text_for_a_silent_shard() {
        let script = String::from_utf8(file(b"/page/api.js").unwrap().body).unwrap();
        let (_, rest) = script.split_once("const STALLED_TEXT = \"").unwrap();
        assert!(SHARD_UNAVAILABLE_BODY.starts_with(rest.split('"').next().unwrap()));
    }

    #[test]
    fn every_link_is_relative_and_leads_to_a_page() {
        let (addr, _) = serve(FakeShards::default());
        let (status, kind, body) = get(addr, "/?callback=f");
        assert_eq!((status, kind.as_str()), (200, "text/html; charset=utf-8"));
        assert!(
            body.starts_with("<!DOCTYPE html>") && body.is_ascii(),
            "{body}"
        );
        let links = body
            .split(" href=\"")
            .skip(1)
            .chain(body.split(" src=\"").skip(1));
        let links = links.filter_map(|link| link.split('"').next());
        let links: Vec<_> = links.filter(|link| !link.starts_with('#')).collect();
        for link in &links {
            assert_eq!(get(addr, &format!("/{link}")).0, 200, "{link}");
        }
        for link in ["varz", "connz", "routez", "subsz"] {
            assert!(links.contains(&link), "{link}");
        }
    }

    #[test]
    fn files_have_their_type_and_a_strict_policy() {
        let (addr, _) = serve(FakeShards::default());
        assert_eq!(
            get(addr, "/page/page.js").1,
            "text/javascript; charset=utf-8"
        );
        for path in ["/", "/page/icon.svg"] {
            let text = exchange(addr, &format!("HEAD {path} HTTP/1.0\r\n\r\n"));
            assert!(
                text.contains("\r\nContent-Security-Policy: default-src 'none'; "),
                "{text}"
            );
            assert!(
                text.contains("nosniff") && !text.contains("-inline"),
                "{text}"
            );
        }
        for path in ["/page/", "/page/index.html", "/page/mod.rs", "/page.js"] {
            assert_eq!(get(addr, path).0, 404, "{path}");
        }
    }
}
