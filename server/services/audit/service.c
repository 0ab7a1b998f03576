/* Binds covey.v1.Audit: asks every member for its newest matching records, and merges them. */
#include "covey/v1/audit.rpc.h"
#include "proto/core/size.h"
#include "server/cluster/members.h"
#include "server/cluster/noun.h"
#include "server/core/audit/audit.h"
#include "server/model/keys/key_table.h"
#include "server/model/keys/spelling.h"
#include "server/services/config/watch.h"

#include <ctype.h>
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum { LIMIT_DEFAULT = 1000, LIMIT_MAX = 100000, READ_MS = 20000, NAME_BYTES_MAX = 256, AGE_MAX_S = 50 * 365 * 86400 };

typedef Covey__V1__ListAuditRecordsRequest Request;
typedef Covey__V1__ListAuditRecordsResponse Response;

/* Accepts an age such as "90m", or a time. */
static int parse_time(const char *field, const char *text, const char **out, struct arena *arena, struct error *err)
{
    int64_t unix_ns = 0, age_s = 0;
    *out = "";
    if (str_empty(text)) {
        return STATUS_OK;
    }
    const bool has_unit = isalpha((unsigned char)text[strlen(text) - 1]) != 0;
    if (has_unit && spelling_seconds(text, 0, AGE_MAX_S, &age_s) == 0) {
        unix_ns = time_unix_ns() - age_s * 1000000000;
    } else if (time_parse_rfc3339(text, &unix_ns) != 0 &&
               time_parse_rfc3339(arena_printf(arena, "%.40sT00:00:00Z", text), &unix_ns) != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "%s: must be an age such as 90m, 12h or 7d, a date, or a time such as 2026-01-31T08:00:00Z",
                         field);
    }
    char *formatted = arena_alloc(arena, AUDIT_TIME_SIZE);
    audit_time(unix_ns, formatted);
    *out = formatted;
    return STATUS_OK;
}

static int parse_query(const Request *request, struct audit_query *query, struct arena *arena, struct error *err)
{
    *query = (struct audit_query){.project = request->project,
                                  .user = request->user,
                                  .limit = request->limit > 0 ? (size_t)request->limit : LIMIT_DEFAULT};
    if (request->limit < 0 || request->limit > LIMIT_MAX) {
        return error_invalid(err, "limit", "limit: must be between 1 and %d", LIMIT_MAX);
    }
    if (parse_time("since", request->since, &query->since, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return parse_time("until", request->until, &query->until, arena, err);
}

static int compare_records(const void *left, const void *right)
{
    const Covey__V1__AuditRecord *a = *(Covey__V1__AuditRecord *const *)left;
    const Covey__V1__AuditRecord *b = *(Covey__V1__AuditRecord *const *)right;
    const int order = strcmp(a->time, b->time);
    return order != 0 ? order : strcmp(a->location, b->location);
}

static Response *response_create(struct arena *arena)
{
    Response *response = arena_alloc(arena, sizeof *response);
    covey__v1__list_audit_records_response__init(response);
    return response;
}

static void sort_records(Response *response)
{
    if (response->n_records > 1) {
        qsort((void *)response->records, response->n_records, sizeof(void *), compare_records);
    }
}

static int read_member_audit(struct rpc_call *call, const Request *request, Response **response, struct error *err,
                             void *ud)
{
    struct arena *arena = rpc_arena(call);
    struct audit_query query;
    char *location = arena_alloc(arena, NAME_BYTES_MAX);
    *response = response_create(arena);
    if (parse_query(request, &query, arena, err) != STATUS_OK ||
        audit_search(&query, *response, arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    daemon_location(the_daemon, location, NAME_BYTES_MAX);
    for (size_t i = 0; i < (*response)->n_records; i++) {
        (*response)->records[i]->location = location;
    }
    sort_records(*response);
    return STATUS_OK;
}

struct merge {
    const Covey__Internal__V1__View *view;
    Request request;
    size_t limit;
    pthread_mutex_t lock; /* protects the rest */
    struct arena *arena;
    Response *out;
};

/* Keeps the newest records of both lists, and copies only those of `part` that are kept. */
static void merge_records(struct merge *merge, const Response *part)
{
    Response *out = merge->out;
    size_t own = out->n_records, other = part->n_records;
    const size_t count = own + other < merge->limit ? own + other : merge->limit;
    Covey__V1__AuditRecord **records = arena_alloc(merge->arena, (count + 1) * sizeof(void *));
    out->more = out->more || part->more || own + other > count;
    for (size_t i = count; i-- > 0;) {
        if (other == 0 || (own > 0 && compare_records(&out->records[own - 1], &part->records[other - 1]) > 0)) {
            records[i] = out->records[--own];
        } else {
            records[i] = (Covey__V1__AuditRecord *)codec_copy(&part->records[--other]->base, merge->arena);
        }
    }
    out->records = records;
    out->n_records = count;
}

static void add_unread(struct merge *merge, const char *location, const struct error *err)
{
    Response *out = merge->out;
    Covey__V1__UnreadAuditLog *unread = arena_alloc(merge->arena, sizeof *unread);
    covey__v1__unread_audit_log__init(unread);
    unread->location = arena_strdup(merge->arena, location);
    unread->error = arena_strdup(merge->arena, err->text);
    out->unread = arena_grow(merge->arena, out->unread, out->n_unread, sizeof(void *));
    out->unread[out->n_unread++] = unread;
}

static void ask_member(void *ud, size_t index, struct arena *arena)
{
    struct merge *merge = ud;
    const Covey__Internal__V1__ViewMember *member = merge->view->members[index];
    const struct rpc_options options = {.timeout_ms = READ_MS};
    struct error err = ERROR_INIT;
    ProtobufCMessage *part = NULL;
    if (member->state == MEMBER_PENDING) {
        return;
    }
    struct rpc_channel *channel = member_channel(the_daemon, member->id, &err);
    const int status = channel == NULL ? (int)err.code
                                       : rpc_unary(channel, "covey.v1.Audit", "ReadMemberAudit", &merge->request.base,
                                                   &part, arena, &options, &err);
    rpc_channel_unref(channel);
    pthread_mutex_lock(&merge->lock);
    if (status == STATUS_OK && part != NULL) {
        merge_records(merge, (const Response *)part);
    } else {
        add_unread(merge, member->name, &err);
    }
    pthread_mutex_unlock(&merge->lock);
}

static int list_audit_records(struct rpc_call *call, const Request *request, Response **response, struct error *err,
                              void *ud)
{
    struct audit_query query;
    if (!daemon_clustered(the_daemon)) {
        return read_member_audit(call, request, response, err, ud);
    }
    if (parse_query(request, &query, rpc_arena(call), err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct view *view = view_get();
    *response = response_create(rpc_arena(call));
    struct merge merge = {.view = view->message,
                          .request = *request,
                          .limit = query.limit,
                          .lock = PTHREAD_MUTEX_INITIALIZER,
                          .arena = rpc_arena(call),
                          .out = *response};
    merge.request.since = (char *)query.since; /* an age counts from this member's clock */
    merge.request.until = (char *)query.until;
    members_each(view->message->n_members, ask_member, &merge);
    view_unref(view);
    return STATUS_OK;
}

static void apply_settings(const struct settings *values)
{
    int64_t size_bytes = 0;
    if (size_parse(settings_get(values, "audit.max_size"), &size_bytes) == 0) {
        audit_configure(size_bytes, key_bool(&server_keys, "audit.journal", settings_get(values, "audit.journal")));
    }
}

static void bind_methods(struct daemon *daemon)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Api_Audit, ListAuditRecords, list_audit_records),
        RPC_METHOD(Api_Audit, ReadMemberAudit, read_member_audit),
    };
    static const struct config_watcher watcher = {.prefix = "audit.", .changed = apply_settings};
    rpc_bind("covey.v1.Audit", bindings, countof(bindings), NULL);
    config_watch(&watcher);
    audit_start(daemon);
}

const struct noun audit_noun = {.bind = bind_methods};
