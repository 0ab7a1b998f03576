/* The typed fields of an operation, which only gRPC clients receive. Results are derived from the metadata that REST
 * clients read, so both always agree, also for an operation that an earlier version has run. */
#include "typed.h"

#include "covey/v1/backup_recovery.pb-c.h"
#include "covey/v1/cluster.pb-c.h"
#include "operations_private.h"
#include "proto/core/cleanup.h"
#include "proto/core/url.h"
#include "proto/rpc/error_details.h"
#include "proto/rpc/response_warnings.h"
#include <string.h>

#define PROGRESS_SUFFIX "_progress"
#define STAGE_KEY "stage" /* its value names the stage */

/* ---- progress and errors ---- */

void op__note_progress_locked(struct op *op, const char *key, int64_t processed_bytes, int64_t total_bytes)
{
    if (str_eq(key, STAGE_KEY) || str_eq(strrchr(key, '_'), PROGRESS_SUFFIX)) {
        op->progress = (struct op_progress){.processed_bytes = processed_bytes, .total_bytes = total_bytes};
        snprintf(op->progress.key, sizeof op->progress.key, "%s", key);
    }
}

static Covey__V1__OperationProgress *render_progress(const struct op *op, struct arena *arena)
{
    const char *key = op->progress.key;
    const char *text = json_string_value(json_object_get(op->metadata, key));
    if (str_empty(text)) { /* an empty text ends a stage */
        return NULL;
    }
    Covey__V1__OperationProgress *out = arena_alloc(arena, sizeof *out);
    covey__v1__operation_progress__init(out);
    out->description = arena_strdup(arena, text);
    out->stage = str_eq(key, STAGE_KEY)
                     ? out->description
                     : arena_printf(arena, "%.*s", (int)(strlen(key) - strlen(PROGRESS_SUFFIX)), key);
    out->processed_bytes = op->progress.processed_bytes;
    out->total_bytes = op->progress.total_bytes;
    return out;
}

static Google__Rpc__Status *render_error(const struct op *op, struct arena *arena)
{
    struct error err = ERROR_INIT;
    if (op->status == OP_CANCELLED) {
        error_set(&err, STATUS_CANCELLED, "The operation was cancelled");
    } else if (op->error != NULL) {
        return (Google__Rpc__Status *)codec_copy(&op->error->base, arena);
    } else {
        const bool is_code = op->err_code > STATUS_OK && op->err_code <= STATUS_UNAUTHENTICATED;
        error_set(&err, is_code ? (enum status)op->err_code : STATUS_INTERNAL, "%s", op->err != NULL ? op->err : "");
    }
    return error_details_make(&err, arena);
}

void op__render_state_locked(const struct op *op, Covey__V1__Operation *out, struct arena *arena)
{
    out->done = op_final(op);
    if (!out->done) {
        out->progress = render_progress(op, arena);
    } else if (op->status != OP_SUCCESS) {
        out->error = render_error(op, arena);
        out->refusal = error_details_refusal(out->error, arena);
    }
}

/* ---- results ---- */

static Covey__V1__OperationResult *new_result(struct arena *arena)
{
    Covey__V1__OperationResult *result = arena_alloc(arena, sizeof *result);
    covey__v1__operation_result__init(result);
    return result;
}

static Google__Protobuf__Any *pack_report(const ProtobufCMessage *report, struct arena *arena)
{
    if (report == NULL) {
        return NULL;
    }
    Google__Protobuf__Any *out = arena_alloc(arena, sizeof *out);
    google__protobuf__any__init(out);
    out->type_url = arena_printf(arena, "type.googleapis.com/%s", report->descriptor->name);
    out->value.data = arena_alloc(arena, protobuf_c_message_get_packed_size(report) + 1);
    out->value.len = protobuf_c_message_pack(report, out->value.data);
    return out;
}

void op__render_report(Covey__V1__Operation *operation, const ProtobufCMessage *report, struct arena *arena)
{
    operation->result = new_result(arena);
    operation->result->report = pack_report(report, arena);
}

/* Returns NULL if the metadata has no report. */
static const ProtobufCMessage *read_report(const json_t *metadata, struct arena *arena)
{
    const json_t *plan = json_object_get(metadata, "plan");
    if (json_is_object(plan)) {
        return codec_from_json(&covey__v1__recovery_plan__descriptor, plan, arena, ERROR_IGNORED);
    }
    if (json_is_array(json_object_get(metadata, "instances"))) {
        return codec_from_json(&covey__v1__member_state_plan__descriptor, metadata, arena, ERROR_IGNORED);
    }
    return NULL;
}

static char *copy_text(const json_t *value, struct arena *arena)
{
    return arena_strdup(arena, json_is_string(value) ? json_string_value(value) : "");
}

static char **copy_texts(const json_t *list, size_t *count, struct arena *arena)
{
    *count = json_array_size(list);
    char **texts = arena_alloc(arena, (*count + 1) * sizeof *texts);
    for (size_t i = 0; i < *count; i++) {
        texts[i] = copy_text(json_array_get(list, i), arena);
    }
    return texts;
}

/* The decoded last segment of a URL's path. */
static char *name_in_url(const char *url, struct arena *arena)
{
    const char *end = url + strcspn(url, "?");
    const char *slash = memrchr(url, '/', (size_t)(end - url));
    const char *name = slash != NULL ? slash + 1 : url;
    return url_decode(arena, name, (size_t)(end - name));
}

char *op_instance_name(const Covey__V1__Operation *operation, struct arena *arena)
{
    for (size_t i = 0; i < operation->n_resources; i++) {
        const Covey__V1__StringList *urls = operation->resources[i]->value;
        if (str_eq(operation->resources[i]->key, "instances") && urls != NULL && urls->n_values == 1) {
            return name_in_url(urls->values[0], arena);
        }
    }
    return arena_strdup(arena, "");
}

static void read_result(const json_t *metadata, Covey__V1__OperationResult *result, struct arena *arena)
{
    const json_t *exit_status = json_object_get(metadata, "return");
    const json_t *logs = json_object_get(metadata, "output");
    if (json_is_integer(exit_status) && json_integer_value(exit_status) >= 0) { /* -1 means that there is none */
        result->_exit_status_case = COVEY__V1__OPERATION_RESULT___EXIT_STATUS_EXIT_STATUS;
        result->exit_status = json_integer_value(exit_status);
    }
    result->stdout_log = name_in_url(copy_text(json_object_get(logs, "1"), arena), arena);
    result->stderr_log = name_in_url(copy_text(json_object_get(logs, "2"), arena), arena);
    result->image_fingerprint = copy_text(json_object_get(metadata, "fingerprint"), arena);
    if (parse_i64(copy_text(json_object_get(metadata, "size"), arena), 0, INT64_MAX, &result->image_size) != 0) {
        result->image_size = 0;
    }
    result->image_refreshed = json_is_true(json_object_get(metadata, "refreshed"));
    result->backup_key = copy_text(json_object_get(metadata, "key"), arena);
    result->volume_backup_keys = copy_texts(json_object_get(metadata, "volumes"), &result->n_volume_backup_keys, arena);
    result->consistency = copy_text(json_object_get(metadata, "consistency"), arena);
    result->report = pack_report(read_report(metadata, arena), arena);
}

void op__render_result(Covey__V1__Operation *operation, struct arena *arena)
{
    if (operation->status_code >= OP_SUCCESS) {
        operation->result = new_result(arena);
        operation->result->instance = op_instance_name(operation, arena);
    }
    if (operation->metadata == NULL) {
        return;
    }
    AUTO(buf_free) struct buf text = {0};
    codec_field_to_json(&operation->base, "metadata", &text);
    json_t *metadata = json_loadb(text.data, text.len, 0, NULL);
    operation->warnings = copy_texts(json_object_get(metadata, OPERATION_WARNINGS_KEY), &operation->n_warnings, arena);
    if (operation->result != NULL) {
        read_result(metadata, operation->result, arena);
    }
    json_decref(metadata);
}
