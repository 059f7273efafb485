//! The KV configuration (100, 101, 102, 219). Source: RocketMQ 5.3.3 `DefaultRequestProcessor`,
//! `KVConfigManager`.

use bytes::Bytes;
use signpost_remoting::body::KvTable;
use signpost_remoting::namesrv::{
    DeleteKvConfigHeader, GetKvConfigResponseHeader, PutKvConfigHeader,
};
use signpost_remoting::{RemotingCommand, response};

use super::writing::until_led;
use super::{Admitted, Handled, done, failed};
use crate::errors::{Missing, ServiceError, check_length};
use crate::routes::{KV_NAME_BYTES_MAX, KV_VALUE_BYTES_MAX, RouteTables};

/// Handles PUT_KV_CONFIG (100).
pub(super) fn put(Admitted { shared, caller, request, .. }: Admitted<'_>) -> Handled {
    shared.write(move |_, deadline| async move {
        let Ok(PutKvConfigHeader { namespace, key, value }) =
            PutKvConfigHeader::from_ext(&request.ext)
        else {
            let remark = "namespace or key is null";
            return Ok(RemotingCommand::error(response::SYSTEM_ERROR, remark));
        };
        check_names(&namespace, &key)?;
        // A stock name server stores null, and then answers that there is no such key.
        let value = value.ok_or_else(|| ServiceError::invalid("value", "a value, not null"))?;
        check_length("value", &value, KV_VALUE_BYTES_MAX)?;
        let put = || caller.put_kv(namespace.clone(), key.clone(), value.clone(), None, deadline);
        until_led(deadline, put).await?;
        Ok(done())
    })
}

/// Handles DELETE_KV_CONFIG (102).
pub(super) fn delete(Admitted { shared, caller, request, .. }: Admitted<'_>) -> Handled {
    shared.write(move |_, deadline| async move {
        // Without a name there is nothing to delete.
        let Ok(header) = DeleteKvConfigHeader::from_ext(&request.ext) else { return Ok(done()) };
        let DeleteKvConfigHeader { namespace, key } = header;
        check_names(&namespace, &key)?;
        let delete = || caller.delete_kv(namespace.clone(), key.clone(), None, deadline);
        until_led(deadline, delete).await?;
        Ok(done())
    })
}

/// Handles GET_KV_CONFIG (101).
pub(super) fn get(tables: &RouteTables, request: &RemotingCommand) -> RemotingCommand {
    let field = |name: &str| request.ext.get(name).unwrap_or("null");
    let (namespace, key) = (field("namespace"), field("key"));
    let Some(row) = tables.kv(namespace, key) else {
        let (namespace, key) = (namespace.to_owned(), key.to_owned());
        return failed(&ServiceError::NotFound(Missing::KvKey { namespace, key }));
    };
    done().with_ext(GetKvConfigResponseHeader { value: Some(row.value.to_string()) }.to_ext())
}

/// Handles GET_KVLIST_BY_NAMESPACE (219).
pub(super) fn namespace(tables: &RouteTables, request: &RemotingCommand) -> RemotingCommand {
    let namespace = request.ext.get("namespace").unwrap_or("null");
    match table(tables, namespace) {
        Some(body) => done().with_body(body),
        None => failed(&ServiceError::NotFound(Missing::KvNamespace(namespace.to_owned()))),
    }
}

/// The values of a namespace, as JSON. `None` means that it never had any.
pub(super) fn table(tables: &RouteTables, namespace: &str) -> Option<Bytes> {
    let rows = tables.kv_namespace_rows(namespace)?;
    let table = rows.map(|(key, row)| ((**key).into(), (*row.value).into())).collect();
    Some(KvTable { table }.to_json().into())
}

fn check_names(namespace: &str, key: &str) -> Result<(), ServiceError> {
    check_length("namespace", namespace, KV_NAME_BYTES_MAX)?;
    check_length("key", key, KV_NAME_BYTES_MAX)
}
