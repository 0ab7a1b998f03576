/* An error in a call's trailing metadata. Our own programs read its facts from the keys covey-*. Clients read a
 * google.rpc.Status, which the member that they called builds from those facts. Any thread; nothing blocks. */
#include "error_details.h"
#include "refusal.h"
#include "rpc_private.h"

#include "../core/cleanup.h"
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define FIELD_KEY "covey-field-bin" /* binary, because a map's key need not be ASCII */
#define REFUSAL_KEY "covey-refusal-bin"

enum { UNKNOWN_OUTCOME_RETRY_MS = 1000 };

static void add_bytes(struct md_list *list, const char *key, const void *data, size_t length)
{
    const grpc_slice value = grpc_slice_from_copied_buffer(data, length);
    covey_assert(md_add_slices(list, grpc_slice_from_static_string(key), value));
    grpc_slice_unref(value);
}

static void add_number(struct md_list *list, const char *key, uint64_t number)
{
    char text[32];
    snprintf(text, sizeof text, "%" PRIu64, number);
    md_add(list, key, text);
}

static void add_facts(const struct error *err, struct md_list *list)
{
    if (err->not_leader) {
        md_add(list, "covey-not-leader", "1");
    }
    if (err->leader != 0) {
        add_number(list, "covey-leader", err->leader);
    }
    if (err->retry_ms != 0) {
        add_number(list, "covey-retry-ms", err->retry_ms);
    }
    if (err->cause != CAUSE_NONE && !rpc_never_sent(err)) { /* those causes describe this program's connections */
        add_number(list, "covey-cause", err->cause);
    }
    if (err->field[0] != '\0') {
        add_bytes(list, FIELD_KEY, err->field, strlen(err->field));
    }
    if (err->refusal_size > 0) {
        add_bytes(list, REFUSAL_KEY, err->refusal, err->refusal_size);
    }
    if (err->cause == CAUSE_TOKEN) {
        bearer__challenge_to_md(list);
    }
}

/* Validators also check stored objects, whose fields the request may not have. */
static bool request_has_field(const struct method *method, const char *path, struct arena *arena)
{
    return method->input != NULL && codec_has_field(method->input, arena_strndup(arena, path, strcspn(path, ".[")));
}

/* Whether the client can repeat a call that may have been carried out. */
static bool is_repeatable(const struct rpc_call *call)
{
    return !call->method->write || (call->method->remembers_request_id && md_has(&call->metadata, "covey-request-id"));
}

static void add_details(const struct rpc_call *call, struct md_list *list)
{
    AUTO(arena_clear) struct arena arena;
    arena_init(&arena);
    struct error err = ERROR_INIT;
    if (call->finish_error != NULL) {
        err = *call->finish_error;
    }
    err.code = (enum status)call->finish_status;
    if (!request_has_field(call->method, err.field, &arena)) {
        err.field[0] = '\0';
    }
    if ((err.code == STATUS_UNKNOWN || err.code == STATUS_DEADLINE_EXCEEDED) && err.retry_ms == 0 &&
        is_repeatable(call)) {
        err.retry_ms = UNKNOWN_OUTCOME_RETRY_MS;
    }
    const ProtobufCMessage *status = &error_details_make(&err, &arena)->base;
    uint8_t *packed = arena_alloc(&arena, protobuf_c_message_get_packed_size(status));
    add_bytes(list, "grpc-status-details-bin", packed, protobuf_c_message_pack(status, packed));
}

void rpc__error_to_md(const struct rpc_call *call, struct md_list *list)
{
    /* Distinguishes a server's response from a status that the transport made up for a broken connection. */
    md_add(list, "covey-answered", "1");
    if (call->finish_error != NULL) {
        add_facts(call->finish_error, list);
    }
    if (!call->claimed && !call->peer_member) {
        add_details(call, list);
    }
}

void rpc__error_from_md(const grpc_metadata_array *array, struct error *err)
{
    char text[ERROR_FIELD_MAX];
    int64_t value = 0;
    if (md_get(array, "covey-not-leader", text, sizeof text)) {
        err->not_leader = strcmp(text, "1") == 0;
    }
    if (md_get(array, "covey-leader", text, sizeof text) && parse_i64(text, 0, INT64_MAX, &value) == 0) {
        err->leader = (uint64_t)value;
    }
    if (md_get(array, "covey-retry-ms", text, sizeof text) && parse_i64(text, 0, UINT32_MAX, &value) == 0) {
        err->retry_ms = (uint32_t)value;
    }
    if (md_get(array, "covey-cause", text, sizeof text) && parse_i64(text, 0, INT32_MAX, &value) == 0) {
        err->cause = (enum error_cause)value;
    }
    if (md_get(array, FIELD_KEY, text, sizeof text)) {
        error_field(err, "%s", text);
    }
    for (size_t i = 0; i < array->count; i++) {
        const grpc_metadata *entry = &array->metadata[i];
        if (grpc_slice_str_cmp(entry->key, REFUSAL_KEY) == 0) {
            refusal_set_packed(err, GRPC_SLICE_START_PTR(entry->value), GRPC_SLICE_LENGTH(entry->value));
        }
    }
}
