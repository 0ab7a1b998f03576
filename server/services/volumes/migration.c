/* See migration.h. Streams can be used once: when the leader or the member dies, the migration has failed, and the user
 * begins it again. Thread: any; runs block. */
#include "migration.h"

#include "server/cluster/members.h"
#include <string.h>

enum { SECRET_BYTES = 32 };

void migration_make_secrets(struct settings *out, struct arena *arena)
{
    static const char *const streams[] = {"control", "fs"};
    for (size_t i = 0; i < 2; i++) {
        char secret[2 * SECRET_BYTES + 1];
        random_hex(secret, SECRET_BYTES);
        settings_set(out, streams[i], secret, arena);
    }
}

Covey__V1__MigrationTarget *migration_target(Covey__V1__MigrationTarget *push, struct settings *secrets,
                                             struct arena *arena, struct error *err)
{
    if (push != NULL) {
        if (!str_prefix(push->operation, "https://") || push->n_websockets == 0) {
            error_set(err, STATUS_INVALID_ARGUMENT,
                      "target: needs the URL of an operation and the secrets of its streams");
            return NULL;
        }
        return push;
    }
    Covey__V1__MigrationTarget *target = arena_alloc(arena, sizeof *target);
    covey__v1__migration_target__init(target);
    migration_make_secrets(secrets, arena);
    target->websockets = settings_to_map(secrets, &covey__v1__migration_target__websockets_entry__descriptor,
                                         &target->n_websockets, arena);
    return target;
}

char *migration_secrets_text(const struct settings *secrets, struct arena *arena)
{
    struct buf text = {0};
    for (size_t i = 0; i < secrets->count; i++) {
        buf_puts(&text, i > 0 ? "," : "{");
        buf_json_string(&text, secrets->items[i].key);
        buf_puts(&text, ":");
        buf_json_string(&text, secrets->items[i].value);
    }
    buf_puts(&text, "}");
    char *out = arena_strdup(arena, text.data);
    buf_free(&text);
    return out;
}

/* ---- runs ---- */

static void tell_host(uint64_t member, const char *method, const char *operation)
{
    struct arena arena;
    struct error err = ERROR_INIT;
    ProtobufCMessage *answer = NULL;
    Covey__Internal__V1__CancelExecRequest request = COVEY__INTERNAL__V1__CANCEL_EXEC_REQUEST__INIT;
    request.operation = (char *)operation;
    arena_init(&arena);
    if (agent_call(the_daemon, member, method, &request.base, &answer, &arena, 0, &err) != STATUS_OK) {
        log_warn("migration.tell", "method=%s operation=%s error=\"%s\"", method, operation, err.text);
    }
    arena_clear(&arena);
}

void migration_cancel(uint64_t member, const char *operation)
{
    tell_host(member, "CancelMigration", operation);
}

void migration_settle(struct op *op, uint64_t member, bool stored)
{
    tell_host(member, stored ? "ConfirmMigration" : "CancelMigration", op_uuid(op));
}

static void on_cancel(struct op *op, void *ud)
{
    migration_cancel(*(const uint64_t *)ud, op_uuid(op));
}

void migration_may_be_cancelled(struct op *op, uint64_t member)
{
    uint64_t *kept = arena_alloc(op_arena(op), sizeof *kept);
    *kept = member;
    op_on_cancel(op, on_cancel, kept);
}

Covey__Internal__V1__MigrationSession *migration_session(struct op *op, const struct settings *secrets)
{
    Covey__Internal__V1__MigrationSession *out = arena_alloc(op_arena(op), sizeof *out);
    covey__internal__v1__migration_session__init(out);
    out->operation = (char *)op_uuid(op);
    out->secrets = settings_to_map(secrets, &covey__internal__v1__migration_session__secrets_entry__descriptor,
                                   &out->n_secrets, op_arena(op));
    return out;
}
