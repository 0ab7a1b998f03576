/* covey.v1.Profiles: named sets of configuration and devices. All handlers run on the leader. */
#include "profile.h"
#include "proto/core/url.h"
#include "proto/core/hint.h"
#include "server/agent/runtime/runtime.h"
#include "server/core/base/project.h"
#include "server/core/base/change.h"
#include "server/core/base/etag.h"
#include "server/core/events/events.h"
#include "server/services/instances/admission/admission.h"
#include "server/services/instances/instance.h"
#include "server/services/instances/rules.h"
#include "server/core/base/settings.h"
#include "server/cluster/noun.h"
#include "proto/rpc/roles.h"
#include "server/core/base/conceal.h"
#include "server/core/base/list_window.h"
#include "server/services/snapshots/references.h"
#include "server/services/volumes/devices.h"
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>


struct work {
    struct arena *arena;
    const struct caller *caller;
    const char *project, *name, *new_name, *description;
    struct spec spec;
    bool full; /* objects, not only names */
    bool everywhere; /* in all projects that the caller sees */
    struct list_window *window; /* of a list; may be NULL */
    Covey__V1__Profile **profiles;
    size_t count;
};

static void profile_url(struct buf *out, const char *noun, const char *name, const char *project)
{
    buf_printf(out, "/1.0/%s/", noun);
    url_escape_segment(out, name);
    if (strcmp(project, "default") != 0) {
        buf_puts(out, "?project=");
        url_escape(out, project);
    }
}

/* What the caller may see of it; NULL: all. */
static int fill_used_by(struct sql *sql, struct arena *arena, int64_t id, const struct caller *caller, Covey__V1__Profile *profile, struct error *err)
{
    size_t capacity = 0;
    struct sql_stmt *s = sql_query(sql,
        "SELECT instances.name, projects.name FROM instances_profiles JOIN instances ON instances.id = instance_id JOIN projects ON projects.id = project_id"
        " WHERE profile_id = ?1 ORDER BY 2, 1", "i", id);
    while (sql_next(s)) {
        if (!rpc_sees(caller, sql_text(s, 1))) {
            continue;
        }
        if (profile->n_used_by == capacity) {
            capacity = capacity > 0 ? capacity * 2 : 16;
            char **grown = arena_alloc(arena, capacity * sizeof *grown);
            if (profile->n_used_by > 0) {
                memcpy(grown, profile->used_by, profile->n_used_by * sizeof *grown);
            }
            profile->used_by = grown;
        }
        struct buf url = {0};
        profile_url(&url, "instances", sql_text(s, 0), sql_text(s, 1));
        profile->used_by[profile->n_used_by++] = arena_strdup(arena, url.data);
        buf_free(&url);
    }
    return sql_done(s, err);
}

void profile__show_settings(Covey__V1__Profile *profile, const struct spec *settings, struct arena *arena)
{
    profile->config = settings_to_map(&settings->config, &covey__v1__profile__config_entry__descriptor, &profile->n_config, arena);
    profile->devices = devices_to_map(&settings->devices, &covey__v1__profile__devices_entry__descriptor, &profile->n_devices, arena);
    profile->etag = etag_make(arena, &profile->base, "config,description,devices");
}

/* `project` uses the profile, but need not own it. */
static int fill_profile(struct sql *sql, struct arena *arena, int64_t id, const char *project, const struct caller *caller, Covey__V1__Profile *profile, struct error *err)
{
    struct spec spec = {0};
    int status = spec_load(sql, "profile", id, &spec, arena, err);
    if (caller != NULL && rpc_role_in(caller, project) < RPC_ROLE_OPERATOR) {
        spec.config = conceal_settings(&instance_keys, &spec.config, (struct reader){0}, arena);
    }
    profile__show_settings(profile, &spec, arena);
    return status == STATUS_OK ? fill_used_by(sql, arena, id, caller, profile, err) : status;
}

static int read_project(struct sql *sql, void *ud, int64_t project, const char *name, struct error *err)
{
    struct work *work = ud;
    int status = STATUS_OK;
    struct sql_stmt *s = sql_query(sql,
        "SELECT profiles.id, profiles.name, profiles.description, projects.name FROM profiles JOIN projects ON projects.id = project_id"
        " WHERE project_id = ?1 AND (?2 IS NULL OR profiles.name = ?2) AND profiles.name >= ?3 ORDER BY profiles.name", "iss", project, work->name,
        list_window_from(work->window, LIST_KEY(name)));
    while (status == STATUS_OK && sql_next(s) && list_window_take(work->window, LIST_KEY(name, sql_text(s, 1)))) {
        Covey__V1__Profile *profile = arena_alloc(work->arena, sizeof *profile);
        covey__v1__profile__init(profile);
        profile->name = arena_strdup(work->arena, sql_text(s, 1));
        profile->description = arena_strdup(work->arena, sql_text(s, 2));
        profile->project = work->everywhere ? arena_strdup(work->arena, sql_text(s, 3)) : profile->project;
        if (work->full) {
            status = fill_profile(sql, work->arena, sql_int(s, 0), work->everywhere ? name : work->project, work->caller, profile, err);
        }
        work->profiles = arena_grow(work->arena, work->profiles, work->count, sizeof *work->profiles);
        work->profiles[work->count++] = profile;
    }
    int done = sql_done(s, status == STATUS_OK ? err : ERROR_IGNORED);
    return status == STATUS_OK ? done : status;
}

static int read_profiles(struct sql *sql, void *ud, struct error *err)
{
    struct work *work = ud;
    int64_t project = 0;
    if (work->everywhere) {
        return project_each(sql, work->caller, "features.profiles", read_project, work, err);
    }
    int status = project_using(sql, work->project, "features.profiles", &project, err);
    return status == STATUS_OK ? read_project(sql, work, project, project_or_default(work->project), err) : status;
}

static int list_profiles(struct rpc_call *call, const Covey__V1__ListProfilesRequest *request, Covey__V1__ListProfilesResponse **response, struct error *err, void *ud)
{
    struct work work = {.arena = rpc_arena(call), .caller = rpc_caller(call), .project = project_or_default(request->project), .full = request->recursion != 0,
        .everywhere = request->all_projects, .window = list_window_of(call)};
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_profiles, &work, NULL, err);
    if (status != STATUS_OK) {
        return status;
    }
    Covey__V1__ListProfilesResponse *out = arena_alloc(work.arena, sizeof *out);
    covey__v1__list_profiles_response__init(out);
    if (work.full) {
        out->profiles = work.profiles;
        out->n_profiles = work.count;
    }
    out->urls = arena_alloc(work.arena, (work.count + 1) * sizeof *out->urls);
    for (size_t i = 0; i < work.count; i++) {
        struct buf url = {0};
        profile_url(&url, "profiles", work.profiles[i]->name, work.everywhere ? work.profiles[i]->project : work.project);
        out->urls[out->n_urls++] = arena_strdup(work.arena, url.data);
        buf_free(&url);
    }
    *response = out;
    return STATUS_OK;
}

static int not_found(struct error *err)
{
    return error_because(err, CAUSE_NO_PROFILE, STATUS_NOT_FOUND, "Fetch profile: Profile not found");
}

static int get_profile(struct rpc_call *call, const Covey__V1__GetProfileRequest *request, Covey__V1__Profile **response, struct error *err, void *ud)
{
    struct work work = {.arena = rpc_arena(call), .caller = rpc_caller(call), .project = project_or_default(request->project), .name = request->name, .full = true};
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_profiles, &work, NULL, err);
    if (status == STATUS_OK && work.count == 0) {
        status = not_found(err);
    }
    if (status == STATUS_OK) {
        *response = work.profiles[0];
    }
    return status;
}

/* ---- writes ---- */

static struct work work_of(struct rpc_call *call, const char *project, const char *name)
{
    return (struct work){.arena = rpc_arena(call), .caller = rpc_caller(call), .project = project_or_default(project), .name = name};
}

int profile__find(struct sql *sql, const char *project, const char *name, int64_t *id, struct error *err)
{
    int64_t owner = 0;
    int status = project_using(sql, project, "features.profiles", &owner, err);
    if (status == STATUS_OK) {
        status = sql_get_int(sql, id, err, "SELECT id FROM profiles WHERE project_id = ?1 AND name = ?2", "is", owner, name);
    }
    return status == STATUS_NOT_FOUND && err->cause != CAUSE_NO_PROJECT ? not_found(err) : status;
}

static int create_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct work *work = ud;
    int64_t project = 0;
    int status = project_using(sql, work->project, "features.profiles", &project, err);
    if (status == STATUS_OK) {
        status = sql_exec(sql, err, "INSERT INTO profiles (project_id, name, description) VALUES (?1, ?2, ?3)", "iss", project, work->name, work->description);
    }
    if (status == STATUS_ALREADY_EXISTS) {
        return error_set(err, STATUS_ALREADY_EXISTS, "Error inserting \"%s\" into database: The profile already exists", work->name);
    }
    int64_t id = status == STATUS_OK ? sql_last_id(sql) : 0;
    static const struct spec none;
    const struct profile_admission admission = {.project = work->project, .name = work->name, .now = &none, .next = &work->spec, .caller = work->caller};
    status = status == STATUS_OK ? project_id(sql, work->project, &project, err) : status;
    status = status == STATUS_OK ? volumes_resolve_sources(sql, project, &none.devices, &work->spec.devices, work->arena, err) : status;
    status = status == STATUS_OK ? admission_check_profile(sql, &admission, work->arena, err) : status;
    return status == STATUS_OK ? spec_store(sql, "profile", id, &work->spec, work->arena, err) : status;
}

void profile__emit(struct rpc_call *call, const char *action, const char *project, const char *name, const char *context)
{
    struct buf source = {0};
    profile_url(&source, "profiles", name, project);
    events_lifecycle(action, source.data, project, rpc_caller(call), context, NULL);
    buf_free(&source);
}

static void created(struct rpc_call *call, const void *ud, const struct buf *result)
{
    const struct work *work = ud;
    profile__emit(call, "profile-created", work->project, work->name, NULL);
}

static const struct change_kind creation = {.step = "create", .write = create_write, .tell = created};

/* liblxc judges this setting, in a process of its own. */
static int create_with_raw(struct rpc_call *call, void *ud, ProtobufCMessage **response, struct error *err)
{
    const struct work *work = ud;
    int status = config_check(&work->spec.config, true, err);
    status = status == STATUS_OK ? runtime_default(the_daemon->host)->validate_raw(the_daemon->host, settings_get(&work->spec.config, "raw.lxc"), err) : status;
    return status == STATUS_OK ? change_start(call, &creation, work, sizeof *work, err) : status;
}

static int create_profile(struct rpc_call *call, const Covey__V1__CreateProfileRequest *request, Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct work work = work_of(call, request->project, request->name);
    work.description = request->description;
    if (admission_check_size(request->n_config, request->devices, request->n_devices, 0, err) != STATUS_OK ||
        object_name_check("profile", work.name, err) != STATUS_OK) {
        return err->code;
    }
    settings_from_map(&work.spec.config, request->config, request->n_config, work.arena);
    devices_from_map(&work.spec.devices, request->devices, request->n_devices, work.arena);
    if (!str_empty(settings_get(&work.spec.config, "raw.lxc"))) {
        return rpc_work(call, create_with_raw, arena_memdup(work.arena, &work, sizeof work));
    }
    return change_start(call, &creation, &work, sizeof work, err);
}

static int note_rename(struct sql *sql, int64_t id, struct error *err)
{
    struct sql_stmt *s = sql_query(sql, "SELECT instance_id FROM instances_profiles WHERE profile_id = ?1", "i", id);
    while (sql_next(s)) {
        references_note_change(sql_int(s, 0));
    }
    if (sql_done(s, err) != STATUS_OK) {
        return (int)err->code;
    }
    return references_note_rename(sql, REFERENCE_PROFILE, id, err);
}

static int rename_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct work *work = ud;
    int64_t id = 0;
    int status = profile__find(sql, work->project, work->name, &id, err);
    if (status == STATUS_OK) {
        status = note_rename(sql, id, err);
    }
    if (status == STATUS_OK) {
        status = sql_exec(sql, err, "UPDATE profiles SET name = ?2 WHERE id = ?1", "is", id, work->new_name);
    }
    return status == STATUS_ALREADY_EXISTS ? error_set(err, STATUS_ALREADY_EXISTS, "Name \"%s\" already in use", work->new_name) : status;
}

static void renamed(struct rpc_call *call, const void *ud, const struct buf *result)
{
    const struct work *work = ud;
    struct buf context = {0};
    buf_puts(&context, "{\"old_name\":");
    buf_json_string(&context, work->name);
    buf_puts(&context, "}");
    profile__emit(call, "profile-renamed", work->project, work->new_name, context.data);
    buf_free(&context);
}

static int rename_profile(struct rpc_call *call, const Covey__V1__RenameProfileRequest *request, Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind renaming = {.step = "rename", .write = rename_write, .tell = renamed};
    struct work work = work_of(call, request->project, request->old_name);
    work.new_name = request->name;
    if (object_name_check("profile", work.new_name, err) != STATUS_OK) {
        return err->code;
    }
    if (strcmp(work.name, "default") == 0) {
        return error_set(err, STATUS_PERMISSION_DENIED, "The \"default\" profile cannot be renamed");
    }
    return change_start(call, &renaming, &work, sizeof work, err);
}

/* Names the instances of the request's own project, which the client may see. */
static int hint_users(struct sql *sql, const struct work *work, int64_t id, size_t count, struct error *err)
{
    char *urls[HINT_ITEMS_MAX];
    size_t named = 0;
    struct sql_stmt *s = sql_query(sql,
        "SELECT '/1.0/instances/' || instances.name FROM instances_profiles JOIN instances ON instances.id = instance_id"
        " JOIN projects ON projects.id = project_id WHERE profile_id = ?1 AND projects.name = ?2 ORDER BY 1", "is", id, work->project);
    while (named < HINT_ITEMS_MAX && sql_next(s)) {
        urls[named++] = arena_strdup(work->arena, sql_text(s, 0));
    }
    return sql_done(s, ERROR_IGNORED) == STATUS_OK ? error_hint_users(err, urls, named, count) : (int)err->code;
}

static int delete_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct work *work = ud;
    int64_t id = 0, users = 0;
    int status = profile__find(sql, work->project, work->name, &id, err);
    if (status == STATUS_OK) {
        status = sql_get_int(sql, &users, err, "SELECT count(*) FROM instances_profiles WHERE profile_id = ?1", "i", id);
    }
    if (status == STATUS_OK && users > 0) {
        error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION, "Profile is currently in use");
        return hint_users(sql, work, id, (size_t)users, err);
    }
    return status == STATUS_OK ? sql_exec(sql, err, "DELETE FROM profiles WHERE id = ?1", "i", id) : status;
}

static void deleted(struct rpc_call *call, const void *ud, const struct buf *result)
{
    const struct work *work = ud;
    profile__emit(call, "profile-deleted", work->project, work->name, NULL);
}

static int delete_profile(struct rpc_call *call, const Covey__V1__DeleteProfileRequest *request, Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind deletion = {.step = "delete", .write = delete_write, .tell = deleted};
    struct work work = work_of(call, request->project, request->name);
    if (strcmp(work.name, "default") == 0) {
        return error_set(err, STATUS_PERMISSION_DENIED, "The \"default\" profile cannot be deleted");
    }
    return change_start(call, &deletion, &work, sizeof work, err);
}

static const struct rpc_binding bindings[] = {
    RPC_METHOD(Api_Profiles, ListProfiles, list_profiles),
    RPC_METHOD(Api_Profiles, GetProfile, get_profile),
    RPC_METHOD(Api_Profiles, CreateProfile, create_profile, .brief = true),
    RPC_METHOD(Api_Profiles, UpdateProfile, profile__update, .brief = true),
    RPC_METHOD(Api_Profiles, RenameProfile, rename_profile, .brief = true),
    RPC_METHOD(Api_Profiles, DeleteProfile, delete_profile, .brief = true),
};

static void bind(struct daemon *daemon)
{
    rpc_bind("covey.v1.Profiles", bindings, sizeof bindings / sizeof *bindings, NULL);
}

const struct noun profiles_noun = {.bind = bind};
