/* Finds the operation that an earlier attempt of a request has created, and decides what its caller may see of it. */
#include "operations_private.h"

#include "proto/core/cleanup.h"
#include "proto/rpc/roles.h"
#include "server/core/base/request_key.h"

struct op_request_keys op__request_keys(struct rpc_call *call, const struct op_kind *kind)
{
    struct arena *arena = rpc_arena(call);
    struct op_request_keys keys = {.request_id = rpc_request_id(call), .username = rpc_caller(call)->username};
    char caller[REQUEST_DIGEST_BYTES];
    request_caller_id(call, caller);
    keys.scoped = arena_printf(arena, "%s/%s", keys.request_id, caller);
    keys.earlier = arena_printf(arena, "%s/%.16s", keys.request_id, keys.username);
    if (kind->class != OP_TOKEN) {
        keys.stored = request_keys_are_shared() ? keys.earlier : keys.scoped;
    }
    return keys;
}

/* Whether the rows show that another caller has requested the operation. */
static int is_of_other_caller(struct sql *sql, const struct op_request_keys *keys, const char *uuid, bool has_keys,
                              bool *is_other, struct error *err)
{
    int64_t live = 0;
    int64_t ended = 0;
    if (sql_get_int(sql, &live, err,
                    "SELECT count(*) FROM operations WHERE uuid = ?1"
                    " AND iif(json_valid(requestor), json_extract(requestor, '$.username'), NULL) <> ?2",
                    "ss", uuid, keys->username) != STATUS_OK) {
        return (int)err->code;
    }
    if (has_keys &&
        sql_get_int(sql, &ended, err, "SELECT count(*) FROM operations_history WHERE uuid = ?1 AND request_key <> ?2",
                    "ss", uuid, keys->earlier) != STATUS_OK) {
        return (int)err->code;
    }
    *is_other = live + ended > 0;
    return STATUS_OK;
}

static int find_shared(struct sql *sql, const struct op_request_keys *keys, bool has_keys, struct buf *uuid,
                       struct error *err)
{
    AUTO(buf_free) struct buf shared = {0};
    bool found = false;
    bool is_other = false;
    const int status = request_find_shared(keys->request_id, OPERATION_STEP, &shared, &found, err);
    if (status != STATUS_OK || shared.len == 0) {
        return status;
    }
    if (is_of_other_caller(sql, keys, shared.data, has_keys, &is_other, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!is_other) {
        buf_puts(uuid, shared.data);
    }
    return STATUS_OK;
}

int op__find_by_request(struct sql *sql, const struct op_request_keys *keys, struct buf *uuid, bool *has_keys,
                        struct error *err)
{
    const int status = op__history_find_request(sql, keys, uuid, has_keys, err);
    return status != STATUS_OK || uuid->len > 0 ? status : find_shared(sql, keys, *has_keys, uuid, err);
}

/* Reads hide tokens from restricted clients, and everything from untrusted ones. The client that has requested such an
 * operation still gets the response that it has missed. */
static bool may_see_again_locked(const struct op *op, const struct caller *caller)
{
    if (op__visible_locked(op, caller)) {
        return true;
    }
    return str_eq(op->requestor.username, caller->username) &&
           (caller->class == CALLER_NONE || rpc_role_in(caller, op->project) >= RPC_ROLE_OPERATOR);
}

int op__replay_locked(const struct op *op, struct rpc_call *call, Covey__V1__Operation **out, struct error *err)
{
    if (!may_see_again_locked(op, rpc_caller(call))) {
        return op__not_found(err);
    }
    *out = op__shown_to(rpc_caller(call), op__render_locked(op, rpc_arena(call)), op->project, rpc_arena(call));
    return STATUS_OK;
}
