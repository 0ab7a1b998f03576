/* covey.v1.Profiles: named sets of configuration and devices. All handlers run on the leader. */
#include "covey/v1/profile.rpc.h"
#include "proto/core/url.h"
#include "proto/core/hint.h"
#include "server/agent/runtime/runtime.h"
#include "server/core/base/project.h"
#include "server/core/base/change.h"
#include "server/core/base/etag.h"
#include "server/core/base/mask.h"
#include "server/core/base/rehearsal.h"
#include "server/core/events/events.h"
#include "server/services/guest/guest.h"
#include "server/services/instances/admission/admission.h"
#include "server/services/instances/apply/check.h"
#include "server/services/instances/apply/host_spec.h"
#include "server/services/instances/instance.h"
#include "server/services/instances/rules.h"
#include "server/core/base/settings.h"
#include "server/cluster/noun.h"
#include "server/core/base/list_window.h"
#include "server/services/instances/admission/nics.h"
#include "server/services/networks/read/ovn_wait.h"
#include "server/services/snapshots/references.h"
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>


struct work {
    struct arena *arena;
    const struct caller *caller; /* of reads */
    const char *project, *name, *new_name, *if_match;
    const Google__Protobuf__FieldMask *mask;
    const char *description; /* NULL = keep */
    bool patch;
    bool hosts_agree; /* … of its instances to the change, or need not be asked */
    struct spec spec;
    struct settings changes; /* the request's keys, with the empty values that remove keys */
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

static int fill_profile(struct sql *sql, struct arena *arena, int64_t id, const struct caller *caller, Covey__V1__Profile *profile, struct error *err)
{
    struct spec spec = {0};
    int status = spec_load(sql, "profile", id, &spec, arena, err);
    profile->config = settings_to_map(&spec.config, &covey__v1__profile__config_entry__descriptor, &profile->n_config, arena);
    profile->devices = devices_to_map(&spec.devices, &covey__v1__profile__devices_entry__descriptor, &profile->n_devices, arena);
    status = status == STATUS_OK ? fill_used_by(sql, arena, id, caller, profile, err) : status;
    profile->etag = etag_make(arena, &profile->base, "config,description,devices");
    return status;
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
            status = fill_profile(sql, work->arena, sql_int(s, 0), work->caller, profile, err);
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
    return (struct work){.arena = rpc_arena(call), .project = project_or_default(project), .name = name};
}

static int find_profile(struct sql *sql, struct work *work, int64_t *id, struct error *err)
{
    int64_t project = 0;
    int status = project_using(sql, work->project, "features.profiles", &project, err);
    if (status == STATUS_OK) {
        status = sql_get_int(sql, id, err, "SELECT id FROM profiles WHERE project_id = ?1 AND name = ?2", "is", project, work->name);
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
    const struct profile_admission admission = {.project = work->project, .name = work->name, .now = &none, .next = &work->spec};
    status = status == STATUS_OK ? admission_check_profile(sql, &admission, work->arena, err) : status;
    return status == STATUS_OK ? spec_store(sql, "profile", id, &work->spec, work->arena, err) : status;
}

static void lifecycle(struct rpc_call *call, const char *action, const struct work *work, const char *name, const char *context)
{
    struct buf source = {0};
    profile_url(&source, "profiles", name, work->project);
    events_lifecycle(action, source.data, work->project, rpc_caller(call), context, NULL);
    buf_free(&source);
}

static void created(struct rpc_call *call, const void *ud, const struct buf *result)
{
    const struct work *work = ud;
    lifecycle(call, "profile-created", work, work->name, NULL);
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

/* Whether somebody outside of the database has a say in the change, or is to be told of it. */
static bool concerns_hosts(const struct spec *now, const struct spec *next, bool used)
{
    return !str_eq(settings_get(&now->config, "raw.lxc"), settings_get(&next->config, "raw.lxc")) ||
           (used && guest_concerns(now, next));
}

static int check_match(struct sql *sql, const struct work *work, struct error *err)
{
    struct work current = {.arena = work->arena, .project = work->project, .name = work->name, .full = true};
    int status = read_profiles(sql, &current, err);
    return status == STATUS_OK ? etag_check(work->if_match, current.profiles[0]->etag, err) : status;
}

/* Whether instances have it, and whether it is described in other words than it is to be. */
static int look_at(struct sql *sql, int64_t id, const char *description, bool *used, bool *other_words, struct error *err)
{
    struct sql_stmt *s = sql_query(
        sql, "SELECT EXISTS (SELECT 1 FROM instances_profiles WHERE profile_id = ?1), description FROM profiles WHERE id = ?1", "i", id);
    if (sql_next(s)) {
        *used = sql_int(s, 0) != 0;
        *other_words = description != NULL && strcmp(sql_text(s, 1), description) != 0;
    }
    return sql_done(s, err);
}

static int update_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct work *work = ud;
    int64_t id = 0;
    bool used = false, other_words = false;
    struct spec now = {0}, next = {0};
    if (find_profile(sql, work, &id, err) != STATUS_OK || (!str_empty(work->if_match) && check_match(sql, work, err) != STATUS_OK) ||
        spec_load(sql, "profile", id, &now, work->arena, err) != STATUS_OK ||
        look_at(sql, id, work->description, &used, &other_words, err) != STATUS_OK) {
        return err->code;
    }
    if (work->patch) {
        spec_overlay(&next, &now, work->arena);
        mask_remove_devices(work->mask, &next.devices, work->arena);
    }
    spec_overlay(&next, &work->spec, work->arena);
    changes_apply(&next.config, &work->changes, work->arena);
    const struct profile_admission admission = {.project = work->project, .name = work->name, .id = used ? id : 0, .now = &now, .next = &next};
    if (admission_check_profile(sql, &admission, work->arena, err) != STATUS_OK) {
        return err->code;
    }
    if (!work->hosts_agree && concerns_hosts(&now, &next, used)) {
        return CHANGE_BLOCKS;
    }
    if (other_words && sql_exec(sql, err, "UPDATE profiles SET description = ?2 WHERE id = ?1", "is", id, work->description) != STATUS_OK) {
        return err->code;
    }
    if (spec_replace(sql, "profile", id, &now, &next, err) != STATUS_OK ||
        (used && guest_concerns(&now, &next) && guest_profile_stored(sql, id, &now, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return used && !devices_same(&now.devices, &next.devices) ? instance_nics_hook_profile(sql, id, err) : STATUS_OK;
}

struct planning {
    struct work *work;
    int64_t id;
    struct spec now, next;
    bool told; /* hosts or guests can see the difference */
    struct job *job;
};

static int read_next(struct sql *sql, void *ud, struct error *err)
{
    struct planning *in = ud;
    if (find_profile(sql, in->work, &in->id, err) != STATUS_OK || spec_load(sql, "profile", in->id, &in->now, in->work->arena, err) != STATUS_OK) {
        return err->code;
    }
    if (in->work->patch) {
        spec_overlay(&in->next, &in->now, in->work->arena);
        mask_remove_devices(in->work->mask, &in->next.devices, in->work->arena);
    }
    spec_overlay(&in->next, &in->work->spec, in->work->arena);
    changes_apply(&in->next.config, &in->work->changes, in->work->arena);
    return STATUS_OK;
}

/* Hosts of its instances agree. What cannot be read is for the transaction to refuse. */
static int ask_hosts(struct planning *in, struct error *err)
{
    bool known = daemon_read(the_daemon, DB_LINEARIZABLE, read_next, in, NULL, ERROR_IGNORED) == STATUS_OK;
    in->told = known && guest_concerns(&in->now, &in->next);
    if (!known || !change_needs_check(&in->now, &in->next)) {
        return STATUS_OK;
    }
    const struct device_set changed = devices_changed(&in->now.devices, &in->next.devices, in->work->arena);
    if (instance_nics_check(&changed, err) != STATUS_OK) {
        return err->code;
    }
    const char *raw = settings_get(&in->next.config, "raw.lxc");
    if (!str_eq(raw, settings_get(&in->now.config, "raw.lxc")) && runtime_default(the_daemon->host)->validate_raw(the_daemon->host, raw, err) != STATUS_OK) {
        return err->code;
    }
    return change_check_profile(in->id, &in->now, &in->next, &in->job, err);
}

static void updated(struct rpc_call *call, const void *ud, const struct buf *result)
{
    const struct work *work = ud;
    lifecycle(call, "profile-updated", work, work->name, NULL);
}

static const struct change_kind agreed_update = {.step = "update", .write = update_write, .tell = updated};

static int update_with_hosts(struct rpc_call *call, void *ud, ProtobufCMessage **response, struct error *err)
{
    struct work *work = ud;
    struct planning planning = {.work = work};
    int status = ask_hosts(&planning, err);
    crash_point("change:checked");
    work->hosts_agree = true;
    status = status == STATUS_OK ? change_write(call, &agreed_update, work, NULL, NULL, err) : status;
    job_end(&planning.job);
    if (status != STATUS_OK || !planning.told) {
        return status;
    }
    crash_point("change:stored");
    if (guest_profile_changed(call, planning.id, &planning.now, err) != STATUS_OK) {
        return err->code;
    }
    return ovn_wait_for_profile(planning.id, &planning.now, &planning.next, err);
}

static int wait_for_nics(struct rpc_call *call, void *ud, ProtobufCMessage **response, struct error *err)
{
    struct planning planning = {.work = ud};
    if (daemon_read(the_daemon, DB_LOCAL, read_next, &planning, NULL, ERROR_IGNORED) != STATUS_OK) {
        return STATUS_OK; /* The profile was deleted or renamed after the update. */
    }
    if (guest_profile_changed(call, planning.id, NULL, err) != STATUS_OK) {
        return err->code;
    }
    return ovn_wait_for_profile(planning.id, NULL, NULL, err);
}

/* A former leader may have stored the update, and died before the hosts and OVN had it. */
static int finish_update(struct rpc_call *call, void *work, const struct db_written *written, ProtobufCMessage **response,
                         struct error *err)
{
    return written->replayed ? rpc_work(call, wait_for_nics, work) : STATUS_OK;
}

static int update_profile(struct rpc_call *call, const Covey__V1__UpdateProfileRequest *request, Covey__V1__Empty **response, struct error *err, void *ud)
{
    static const struct change_kind update = {.step = "update", .write = update_write, .tell = updated, .then = finish_update,
                                              .detour = update_with_hosts};
    struct work work = work_of(call, request->project, request->name);
    work.hosts_agree = rehearsal_active();
    work.if_match = request->if_match;
    work.mask = request->update_mask;
    work.patch = request->update_mask != NULL;
    work.description = mask_has(request->update_mask, "description") ? request->description : NULL;
    if (admission_check_size(request->n_config, request->devices, request->n_devices, 0, err) != STATUS_OK) {
        return err->code;
    }
    settings_from_map(&work.spec.config, request->config, request->n_config, work.arena);
    devices_from_map(&work.spec.devices, request->devices, request->n_devices, work.arena);
    changes_from_map(&work.changes, request->config, request->n_config, work.arena);
    return change_start(call, &update, &work, sizeof work, err);
}

static int resolves_to_profile(struct sql *sql, const struct reference_holder *holder, const void *ud, bool *same, struct error *err)
{
    *same = project_of_feature(sql, holder->project_id, "features.profiles") == *(const int64_t *)ud;
    return STATUS_OK;
}

static int rename_references(struct sql *sql, const struct work *work, int64_t id, struct error *err)
{
    int64_t project = 0;
    const struct reference_rename rename = {
        .kind = REFERENCE_PROFILE, .name = work->name, .new_name = work->new_name, .resolves = resolves_to_profile, .ud = &project};
    struct sql_stmt *s = sql_query(sql, "SELECT instance_id FROM instances_profiles WHERE profile_id = ?1", "i", id);
    while (sql_next(s)) {
        references_note_change(sql_int(s, 0));
    }
    if (sql_done(s, err) != STATUS_OK || project_using(sql, work->project, "features.profiles", &project, err) != STATUS_OK) {
        return (int)err->code;
    }
    return references_rename(sql, &rename, err);
}

static int rename_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct work *work = ud;
    int64_t id = 0;
    int status = find_profile(sql, work, &id, err);
    if (status == STATUS_OK) {
        status = rename_references(sql, work, id, err);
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
    lifecycle(call, "profile-renamed", work, work->new_name, context.data);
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
    int status = find_profile(sql, work, &id, err);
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
    lifecycle(call, "profile-deleted", work, work->name, NULL);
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
    RPC_METHOD(Api_Profiles, UpdateProfile, update_profile, .brief = true),
    RPC_METHOD(Api_Profiles, RenameProfile, rename_profile, .brief = true),
    RPC_METHOD(Api_Profiles, DeleteProfile, delete_profile, .brief = true),
};

static void bind(struct daemon *daemon)
{
    rpc_bind("covey.v1.Profiles", bindings, sizeof bindings / sizeof *bindings, NULL);
}

const struct noun profiles_noun = {.bind = bind};
