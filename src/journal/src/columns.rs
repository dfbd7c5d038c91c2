//! Decodes the rows of the SQLite and PostgreSQL journals, whose columns have the same names.
use crate::{Conflict, Error, LinkId, Mapped, Upload, delete_hold, reach, sql};
use isthmus_link::{Checkpoint, Reason, Row, RowState};
use sqlx::postgres::PgRow;
use sqlx::sqlite::SqliteRow;
use sqlx::{Decode, Postgres, Row as _, Sqlite, Type};
use storage_core::feed::Cursor;
use storage_model::version::VersionId;

/// A type that both databases can decode.
pub trait Value: for<'r> Decode<'r, Sqlite> + for<'r> Decode<'r, Postgres> + Type<Sqlite> + Type<Postgres> {}

impl<T: for<'r> Decode<'r, Sqlite> + for<'r> Decode<'r, Postgres> + Type<Sqlite> + Type<Postgres>> Value for T {}

/// A row of either database. Each column that they store differently has its own method.
pub trait Columns {
    fn read<T: Value>(&self, column: &str) -> Result<T, Error>;
    /// Reads text that may contain NUL.
    fn text(&self, column: &str) -> Result<String, Error>;
    fn version_id(&self) -> Result<VersionId, Error>;
    fn is_parked(&self) -> Result<bool, Error>;
    fn traceparent(&self) -> Result<Option<String>, Error>;
}

impl Columns for SqliteRow {
    fn read<T: Value>(&self, column: &str) -> Result<T, Error> {
        Ok(self.try_get::<T, _>(column)?)
    }

    fn text(&self, column: &str) -> Result<String, Error> {
        self.read(column)
    }

    fn version_id(&self) -> Result<VersionId, Error> {
        let id = self.text("version_id")?;
        id.parse().map_err(|e| Error::Unusable(format!("invalid value in column version_id: {e}")))
    }

    fn is_parked(&self) -> Result<bool, Error> {
        Ok(self.text("state")? == "parked")
    }

    fn traceparent(&self) -> Result<Option<String>, Error> {
        self.read("traceparent")
    }
}

impl Columns for PgRow {
    fn read<T: Value>(&self, column: &str) -> Result<T, Error> {
        Ok(self.try_get::<T, _>(column)?)
    }

    fn text(&self, column: &str) -> Result<String, Error> {
        String::from_utf8(self.read(column)?)
            .map_err(|_| Error::Unusable(format!("column {column} is not valid UTF-8")))
    }

    fn version_id(&self) -> Result<VersionId, Error> {
        let id = self.read::<Vec<u8>>("version_id")?.try_into().map(VersionId::from_bytes);
        id.map_err(|_| Error::Unusable("column version_id is not 16 bytes long".into()))
    }

    fn is_parked(&self) -> Result<bool, Error> {
        self.read("parked")
    }

    fn traceparent(&self) -> Result<Option<String>, Error> {
        Ok(self.read::<Option<Vec<u8>>>("traceparent")?.and_then(|bytes| String::from_utf8(bytes).ok()))
    }
}

pub fn uint(row: &impl Columns, column: &str) -> Result<u64, Error> {
    sql::uint(row.read(column)?, column)
}

pub fn blob(cursor: &Option<Cursor>) -> Option<Vec<u8>> {
    cursor.as_ref().map(|cursor| cursor.0.to_vec())
}

fn cursor(row: &impl Columns, column: &str) -> Result<Option<Cursor>, Error> {
    Ok(row.read::<Option<Vec<u8>>>(column)?.map(|bytes| Cursor(bytes.into())))
}

pub fn link_of(row: &impl Columns) -> Result<LinkId, Error> {
    Ok(LinkId { rule: row.read("rule")?, bucket: row.read("bucket")?, peer: row.read("peer")? })
}

pub fn checkpoint_of(row: &impl Columns) -> Result<Checkpoint, Error> {
    let committed_through = uint(row, "committed_through")?;
    let reach = row.read::<Option<String>>("reach")?.map(|text| reach::from_text(&text)).transpose()?;
    let delete_hold = row.read::<Option<String>>("brake")?.map(|text| delete_hold::from_text(&text)).transpose()?;
    Ok(Checkpoint {
        cursor: cursor(row, "cursor")?,
        floor: cursor(row, "floor")?,
        committed_through,
        reach,
        delete_hold,
    })
}

pub fn row_of(row: &impl Columns) -> Result<Row, Error> {
    Ok(Row {
        key: row.text("key")?,
        version_id: row.version_id()?,
        pending_since: uint(row, "pending_since")?,
        bytes: uint(row, "bytes")?,
        attempts: u32::try_from(uint(row, "attempts")?).unwrap_or(u32::MAX),
        next_attempt: uint(row, "next_attempt")?,
        last_error: row.text("last_error")?,
        reason: Reason::of(&row.read::<String>("reason")?),
        state: if row.is_parked()? { RowState::Parked } else { RowState::Pending },
        floor: cursor(row, "floor")?,
        traceparent: row.traceparent()?,
    })
}

pub fn mapped_of(row: &impl Columns) -> Result<Mapped, Error> {
    let state: Vec<u8> = row.read("state")?;
    let state = state.try_into().map_err(|_| Error::Unusable("version_map.state must be 16 bytes long".into()))?;
    let remote_id = row.text("remote_id")?;
    let state = u128::from_be_bytes(state);
    Ok(Mapped { key: row.text("key")?, version_id: row.version_id()?, remote_id, born: uint(row, "born")?, state })
}

pub fn upload_of(row: &impl Columns) -> Result<Upload, Error> {
    Ok(Upload { key: row.text("key")?, version_id: row.version_id()?, upload_id: row.text("upload_id")? })
}

pub fn conflict_of(row: &impl Columns) -> Result<Conflict, Error> {
    Ok(Conflict {
        bucket: row.read("bucket")?,
        key: row.text("key")?,
        later: row.read("later")?,
        earlier: row.read("earlier")?,
        seen_millis: uint(row, "seen_millis")?,
    })
}
