//! `/`: the start page, with links to the other pages.

use super::{PageError, Request};
use crate::monitor::http::HttpResponse;

/// Renders the monitoring index page.
pub(super) fn page(request: &Request<'_>) -> Result<HttpResponse, PageError> {
    let links = request.pages.table.iter().filter_map(|page| {
        let (path, name) = (page.path, page.path.trim_start_matches('/'));
        let summary = page.summary?;
        Some(format!(
            "<li><a href=\"{path}\">{name}</a> {summary}</li>\n"
        ))
    });
    let links: String = links.collect();
    Ok(HttpResponse::html(&format!(
        "<!DOCTYPE html>
<html lang=\"en\">
<head><title>gnatsd</title></head>
<body>
<h1>gnatsd</h1>
<ul>
{links}</ul>
<a href=\"https://docs.nats.io/running-a-nats-service/nats_admin/monitoring\">help</a>
</body>
</html>
"
    )))
}

#[cfg(test)]
mod tests {
    use crate::monitor::tests::{FakeShards, get, serve};

    #[test]
    fn links_are_those_of_gnatsd_1_2_0() {
        let (addr, _) = serve(FakeShards::default());
        let (status, kind, body) = get(addr, "/?callback=f");
        assert_eq!((status, kind.as_str()), (200, "text/html; charset=utf-8"));
        assert!(body.starts_with("<!DOCTYPE html>"), "{body}");
        assert!(body.is_ascii(), "{body}");
        let links = body.split("href=\"/").skip(1);
        let links: Vec<_> = links.filter_map(|link| link.split('"').next()).collect();
        assert_eq!(links, ["varz", "connz", "routez", "subsz"]);
    }
}
