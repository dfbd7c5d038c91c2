//! One page of ListMultipartUploads, which is filled from the uploads of one site or of several. Pure.
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::ControlFlow;
use storage_object::Upload;

/// The parameters of ListMultipartUploads.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct UploadQuery {
    pub prefix: String,
    /// The delimiter, which is never empty.
    pub delimiter: Option<String>,
    pub key_marker: String,
    pub upload_id_marker: Option<String>,
    pub rows_max: usize,
}

/// The first rows after a query's markers, and one more to show that the listing is truncated.
pub struct UploadPage<'a> {
    pub query: &'a UploadQuery,
    /// The rows by key and upload ID. A common prefix has an empty ID, and one of its uploads stands for it.
    pub rows: BTreeMap<(String, String), Upload>,
}

impl<'a> UploadPage<'a> {
    pub fn new(query: &'a UploadQuery) -> Self {
        UploadPage { query, rows: BTreeMap::new() }
    }

    /// Adds the next upload of a store's scan, and breaks once no later one can be on the page.
    pub fn visit(&mut self, upload: Upload) -> ControlFlow<()> {
        let sorted_by = upload.key.split('\0').next().unwrap_or_default();
        let is_beyond = self.rows.last_key_value().is_some_and(|((last, _), _)| sorted_by > last.as_str());
        if self.rows.len() > self.query.rows_max && is_beyond {
            return ControlFlow::Break(());
        }
        self.add(upload);
        ControlFlow::Continue(())
    }

    /// Adds an upload, in any order. The pages of several sites therefore merge into the page of all their uploads.
    pub fn add(&mut self, upload: Upload) {
        let UploadQuery { prefix, delimiter, key_marker, upload_id_marker, rows_max } = self.query;
        let Some(rest) = upload.key.strip_prefix(prefix.as_str()) else { return };
        let cut = delimiter.as_deref().and_then(|it| Some(prefix.len() + rest.find(it)? + it.len()));
        let (key, id) = match cut {
            Some(end) => (upload.key[..end].to_owned(), String::new()),
            None => (upload.key.clone(), upload.id.clone()),
        };

        let follows_id = upload_id_marker.as_ref().is_some_and(|marker| id > *marker);
        if key > *key_marker || (key == *key_marker && follows_id) {
            self.rows.insert((key, id), upload);
        }
        if self.rows.len() > rows_max.saturating_add(1) {
            self.rows.pop_last();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn upload(row: &str) -> Upload {
        let (key, id) = row.split_once('#').unwrap();
        let (key, id) = (key.to_owned(), id.to_owned());
        Upload { id, key, initiated_millis: 0, initiator: None, access: None, checksum: None, encryption: None }
    }

    /// Pages through two sites, each of which contributes only its own page.
    fn listed(mut query: UploadQuery) -> String {
        let sites: [&[&str]; 2] = [&["a#1", "a#3", "d/x#1", "d/y#1", "e#1"], &["a#2", "b#1", "d/z#1", "f/x#1"]];
        let mut all = Vec::new();
        loop {
            let mut merged = UploadPage::new(&query);
            for site in sites {
                let mut own = UploadPage::new(&query);
                _ = site.iter().try_for_each(|row| own.visit(upload(row)));
                own.rows.into_values().for_each(|it| merged.add(it));
            }
            let is_truncated = merged.rows.len() > query.rows_max;
            let shown = Vec::from_iter(merged.rows.into_keys().take(query.rows_max));
            all.extend(shown.iter().map(|(key, id)| format!("{key}{id}")));
            if !is_truncated {
                return all.join(" ");
            }
            let (key, id) = shown.last().unwrap().clone();
            query.key_marker = key;
            query.upload_id_marker = Some(id);
        }
    }

    #[test]
    fn the_pages_of_two_sites_merge_into_one_listing_at_every_page_size() {
        for rows_max in 1..=10 {
            let query = UploadQuery { rows_max, ..UploadQuery::default() };
            assert_eq!(listed(query.clone()), "a1 a2 a3 b1 d/x1 d/y1 d/z1 e1 f/x1");
            assert_eq!(listed(UploadQuery { delimiter: Some("/".into()), ..query.clone() }), "a1 a2 a3 b1 d/ e1 f/");
            assert_eq!(listed(UploadQuery { prefix: "d/".into(), ..query.clone() }), "d/x1 d/y1 d/z1");
            assert_eq!(listed(UploadQuery { key_marker: "d/y".into(), ..query }), "d/z1 e1 f/x1");
        }
    }
}
