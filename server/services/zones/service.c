/* covey.v1.NetworkZones: the zones. records.c has their records. All handlers run on the leader. */
#include "covey/v1/network_zone.rpc.h"
#include "proto/core/hint.h"
#include "proto/core/url.h"
#include "proto/rpc/roles.h"
#include "server/cluster/noun.h"
#include "server/core/base/change.h"
#include "server/core/base/conceal.h"
#include "server/core/base/etag.h"
#include "server/core/base/list_window.h"
#include "server/core/base/mask.h"
#include "server/core/base/project.h"
#include "server/core/base/restrictions.h"
#include "server/core/events/events.h"
#include "server/model/networks/zone_keys.h"
#include "server/model/syntax.h"
#include "zones.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

typedef Covey__V1__NetworkZone Zone;

struct zone_work {
    struct arena *arena;
    const struct caller *caller;
    const char *project, *name, *description, *if_match, *reveal;
    const char *action; /* of the event */
    const Google__Protobuf__FieldMask *mask;
    struct settings changes;
    bool all_projects, full;
    struct list_window *window; /* of a list; may be NULL */
    struct zone_row row;        /* the zone that was found or created */
    Zone *zone;
    Covey__V1__ListNetworkZonesResponse *list;
};

static struct zone_work work_of(struct rpc_call *call, const char *project, const char *name)
{
    return (struct zone_work){
        .arena = rpc_arena(call), .caller = rpc_caller(call), .project = project_or_default(project), .name = name};
}

static int find_zone(struct sql *sql, struct zone_work *work, struct error *err)
{
    return zone_find(sql, work->project, work->name, work->caller, work->arena, &work->row, err);
}

/* ---- reading ---- */

static int fill_used_by(struct sql *sql, const struct zone_work *work, Zone *zone, struct error *err)
{
    struct sql_stmt *rows = sql_query(
        sql, "SELECT n.name, (SELECT name FROM projects WHERE id = n.project_id) " ZONE_USERS " ORDER BY 1, 2", "s",
        zone->name);
    while (sql_next(rows)) {
        if (rpc_sees(work->caller, sql_text(rows, 1))) {
            const char *path = url_format(work->arena, "/1.0/networks/%s", sql_text(rows, 0));
            zone->used_by = (char **)arena_grow(work->arena, (void *)zone->used_by, zone->n_used_by, sizeof(char *));
            zone->used_by[zone->n_used_by++] = project_url(work->arena, path, sql_text(rows, 1));
        }
    }
    return sql_done(rows, err);
}

static int describe_zone(struct sql *sql, const struct zone_work *work, const struct zone_row *row, Zone **out,
                         struct error *err)
{
    struct settings config;
    if (zone_load_config(sql, row->id, work->arena, &config, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct reader reader = {rpc_role_in(work->caller, row->project) >= RPC_ROLE_OPERATOR, work->reveal};
    const struct settings shown = conceal_settings(&zone_keys, &config, reader, work->arena);
    Zone *zone = *out = arena_alloc(work->arena, sizeof *zone);
    covey__v1__network_zone__init(zone);
    zone->name = (char *)row->name;
    zone->project = (char *)row->project;
    zone->description = (char *)row->description;
    /* The ETag changes with a secret, but must not let a viewer test guesses. */
    const ProtobufCMessageDescriptor *entry = &covey__v1__network_zone__config_entry__descriptor;
    zone->config = settings_to_map(reader.may_change ? &config : &shown, entry, &zone->n_config, work->arena);
    zone->etag = etag_make(work->arena, &zone->base, "config,description");
    zone->config = settings_to_map(&shown, entry, &zone->n_config, work->arena);
    return fill_used_by(sql, work, zone, err);
}

static int by_project_and_name(const void *a, const void *b)
{
    const struct zone_row *left = a, *right = b;
    const int order = strcmp(left->project, right->project);
    return order != 0 ? order : strcmp(left->name, right->name);
}

static int read_zones(struct sql *sql, void *ud, struct error *err)
{
    const struct zone_work *work = ud;
    Covey__V1__ListNetworkZonesResponse *list = work->list;
    struct zone_row *rows = NULL;
    size_t count = 0;
    int64_t owner = 0;
    bool visible = false;
    if ((!work->all_projects &&
         zones_owner(sql, work->project, work->caller, work->arena, &owner, &visible, err) != STATUS_OK) ||
        zones_load(sql, owner, NULL, work->arena, &rows, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (list_window_is_page(work->window) && count > 1) {
        qsort(rows, count, sizeof *rows, by_project_and_name);
    }
    covey__v1__list_network_zones_response__init(list);
    list->urls = (char **)arena_alloc(work->arena, (count + 1) * sizeof(void *));
    list->zones = (Zone **)arena_alloc(work->arena, (count + 1) * sizeof(void *));
    for (size_t i = 0; i < count; i++) {
        if (!rpc_sees(work->caller, rows[i].project) ||
            !list_window_select(work->window, LIST_KEY(rows[i].project, rows[i].name))) {
            continue;
        }
        list->urls[list->n_urls++] =
            zone_url(work->arena, rows[i].name, NULL, work->all_projects ? rows[i].project : work->project);
        if (work->full && describe_zone(sql, work, &rows[i], &list->zones[list->n_zones++], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int list_zones(struct rpc_call *call, const Covey__V1__ListNetworkZonesRequest *request,
                      Covey__V1__ListNetworkZonesResponse **response, struct error *err, void *ud)
{
    struct zone_work work = work_of(call, request->project, NULL);
    work.all_projects = request->all_projects;
    work.reveal = request->reveal;
    work.full = request->recursion != 0;
    work.window = list_window_of(call);
    work.list = arena_alloc(work.arena, sizeof *work.list);
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_zones, &work, NULL, err);
    *response = status == STATUS_OK ? work.list : NULL;
    return status;
}

static int read_zone(struct sql *sql, void *ud, struct error *err)
{
    struct zone_work *work = ud;
    return find_zone(sql, work, err) == STATUS_OK ? describe_zone(sql, work, &work->row, &work->zone, err)
                                                  : (int)err->code;
}

static int get_zone(struct rpc_call *call, const Covey__V1__GetNetworkZoneRequest *request, Zone **response,
                    struct error *err, void *ud)
{
    struct zone_work work = work_of(call, request->project, request->name);
    work.reveal = request->reveal;
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_zone, &work, NULL, err);
    *response = work.zone;
    return status;
}

/* ---- writing ---- */

static void emit_event(struct rpc_call *call, const void *ud, const struct buf *result)
{
    const struct zone_work *work = ud;
    events_lifecycle(work->action, zone_url(work->arena, work->row.name, NULL, work->row.project), work->row.project,
                     work->caller, NULL, NULL);
}

/* Replaces each mask with the secret that `stored` has. */
static int check_changes(struct zone_work *work, const struct settings *stored, struct error *err)
{
    for (size_t i = 0; i < work->changes.count; i++) {
        struct setting *change = &work->changes.items[i];
        change->value = conceal_resolve(&zone_keys, stored, change->key, change->value);
        if (zone_key_check(work->name, change->key, change->value, err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* Stores `config` with the request's changes. */
static int store_config(struct sql *sql, const struct zone_work *work, struct settings *config, struct error *err)
{
    changes_apply(config, &work->changes, work->arena);
    if (config->count > ZONE_KEYS_MAX) {
        return error_invalid(err, "config", "config has more than %d keys", ZONE_KEYS_MAX);
    }
    int status = sql_exec(sql, err, "DELETE FROM networks_zones_config WHERE network_zone_id = ?1", "i", work->row.id);
    for (size_t i = 0; i < config->count && status == STATUS_OK; i++) {
        status =
            sql_exec(sql, err, "INSERT INTO networks_zones_config (network_zone_id, key, value) VALUES (?1, ?2, ?3)",
                     "iss", work->row.id, config->items[i].key, config->items[i].value);
    }
    return status;
}

static int check_restrictions(struct sql *sql, const struct zone_work *work, int64_t owner, struct error *err)
{
    struct restrictions rules;
    const int status = restrictions_load(sql, owner, &rules, work->arena, err);
    if (status != STATUS_OK || !rules.on) {
        return status;
    }
    int64_t count = 0;
    if (sql_get_int(sql, &count, err, "SELECT count(*) FROM networks_zones WHERE project_id = ?1", "i", owner) !=
        STATUS_OK) {
        return (int)err->code;
    }
    if (count >= RESTRICTED_ZONES_MAX) {
        return error_set(err, STATUS_PERMISSION_DENIED, "A restricted project may have at most %d zones",
                         RESTRICTED_ZONES_MAX);
    }
    char allowed[DOMAIN_NAME_MAX + 2];
    for (const char *at = settings_get(&rules.keys, "restricted.networks.zones");
         config__next_item(&at, allowed, sizeof allowed);) {
        if (domain_contains(allowed, work->name)) {
            return STATUS_OK;
        }
    }
    return error_because(err, CAUSE_RESTRICTED, STATUS_PERMISSION_DENIED,
                         "Project isn't allowed to use this DNS zone: it is not within restricted.networks.zones");
}

static int admit_zone(struct sql *sql, const struct zone_work *work, int64_t *owner, struct error *err)
{
    bool visible = false;
    int64_t count = 0;
    if (zones_owner(sql, work->project, work->caller, work->arena, owner, &visible, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!visible) {
        return error_set(err, STATUS_PERMISSION_DENIED,
                         "Project \"%s\" uses the zones of \"default\", because it lacks features.networks.zones",
                         work->project);
    }
    if (check_restrictions(sql, work, *owner, err) != STATUS_OK ||
        sql_get_int(sql, &count, err, "SELECT count(*) FROM networks_zones", "") != STATUS_OK) {
        return (int)err->code;
    }
    if (count >= ZONES_MAX) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "The cluster already has the maximum of %d zones", ZONES_MAX);
    }
    return STATUS_OK;
}

static int create_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct zone_work *work = ud;
    int64_t owner = 0;
    if (admit_zone(sql, work, &owner, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status =
        sql_exec(sql, err, "INSERT INTO networks_zones (project_id, name, description) VALUES (?1, ?2, ?3)", "iss",
                 owner, work->name, work->description);
    if (status == STATUS_ALREADY_EXISTS) {
        return error_set(err, STATUS_ALREADY_EXISTS, "The network zone already exists");
    }
    if (status != STATUS_OK || find_zone(sql, work, err) != STATUS_OK) {
        return (int)err->code;
    }
    return store_config(sql, work, &(struct settings){0}, err);
}

static int create_zone(struct rpc_call *call, const Covey__V1__CreateNetworkZoneRequest *request,
                       Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind kind = {.step = "create", .write = create_write, .tell = emit_event};
    struct zone_work work = work_of(call, request->project, request->name);
    work.action = "network-zone-created";
    work.description = request->description;
    if (zone_name_check(work.name, err) != STATUS_OK ||
        zone_read_changes((void *)request->config, request->n_config, work.arena, &work.changes, err) != STATUS_OK ||
        check_changes(&work, &(struct settings){0}, err) != STATUS_OK) {
        return (int)err->code;
    }
    return change_start(call, &kind, &work, sizeof work, err);
}

static int update_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct zone_work *work = ud;
    struct settings stored = {0};
    if (read_zone(sql, work, err) != STATUS_OK ||
        zone_load_config(sql, work->row.id, work->arena, &stored, err) != STATUS_OK ||
        check_changes(work, &stored, err) != STATUS_OK ||
        etag_check(work->if_match, work->zone->etag, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (mask_has(work->mask, "description") &&
        sql_exec(sql, err, "UPDATE networks_zones SET description = ?2 WHERE id = ?1", "is", work->row.id,
                 work->description) != STATUS_OK) {
        return (int)err->code;
    }
    struct settings config = work->mask != NULL ? stored : (struct settings){0};
    return mask_has(work->mask, "config") ? store_config(sql, work, &config, err) : STATUS_OK;
}

static int update_zone(struct rpc_call *call, const Covey__V1__UpdateNetworkZoneRequest *request,
                       Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind kind = {.step = "update", .write = update_write, .tell = emit_event};
    struct zone_work work = work_of(call, request->project, request->name);
    work.action = "network-zone-updated";
    work.description = request->description;
    work.if_match = request->if_match;
    work.mask = request->update_mask;
    if (zone_read_changes((void *)request->config, request->n_config, work.arena, &work.changes, err) != STATUS_OK) {
        return (int)err->code;
    }
    return change_start(call, &kind, &work, sizeof work, err);
}

static int delete_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct zone_work *work = ud;
    int64_t users = 0;
    if (find_zone(sql, work, err) != STATUS_OK ||
        sql_get_int(sql, &users, err, "SELECT count(*) " ZONE_USERS, "s", work->name) != STATUS_OK) {
        return (int)err->code;
    }
    if (users > 0) {
        Zone zone = {.name = (char *)work->name};
        if (fill_used_by(sql, work, &zone, err) != STATUS_OK) {
            return (int)err->code;
        }
        error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION, "Cannot delete a zone that is in use");
        return error_hint_users(err, zone.used_by, zone.n_used_by, (size_t)users);
    }
    return sql_exec(sql, err, "DELETE FROM networks_zones WHERE id = ?1", "i", work->row.id);
}

static int delete_zone(struct rpc_call *call, const Covey__V1__DeleteNetworkZoneRequest *request,
                       Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind kind = {.step = "delete", .write = delete_write, .tell = emit_event};
    struct zone_work work = work_of(call, request->project, request->name);
    work.action = "network-zone-deleted";
    return change_start(call, &kind, &work, sizeof work, err);
}

static void bind_zones(struct daemon *daemon)
{
    static const struct rpc_binding bindings[] = {
        RPC_METHOD(Api_NetworkZones, ListNetworkZones, list_zones),
        RPC_METHOD(Api_NetworkZones, GetNetworkZone, get_zone),
        RPC_METHOD(Api_NetworkZones, CreateNetworkZone, create_zone),
        RPC_METHOD(Api_NetworkZones, UpdateNetworkZone, update_zone),
        RPC_METHOD(Api_NetworkZones, DeleteNetworkZone, delete_zone),
    };
    rpc_bind("covey.v1.NetworkZones", bindings, countof(bindings), NULL);
    zone_records_bind();
    zone_users_bind();
    zone_source_bind();
}

const struct noun zones_noun = {.bind = bind_zones};
