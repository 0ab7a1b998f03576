/* Lists and shows volumes: custom volumes, the root volumes of instances, and unpacked images. */
#include "handlers.h"
#include "image_list.h"
#include "page.h"
#include "shown_users.h"

#include "proto/core/url.h"
#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/etag.h"
#include "server/core/base/list_window.h"
#include "server/core/base/project.h"
#include "server/core/base/timestamp.h"
#include "server/model/instances/instance_type.h"
#include "server/services/pools/pools.h"
#include "server/services/pools/sizes.h"
#include <stdcountof.h>
#include <string.h>

typedef Covey__V1__StorageVolume StorageVolume;

#define ETAG_FIELDS "description,config"

struct shown {
    StorageVolume *volume;
    const char *url;
};

struct listing {
    struct arena *arena;
    const struct caller *caller;
    const char *type; /* "" = all */
    struct volume_filter filter;
    struct list_window *window; /* may be NULL */
    struct shown *list;
    size_t count;
};

StorageVolume *volume_show(const struct volume *volume, const struct volume_user *users, size_t user_count,
                           struct arena *arena)
{
    StorageVolume *out = arena_alloc(arena, sizeof *out);
    covey__v1__storage_volume__init(out);
    out->config =
        settings_to_map(&volume->config, &covey__v1__storage_volume__config_entry__descriptor, &out->n_config, arena);
    out->description = (char *)volume->description;
    out->name = (char *)volume->name;
    out->type = "custom";
    out->content_type = (char *)volume_content(volume);
    out->location = (char *)(daemon_clustered(the_daemon) ? volume->member_name : "none");
    out->project = (char *)volume->project;
    out->created_at = timestamp_make(volume->created_ns, arena);
    out->used_by = arena_alloc(arena, (user_count + 1) * sizeof(void *));
    for (size_t i = 0; i < user_count; i++) {
        if (i == 0 || !str_eq(users[i].url, users[i - 1].url)) { /* one user may have several devices */
            out->used_by[out->n_used_by++] = (char *)users[i].url;
        }
    }
    out->etag = etag_make(arena, &out->base, ETAG_FIELDS);
    return out;
}

static void add_volume(struct listing *in, StorageVolume *volume, const char *url)
{
    in->list = arena_grow(in->arena, in->list, in->count, sizeof *in->list);
    in->list[in->count++] = (struct shown){volume, url};
}

/* The volume of an instance, or a snapshot of one. */
static void add_of_instance(struct listing *in, const struct volume *volume, const char *snapshot)
{
    struct arena *arena = in->arena;
    char *path = snapshot != NULL ? url_format(arena, "/1.0/instances/%s/snapshots/%s", volume->name, snapshot)
                                  : url_format(arena, "/1.0/instances/%s", volume->name);
    const struct volume_user user = {.url = project_url(arena, path, volume->project)};
    StorageVolume *out = volume_show(volume, &user, 1, arena);
    out->type = (char *)instance_type_name(volume->block ? INSTANCE_TYPE_MACHINE : INSTANCE_TYPE_CONTAINER);
    out->name = snapshot != NULL ? arena_printf(arena, "%s/%s", volume->name, snapshot) : (char *)volume->name;
    add_volume(in, out,
               snapshot != NULL ? volume_snapshot_url(volume, out->type, snapshot, arena)
                                : volume_url(volume, out->type, arena));
}

static int list_of_instances(struct sql *sql, struct listing *in, struct error *err)
{
    static const char snapshots[] = "SELECT i.name, s.name, n.name, s.creation_date, s.volume_settings"
                                    " FROM instances_snapshots s"
                                    " JOIN instances i ON i.id = s.instance_id JOIN nodes n ON n.id = i.node_id"
                                    " WHERE i.storage_pool_id = ?1 AND i.project_id = ?2 AND (?3 = 0 OR i.node_id = ?3)"
                                    " AND (?4 < 0 OR i.type = ?4) AND i.name BETWEEN ?5 AND ?6 AND s.operation = '' "
                                    "ORDER BY 1, s.creation_date, s.id";
    struct volume *roots = NULL;
    size_t count = 0, next = 0;
    in->filter.type = in->type;
    if (volumes_of_instances(sql, &in->filter, in->arena, &roots, &count, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (count == 0 || in->filter.name != NULL) {
        for (size_t i = 0; i < count; i++) {
            add_of_instance(in, &roots[i], NULL);
        }
        return STATUS_OK;
    }
    const int64_t member =
        str_empty(roots->member_name) ? 0 : (int64_t)in->filter.member; /* a shared pool lists all members */
    struct sql_stmt *s =
        sql_query(sql, snapshots, "iiiiss", roots->pool_id, roots->project_id, member,
                  str_empty(in->type) ? -1 : (int64_t)instance_type_of(in->type), roots[0].name, roots[count - 1].name);
    while (sql_next(s)) { /* both lists are sorted by instance name */
        while (next < count && strcmp(roots[next].name, sql_text(s, 0)) <= 0) {
            add_of_instance(in, &roots[next++], NULL);
        }
        struct volume was = roots[next - 1];
        was.created_ns = sql_int(s, 3);
        volume_settings_unpack(s, 4, in->arena, &was.config, &was.description);
        add_of_instance(in, &was, arena_strdup(in->arena, sql_text(s, 1)));
    }
    while (next < count) {
        add_of_instance(in, &roots[next++], NULL);
    }
    return sql_done(s, err);
}

static int list_of_custom(struct sql *sql, struct listing *in, struct error *err)
{
    struct volume *list = NULL;
    size_t count = 0;
    int status = volumes_load(sql, &in->filter, in->arena, &list, &count, err);
    for (size_t i = 0; i < count && status == STATUS_OK; i++) {
        const struct volume_snapshot_filter filter = {.volume = list[i].id, .operation = ""};
        struct volume_snapshot *snapshots = NULL;
        struct volume_user *users = NULL;
        size_t user_count = 0, snapshot_count = 0;
        if (volume_users(sql, &list[i], in->arena, &users, &user_count, err) != STATUS_OK ||
            (in->filter.name == NULL &&
             volume_snapshots_load(sql, &filter, in->arena, &snapshots, &snapshot_count, err) != STATUS_OK)) {
            return (int)err->code;
        }
        user_count = volume_users_hide(users, user_count, in->caller, in->arena);
        add_volume(in, volume_show(&list[i], users, user_count, in->arena), volume_url(&list[i], "custom", in->arena));
        for (size_t k = 0; k < snapshot_count; k++) {
            struct volume was = list[i];
            was.name = arena_printf(in->arena, "%s/%s", list[i].name, snapshots[k].name);
            was.description = snapshots[k].description;
            was.config = snapshots[k].config;
            was.created_ns = snapshots[k].created_ns;
            add_volume(in, volume_show(&was, NULL, 0, in->arena),
                       volume_snapshot_url(&list[i], "custom", snapshots[k].name, in->arena));
        }
    }
    return status;
}

static bool wants_type(const struct listing *in, const char *type)
{
    return str_empty(in->type) || str_eq(in->type, type);
}

/* Adds the volumes of one type that are in the window. */
static int add_page_of_type(struct sql *sql, struct listing *in, const char *type, struct error *err)
{
    struct listing part = *in;
    part.type = part.filter.type = type;
    if (volume_page_select(sql, in->window, &part.filter, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (part.filter.first_name == NULL) {
        return STATUS_OK;
    }
    const int status = str_eq(type, "custom") ? list_of_custom(sql, &part, err) : list_of_instances(sql, &part, err);
    in->list = part.list;
    in->count = part.count;
    return status;
}

/* Adds the volumes of the filter's project that are in the database. */
static int add_stored(struct sql *sql, struct listing *in, bool with_custom, struct error *err)
{
    static const char *const types[] = {"container", "custom", "virtual-machine"}; /* in the order of pages */
    if (!list_window_is_page(in->window)) {
        if (instance_type_valid(in->type) && list_of_instances(sql, in, err) != STATUS_OK) {
            return (int)err->code;
        }
        return with_custom && wants_type(in, "custom") ? list_of_custom(sql, in, err) : STATUS_OK;
    }
    for (size_t i = 0; i < countof(types); i++) {
        if (wants_type(in, types[i]) && (with_custom || !str_eq(types[i], "custom")) &&
            add_page_of_type(sql, in, types[i], err) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

static int read_list(struct sql *sql, void *ud, struct error *err)
{
    struct listing *in = ud;
    in->count = 0;
    return add_stored(sql, in, true, err);
}

/* Unpacked images are not in the database. */
static int add_images(struct listing *in, struct error *err)
{
    struct volume *list = NULL;
    size_t count = 0;
    if (!wants_type(in, "image") || list_window_from(in->window, LIST_KEY(in->filter.project, "image")) == NULL) {
        return STATUS_OK;
    }
    int status = volumes_of_images(&in->filter, in->arena, &list, &count, err);
    for (size_t i = 0; i < count; i++) {
        char *path = url_format(in->arena, "/1.0/images/%s", list[i].name);
        const struct volume_user user = {.url = project_url(in->arena, path, list[i].project)};
        StorageVolume *out = volume_show(&list[i], &user, 1, in->arena);
        out->type = "image";
        add_volume(in, out, volume_url(&list[i], "image", in->arena));
    }
    return status;
}

struct project_listing {
    struct listing *listing;
    const struct caller *caller;
    const char **with_images; /* projects that have images of their own */
    size_t with_images_count;
};

/* Volumes and images of projects without the feature are the default project's, and are listed once. */
static int list_of_project(struct sql *sql, struct project_listing *all, int64_t project, struct error *err)
{
    struct listing *in = all->listing;
    if (project_of_feature(sql, project, "features.images") == project) {
        all->with_images = arena_grow(in->arena, all->with_images, all->with_images_count, sizeof(void *));
        all->with_images[all->with_images_count++] = in->filter.project;
    }
    return add_stored(sql, in, project_of_feature(sql, project, "features.storage.volumes") == project, err);
}

static int read_all_projects(struct sql *sql, void *ud, struct error *err)
{
    struct project_listing *all = ud;
    struct listing *in = all->listing;
    struct phased_row pool = {0};
    in->count = 0;
    all->with_images_count = 0;
    if (phased_load(sql, &pool_kind, in->filter.pool, &pool, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct sql_stmt *s = sql_query(sql, "SELECT id, name FROM projects ORDER BY name", "");
    while (sql_next(s)) {
        in->filter.project = arena_strdup(in->arena, sql_text(s, 1));
        const bool in_window = list_window_from(in->window, LIST_KEY(in->filter.project)) != NULL;
        if (in_window && rpc_sees(all->caller, in->filter.project) &&
            list_of_project(sql, all, sql_int(s, 0), err) != STATUS_OK) {
            sql_done(s, ERROR_IGNORED);
            return (int)err->code;
        }
    }
    return sql_done(s, err);
}

static int list_all_projects(const struct caller *caller, struct listing *in, struct error *err)
{
    struct project_listing all = {.listing = in, .caller = caller};
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_all_projects, &all, NULL, err);
    for (size_t i = 0; i < all.with_images_count && status == STATUS_OK; i++) {
        in->filter.project = all.with_images[i];
        status = add_images(in, err);
    }
    return status;
}

static int list_one_project(struct listing *in, struct error *err)
{
    if (daemon_read(the_daemon, DB_LINEARIZABLE, read_list, in, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    return add_images(in, err);
}

int list_storage_volumes(struct rpc_call *call, const Covey__V1__ListStorageVolumesRequest *request,
                         Covey__V1__ListStorageVolumesResponse **response, struct error *err, void *ud)
{
    struct listing in = {.arena = rpc_arena(call),
                         .caller = rpc_caller(call),
                         .type = request->type,
                         .window = list_window_of(call),
                         .filter = {.pool = request->pool, .project = project_or_default(request->project)}};
    if (volume_type_check(request->type, err) != STATUS_OK ||
        target_resolve(the_daemon, request->target, &in.filter.member, err) != STATUS_OK ||
        (request->all_projects ? list_all_projects(rpc_caller(call), &in, err) : list_one_project(&in, err)) !=
            STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__ListStorageVolumesResponse *out = arena_alloc(in.arena, sizeof *out);
    covey__v1__list_storage_volumes_response__init(out);
    out->urls = arena_alloc(in.arena, (in.count + 1) * sizeof(void *));
    out->volumes = arena_alloc(in.arena, (in.count + 1) * sizeof(void *));
    for (size_t i = 0; i < in.count; i++) {
        out->urls[i] = (char *)in.list[i].url;
        out->volumes[i] = in.list[i].volume;
    }
    out->n_urls = out->n_volumes = in.count;
    *response = out;
    return STATUS_OK;
}

/* ---- one volume ---- */

static struct listing one_of(struct rpc_call *call, const Covey__V1__StorageVolumeRequest *request)
{
    return (struct listing){.arena = rpc_arena(call),
                            .caller = rpc_caller(call),
                            .type = request->type,
                            .filter = {.pool = request->pool,
                                       .project = project_or_default(request->project),
                                       .name = request->name,
                                       .type = request->type}};
}

int get_storage_volume(struct rpc_call *call, const Covey__V1__StorageVolumeRequest *request,
                       Covey__V1__StorageVolume **response, struct error *err, void *ud)
{
    struct listing in = one_of(call, request);
    if (volume_type_check(request->type, err) != STATUS_OK ||
        target_resolve(the_daemon, request->target, &in.filter.member, err) != STATUS_OK ||
        list_one_project(&in, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in.count > 1) {
        return volume_ambiguous(request->name, err);
    }
    if (in.count == 0) {
        return error_because(err, CAUSE_NO_VOLUME, STATUS_NOT_FOUND, "Storage pool volume not found");
    }
    *response = in.list[0].volume;
    return STATUS_OK;
}

struct usage {
    struct listing listing;
    uint64_t member;
    Covey__Internal__V1__VolumeSpec *spec;
};

static int read_spec(struct sql *sql, void *ud, struct error *err)
{
    struct usage *in = ud;
    struct arena *arena = in->listing.arena;
    struct volume *volume = NULL;
    bool custom = strcmp(in->listing.type, "custom") == 0;
    int status = custom ? volume_find(sql, &in->listing.filter, arena, &volume, err)
                        : volume_find_instance(sql, &in->listing.filter, arena, &volume, err);
    if (status != STATUS_OK) {
        return status;
    }
    in->member = volume->member;
    return custom ? volume_spec(sql, volume, arena, &in->spec, err)
                  : volume_of_instance_spec(sql, volume, arena, &in->spec, err);
}

int get_storage_volume_state(struct rpc_call *call, const Covey__V1__StorageVolumeRequest *request,
                             Covey__V1__StorageVolumeState **response, struct error *err, void *ud)
{
    struct usage in = {.listing = one_of(call, request)};
    struct arena *arena = rpc_arena(call);
    Covey__Internal__V1__VolumeUsage *told = NULL;
    if (volume_has_rows(request->type, err) != STATUS_OK ||
        target_resolve(the_daemon, request->target, &in.listing.filter.member, err) != STATUS_OK ||
        daemon_read(the_daemon, DB_LINEARIZABLE, read_spec, &in, NULL, err) != STATUS_OK ||
        agent_get_volume_usage(to_agent(in.member, arena, 0), in.spec, &told, err) != STATUS_OK) {
        return (int)err->code;
    }
    Covey__V1__StorageVolumeState *out = arena_alloc(arena, sizeof *out);
    covey__v1__storage_volume_state__init(out);
    *response = out;
    struct wanted_size size = {.member = in.member, .id = in.spec->id, .bytes = told->used};
    if (size.bytes < 0 && !in.spec->block && !in.spec->machine) {
        pool_sizes_ask(&size, 1, SIZES_CURRENT, arena);
    }
    if (size.bytes < 0) {
        return STATUS_OK;
    }
    out->age_seconds = size.age_s;
    out->usage = arena_alloc(arena, sizeof *out->usage);
    covey__v1__usage__init(out->usage);
    out->usage->used = (uint64_t)size.bytes;
    out->usage->total = (uint64_t)told->total;
    return STATUS_OK;
}
