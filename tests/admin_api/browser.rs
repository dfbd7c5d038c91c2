//! A client of the console, with cookies and without scripts.
use super::*;
use std::collections::BTreeMap;

#[derive(Clone)]
pub struct Browser {
    url: String,
    pub cookies: BTreeMap<String, String>,
    csrf: String,
}

impl Browser {
    /// Returns a browser that has logged in, or `None` if the login was refused.
    pub async fn log_in(site: &Site, access_key: &str, secret_key: &str) -> Option<Browser> {
        let configuration = fs::read_to_string(site.root().join("fra/site.yaml")).unwrap();
        let url = format!("http://{}", between(&configuration, "console: {listen: \"", "\""));
        let mut browser = Browser { url, cookies: BTreeMap::new(), csrf: String::new() };
        browser.open("/login").await;
        let form = format!("access_key={access_key}&secret_key={}", encode_component(secret_key));
        if browser.post("/login", &form).await.0 != 303 {
            return None;
        }
        browser.open("/buckets").await;
        Some(browser)
    }

    async fn open(&mut self, path: &str) {
        let (_, page) = self.send(self.request("GET", path, String::new())).await;
        self.csrf = between(&page, "name=\"csrf\" value=\"", "\"").into();
    }

    pub async fn post(&mut self, path: &str, fields: &str) -> (u16, String) {
        self.send(self.form(path, fields)).await
    }

    pub fn form(&self, path: &str, fields: &str) -> Request<String> {
        self.request("POST", path, format!("csrf={}&{fields}", self.csrf))
    }

    fn request(&self, method: &str, path: &str, body: String) -> Request<String> {
        let cookies = Vec::from_iter(self.cookies.iter().map(|(name, value)| format!("{name}={value}"))).join("; ");
        Request::builder()
            .method(method)
            .uri(format!("{}{path}", self.url))
            .header("cookie", cookies)
            .body(body)
            .unwrap()
    }

    async fn send(&mut self, request: Request<String>) -> (u16, String) {
        let (status, response) = raw::exchange(request).await;
        for cookie in response.lines().filter_map(|line| line.strip_prefix("set-cookie: ")) {
            self.cookies.insert(between(cookie, "", "=").into(), between(cookie, "=", ";").into());
        }
        (status, response)
    }
}

/// Returns the text after the first `start`, up to the next `end`.
pub fn between<'a>(text: &'a str, start: &str, end: &str) -> &'a str {
    let found = text.split_once(start).and_then(|(_, rest)| rest.split_once(end));
    found.unwrap_or_else(|| panic!("no {start} in {text}")).0
}
