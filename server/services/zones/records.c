/* covey.v1.NetworkZones: the custom records. All handlers run on the leader. */
#include "covey/v1/network_zone.rpc.h"
#include "entries.h"
#include "server/core/base/change.h"
#include "server/core/base/etag.h"
#include "server/core/base/list_window.h"
#include "server/core/base/mask.h"
#include "server/core/base/project.h"
#include "server/core/events/events.h"
#include "server/model/keys/key_hints.h"
#include "server/model/networks/zone_keys.h"
#include "server/services/nameserver/wire.h"
#include "zones.h"

#include <stdcountof.h>
#include <string.h>

enum {
    RECORD_BYTES_MAX = 256 << 10,
    ZONE_BYTES_MAX = 32 << 20, /* of all records of a zone, as stored: about 200,000 with one address each */
};

typedef Covey__V1__NetworkZoneRecord Record;

struct record_work {
    struct arena *arena;
    const struct caller *caller;
    const char *project, *zone_name, *name, *if_match;
    const char *action; /* of the event */
    const Google__Protobuf__FieldMask *mask;
    Record given; /* the request's description and entries */
    struct settings changes;
    bool full;
    struct list_window *window; /* of a list; may be NULL */
    struct zone_row zone;
    Record *record; /* as it is stored; NULL if there is none */
    int64_t size;   /* of that record */
    Covey__V1__ListNetworkZoneRecordsResponse *list;
};

static struct record_work work_of(struct rpc_call *call, const char *project, const char *zone, const char *name)
{
    return (struct record_work){.arena = rpc_arena(call),
                                .caller = rpc_caller(call),
                                .project = project_or_default(project),
                                .zone_name = zone,
                                .name = name,
                                .given = COVEY__V1__NETWORK_ZONE_RECORD__INIT};
}

static int find_zone(struct sql *sql, struct record_work *work, struct error *err)
{
    return zone_find(sql, work->project, work->zone_name, work->caller, work->arena, &work->zone, err);
}

/* ---- reading ---- */

static Record *parse_record(const char *content, struct arena *arena)
{
    json_t *json = json_loads(content, 0, NULL);
    ProtobufCMessage *message =
        json != NULL ? codec_from_json(&covey__v1__network_zone_record__descriptor, json, arena, ERROR_IGNORED) : NULL;
    json_decref(json);
    if (message != NULL) {
        ((Record *)message)->etag = etag_make(arena, message, "config,description,entries");
    }
    return (Record *)message;
}

static int damaged(struct error *err)
{
    return error_set(err, STATUS_DATA_LOSS, "A stored network zone record is not valid JSON");
}

/* Leaves work->record NULL if the zone has no such record. */
static int load_record(struct sql *sql, struct record_work *work, struct error *err)
{
    if (find_zone(sql, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *row =
        sql_query(sql, "SELECT content, size FROM networks_zones_records WHERE network_zone_id = ?1 AND name = ?2",
                  "is", work->zone.id, work->name);
    const bool found = sql_next(row);
    work->record = found ? parse_record(sql_text(row, 0), work->arena) : NULL;
    work->size = found ? sql_int(row, 1) : 0;
    const int status = sql_done(row, err);
    return found && work->record == NULL ? damaged(err) : status;
}

static int read_record(struct sql *sql, void *ud, struct error *err)
{
    struct record_work *work = ud;
    if (load_record(sql, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (work->record == NULL) {
        return error_because(err, CAUSE_NO_RECORD, STATUS_NOT_FOUND, "Network zone record not found");
    }
    work->name = work->record->name; /* The request may have it in another case. */
    return STATUS_OK;
}

static int get_record(struct rpc_call *call, const Covey__V1__GetNetworkZoneRecordRequest *request, Record **response,
                      struct error *err, void *ud)
{
    struct record_work work = work_of(call, request->project, request->zone, request->name);
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_record, &work, NULL, err);
    *response = work.record;
    return status;
}

static int read_records(struct sql *sql, void *ud, struct error *err)
{
    struct record_work *work = ud;
    Covey__V1__ListNetworkZoneRecordsResponse *list = work->list;
    if (find_zone(sql, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    covey__v1__list_network_zone_records_response__init(list);
    bool valid = true;
    struct sql_stmt *rows = sql_query(
        sql, "SELECT name, content FROM networks_zones_records WHERE network_zone_id = ?1 AND name >= ?2 ORDER BY name",
        "is", work->zone.id, list_window_from(work->window, LIST_START));
    while (valid && sql_next(rows) && list_window_take(work->window, LIST_KEY(sql_text(rows, 0)))) {
        if (work->full) {
            list->records = (Record **)arena_grow(work->arena, (void *)list->records, list->n_records, sizeof(void *));
            list->records[list->n_records] = parse_record(sql_text(rows, 1), work->arena);
            valid = list->records[list->n_records++] != NULL;
        }
        list->urls = (char **)arena_grow(work->arena, (void *)list->urls, list->n_urls, sizeof(void *));
        list->urls[list->n_urls++] = zone_url(work->arena, work->zone.name, sql_text(rows, 0), work->project);
    }
    const int status = sql_done(rows, err);
    return valid ? status : damaged(err);
}

static int list_records(struct rpc_call *call, const Covey__V1__ListNetworkZoneRecordsRequest *request,
                        Covey__V1__ListNetworkZoneRecordsResponse **response, struct error *err, void *ud)
{
    struct record_work work = work_of(call, request->project, request->zone, NULL);
    work.full = request->recursion != 0;
    work.window = list_window_of(call);
    work.list = arena_alloc(work.arena, sizeof *work.list);
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_records, &work, NULL, err);
    *response = status == STATUS_OK ? work.list : NULL;
    return status;
}

/* ---- writing ---- */

static void emit_event(struct rpc_call *call, const void *ud, const struct buf *result)
{
    const struct record_work *work = ud;
    events_lifecycle(work->action, zone_url(work->arena, work->zone.name, work->name, work->zone.project),
                     work->zone.project, work->caller, NULL, NULL);
}

static int read_changes(struct record_work *work, void *map, size_t count, struct error *err)
{
    if (zone_read_changes(map, count, work->arena, &work->changes, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < work->changes.count; i++) {
        if (key_find(&user_only_keys, NULL, work->changes.items[i].key) == NULL) {
            error_invalid(err, "config", "Invalid config option \"%.100s\"", work->changes.items[i].key);
            error_field(err, "config.%s", work->changes.items[i].key);
            return key_hint_name(&user_only_keys, NULL, work->changes.items[i].key, err);
        }
    }
    return STATUS_OK;
}

/* Charges the zone for a record that now has this size. */
static int account(struct sql *sql, const struct record_work *work, int64_t size, struct error *err)
{
    if (size > RECORD_BYTES_MAX) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The record is larger than %d KiB", RECORD_BYTES_MAX >> 10);
    }
    if (sql_exec(sql, err,
                 "UPDATE networks_zones SET record_bytes = record_bytes + ?2 WHERE id = ?1 AND record_bytes + ?2 <= ?3",
                 "iii", work->zone.id, size - work->size, (int64_t)ZONE_BYTES_MAX) != STATUS_OK) {
        return (int)err->code;
    }
    if (sql_changes(sql) == 0) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "The records of a zone may take at most %d MiB",
                         ZONE_BYTES_MAX >> 20);
    }
    return STATUS_OK;
}

static int store_row(struct sql *sql, const struct record_work *work, const Record *record, const struct buf *wire,
                     struct error *err)
{
    struct buf content = {0};
    codec_to_json(&record->base, &content);
    const int64_t size = (int64_t)(content.len + wire->len);
    int status = account(sql, work, size, err);
    if (status == STATUS_OK) {
        status = sql_exec(sql, err,
                          "INSERT INTO networks_zones_records (network_zone_id, name, size, wire, content)"
                          " VALUES (?1, ?2, ?3, ?4, ?5) ON CONFLICT (network_zone_id, name)"
                          " DO UPDATE SET size = ?3, wire = ?4, content = ?5",
                          "isibs", work->zone.id, work->name, size, (const void *)wire->data, wire->len, content.data);
    }
    buf_free(&content);
    return status;
}

static bool has_redirection(const void *wire, size_t size)
{
    struct dns_record record;
    for (size_t at = 0; dns_record_next(wire, size, &at, &record);) {
        if (record.type == LDNS_RR_TYPE_DNAME) {
            return true;
        }
    }
    return false;
}

static int refuse_redirected(const char *name, const char *parent, struct error *err)
{
    return error_set(err, STATUS_INVALID_ARGUMENT,
                     "The record \"%s\" would be below the DNAME of \"%s\", and secondary servers would refuse the "
                     "whole zone",
                     name, parent);
}

static int check_no_redirection_above(struct sql *sql, const struct record_work *work, struct error *err)
{
    for (const char *parent = work->name; !str_eq(parent, "@");) {
        const char *dot = strchr(parent, '.');
        parent = dot != NULL ? dot + 1 : "@";
        struct sql_stmt *row =
            sql_query(sql, "SELECT wire FROM networks_zones_records WHERE network_zone_id = ?1 AND name = ?2", "is",
                      work->zone.id, parent);
        size_t size = 0;
        const void *wire = sql_next(row) ? sql_blob(row, 0, &size) : NULL;
        const bool redirects = has_redirection(wire, size);
        if (sql_done(row, err) != STATUS_OK) {
            return (int)err->code;
        }
        if (redirects) {
            return refuse_redirected(work->name, parent, err);
        }
    }
    return STATUS_OK;
}

static int check_no_record_below(struct sql *sql, const struct record_work *work, struct error *err)
{
    struct sql_stmt *row = sql_query(
        sql,
        "SELECT name FROM networks_zones_records WHERE network_zone_id = ?1 AND name <> ?2 AND length(wire) > 0"
        " AND (?2 = '@' OR lower(substr(name, -length(?2) - 1)) = '.' || lower(?2)) LIMIT 1",
        "is", work->zone.id, work->name);
    const char *below = sql_next(row) ? arena_strdup(work->arena, sql_text(row, 0)) : NULL;
    if (sql_done(row, err) != STATUS_OK) {
        return (int)err->code;
    }
    return below != NULL ? refuse_redirected(below, work->name, err) : STATUS_OK;
}

/* RFC 6672 allows no records below a DNAME. */
static int check_redirections(struct sql *sql, const struct record_work *work, const struct buf *wire,
                              struct error *err)
{
    if (wire->len > 0 && check_no_redirection_above(sql, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    return has_redirection(wire->data, wire->len) ? check_no_record_below(sql, work, err) : STATUS_OK;
}

/* Stores the request's fields, together with those of the present record that a mask leaves alone. */
static int store_record(struct sql *sql, const struct record_work *work, struct error *err)
{
    Record next = work->given;
    struct settings config = {0};
    next.name = (char *)work->name;
    if (work->mask != NULL && work->record != NULL) {
        const Record *entries = mask_has(work->mask, "entries") ? &work->given : work->record;
        next.entries = entries->entries;
        next.n_entries = entries->n_entries;
        next.description = mask_has(work->mask, "description") ? next.description : work->record->description;
        settings_from_map(&config, (void *)work->record->config, work->record->n_config, work->arena);
    }
    if (mask_has(work->mask, "config")) {
        changes_apply(&config, &work->changes, work->arena);
    }
    if (config.count > ZONE_KEYS_MAX) {
        return error_invalid(err, "config", "config has more than %d keys", ZONE_KEYS_MAX);
    }
    next.config = (Covey__V1__NetworkZoneRecord__ConfigEntry **)settings_to_map(
        &config, &covey__v1__network_zone_record__config_entry__descriptor, &next.n_config, work->arena);
    struct buf wire = {0};
    const int status = zone_record_encode(work->zone.name, &next, &wire, err) == STATUS_OK &&
                               check_redirections(sql, work, &wire, err) == STATUS_OK
                           ? store_row(sql, work, &next, &wire, err)
                           : (int)err->code;
    buf_free(&wire);
    return status;
}

static int create_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct record_work *work = ud;
    if (load_record(sql, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (work->record != NULL) {
        return error_set(err, STATUS_ALREADY_EXISTS, "The network zone record already exists");
    }
    return store_record(sql, work, err);
}

static int create_record(struct rpc_call *call, const Covey__V1__CreateNetworkZoneRecordRequest *request,
                         Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind kind = {.step = "create", .write = create_write, .tell = emit_event};
    struct record_work work = work_of(call, request->project, request->zone, request->name);
    work.action = "network-zone-record-created";
    work.given.description = request->description;
    work.given.entries = request->entries;
    work.given.n_entries = request->n_entries;
    return read_changes(&work, (void *)request->config, request->n_config, err) == STATUS_OK
               ? change_start(call, &kind, &work, sizeof work, err)
               : (int)err->code;
}

static int update_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct record_work *work = ud;
    if (read_record(sql, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    covey_assert(work->record != NULL);
    return etag_check(work->if_match, work->record->etag, err) == STATUS_OK ? store_record(sql, work, err)
                                                                            : (int)err->code;
}

static int update_record(struct rpc_call *call, const Covey__V1__UpdateNetworkZoneRecordRequest *request,
                         Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind kind = {.step = "update", .write = update_write, .tell = emit_event};
    struct record_work work = work_of(call, request->project, request->zone, request->name);
    work.action = "network-zone-record-updated";
    work.if_match = request->if_match;
    work.mask = request->update_mask;
    work.given.description = request->description;
    work.given.entries = request->entries;
    work.given.n_entries = request->n_entries;
    return read_changes(&work, (void *)request->config, request->n_config, err) == STATUS_OK
               ? change_start(call, &kind, &work, sizeof work, err)
               : (int)err->code;
}

static int delete_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct record_work *work = ud;
    if (read_record(sql, work, err) != STATUS_OK || account(sql, work, 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    return sql_exec(sql, err, "DELETE FROM networks_zones_records WHERE network_zone_id = ?1 AND name = ?2", "is",
                    work->zone.id, work->name);
}

static int delete_record(struct rpc_call *call, const Covey__V1__DeleteNetworkZoneRecordRequest *request,
                         Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind kind = {.step = "delete", .write = delete_write, .tell = emit_event};
    struct record_work work = work_of(call, request->project, request->zone, request->name);
    work.action = "network-zone-record-deleted";
    return change_start(call, &kind, &work, sizeof work, err);
}

void zone_records_bind(void)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Api_NetworkZones, ListNetworkZoneRecords, list_records),
        RPC_METHOD(Api_NetworkZones, GetNetworkZoneRecord, get_record),
        RPC_METHOD(Api_NetworkZones, CreateNetworkZoneRecord, create_record),
        RPC_METHOD(Api_NetworkZones, UpdateNetworkZoneRecord, update_record),
        RPC_METHOD(Api_NetworkZones, DeleteNetworkZoneRecord, delete_record),
    };
    rpc_bind("covey.v1.NetworkZones", bindings, countof(bindings), NULL);
}
