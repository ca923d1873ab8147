//! Reads and writes small objects that are not part of a segment.

use bytes::Bytes;
use object_store::path::Path;
use object_store::{ObjectStoreExt, PutMode};

use super::{Bucket, client};
use crate::Result;

impl Bucket {
    pub(crate) fn url_of(&self, key: &str) -> String {
        format!("{self}/{}", self.path_of(key))
    }

    pub(crate) fn get_object(&self, key: &str, limit: u64) -> Result<Bytes> {
        let path = self.path_of(key);
        let get = self.spawn(|client| async move { client.get(&path, limit).await });
        get.wait().map_err(|fault| fault.at(self.url_of(key)))
    }

    /// Writes an object atomically. Fails if it exists.
    pub(crate) fn create_object(&self, key: &str, text: String) -> Result<()> {
        let path = self.path_of(key);
        let put = self.spawn(|client| async move {
            let request = client.store.put_opts(&path, text.into(), PutMode::Create.into());
            client.call(request).await.map(drop)
        });
        put.wait().map_err(|fault| fault.at(self.url_of(key)))
    }

    pub(crate) fn delete_object(&self, key: &str) -> Result<()> {
        let path = self.path_of(key);
        let delete =
            self.spawn(|client| async move { client.call(client.store.delete(&path)).await });
        delete.wait().map_err(|fault| fault.at(self.url_of(key)))
    }

    fn path_of(&self, key: &str) -> Path {
        client::path(&format!("{}{key}", self.0.key_prefix))
    }
}
