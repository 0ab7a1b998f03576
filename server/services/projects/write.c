/* Creating, changing, renaming and deleting projects. Handlers run on the leader. */
#include "insert.h"
#include "projects.h"
#include "proto/core/hint.h"
#include "proto/core/url.h"
#include "server/cluster/members.h"
#include "server/core/base/change.h"
#include "server/core/base/etag.h"
#include "server/core/base/keys.h"
#include "server/core/base/mask.h"
#include "server/core/base/project.h"
#include "server/core/base/stored_names.h"
#include "server/core/base/strictness.h"
#include "server/core/events/events.h"
#include "server/core/operations/operations.h"
#include "server/model/keys/key_table.h"
#include "server/model/keys/project_keys.h"
#include "server/model/keys/project_name.h"
#include "server/services/instances/admission/admission.h"
#include "server/services/networks/addresses/assigned_addresses.h"
#include "server/services/networks/addresses/isolated_nics.h"
#include "server/services/networks/addresses/targets.h"
#include "server/services/networks/read/ovn_networks.h"

#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

struct project_change {
    struct rpc_call *call; /* gets the warnings of a creation or an update */
    struct arena *arena;
    const char *name, *new_name, *if_match;
    const char *description; /* NULL keeps the description */
    bool merge;              /* PATCH: keys that are not named stay */
    bool strict;
    struct settings config;
    const struct change_kind *kind; /* for start_change() */
};

/* The caller frees the result. */
static char *source_url(const char *name)
{
    struct buf url = {0};
    buf_puts(&url, "/1.0/projects/");
    url_escape_segment(&url, name);
    return buf_take(&url);
}

static int check_values(const struct settings *config, struct error *err)
{
    for (size_t i = 0; i < config->count; i++) {
        const struct setting *setting = &config->items[i];
        if (strlen(setting->key) > SETTING_KEY_MAX || strlen(setting->value) > SETTING_VALUE_MAX) {
            return error_invalid(err, "config",
                                 "Invalid project configuration key \"%.128s\": keys have at most %d bytes, values %d",
                                 setting->key, SETTING_KEY_MAX, SETTING_VALUE_MAX);
        }
    }
    return projects__check_config(config, err);
}

/* ---- rows ---- */

/* Loads the project and its ID. Fails with STATUS_NOT_FOUND if there is none. */
static int load_project(struct sql *sql, const struct project_change *in, const Covey__V1__Project **project,
                        int64_t *id, struct error *err)
{
    struct projects_read read = {.arena = in->arena, .only = in->name};
    if (project_id(sql, in->name, id, err) != STATUS_OK || projects__read(sql, &read, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (read.count == 0) { /* project_id() takes an empty name for the default project */
        return error_because(err, CAUSE_NO_PROJECT, STATUS_NOT_FOUND, "Project not found");
    }
    *project = read.list[0];
    return STATUS_OK;
}

static bool is_default_profile(const char *url)
{
    return str_prefix(url, "/1.0/profiles/default?");
}

/* A project is empty if it has nothing but its default profile. */
static bool is_empty(const Covey__V1__Project *project)
{
    covey_assert(project != NULL);
    for (size_t i = 0; i < project->n_used_by; i++) {
        if (!is_default_profile(project->used_by[i])) {
            return false;
        }
    }
    return true;
}

static int refuse_not_empty(const Covey__V1__Project *project, const char *action, struct error *err)
{
    covey_assert(project != NULL);
    char *urls[HINT_ITEMS_MAX];
    size_t count = 0;
    for (size_t i = 0; i < project->n_used_by; i++) {
        if (!is_default_profile(project->used_by[i]) && count++ < HINT_ITEMS_MAX) {
            urls[count - 1] = project->used_by[i];
        }
    }
    error_because(err, CAUSE_IN_USE, STATUS_FAILED_PRECONDITION, "Only empty projects can be %s", action);
    return error_hint_users(err, urls, count, count);
}

/* A restricted project needs its own profiles, because the default project's are not checked against its
 * restrictions. */
static int check_profiles(const struct settings *config, struct error *err)
{
    const bool restricted = key_bool(&project_keys, "restricted", settings_get(config, "restricted"));
    const bool own = projects__feature(config, "features.profiles", false);
    return restricted && !own ? error_invalid(err, "config", "Projects without their own profiles cannot be restricted")
                              : STATUS_OK;
}

static int store_config(struct sql *sql, int64_t id, const struct settings *before, const struct settings *after,
                        struct error *err)
{
    for (size_t i = 0; i < before->count; i++) {
        const char *key = before->items[i].key;
        if (settings_get(after, key) == NULL &&
            sql_exec(sql, err, "DELETE FROM projects_config WHERE project_id = ?1 AND key = ?2", "is", id, key) !=
                STATUS_OK) {
            return (int)err->code;
        }
    }
    for (size_t i = 0; i < after->count; i++) {
        const struct setting *item = &after->items[i];
        if (!str_eq(settings_get(before, item->key), item->value) &&
            sql_exec(sql, err,
                     "INSERT INTO projects_config (project_id, key, value) VALUES (?1, ?2, ?3)"
                     " ON CONFLICT (project_id, key) DO UPDATE SET value = excluded.value",
                     "iss", id, item->key, item->value) != STATUS_OK) {
            return (int)err->code;
        }
    }
    return STATUS_OK;
}

/* A project with its own profiles starts with a default profile. */
static int add_default_profile(struct sql *sql, int64_t id, const char *name, struct error *err)
{
    char *description = xasprintf("Default LXD profile for project %s", name);
    int status = sql_exec(sql, err, "INSERT INTO profiles (project_id, name, description) VALUES (?1, ?2, ?3)", "iss",
                          id, default_project, description);
    free(description);
    return status;
}

void projects__emit(struct rpc_call *call, const char *action, const char *name)
{
    char *source = source_url(name);
    events_lifecycle(action, source, name, rpc_caller(call), NULL, NULL);
    free(source);
}

static int probe_and_start(struct rpc_call *call, void *ud, ProtobufCMessage **response, struct error *err)
{
    const struct project_change *in = ud;
    const char *addresses = settings_get(&in->config, ASSIGNED_ADDRESSES_KEY);
    if (project_key_check(ASSIGNED_ADDRESSES_KEY, addresses, err) != STATUS_OK ||
        assignment_probe(in->name, addresses, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return change_start(call, in->kind, in, sizeof *in, err);
}

/* Only the members can tell whether an address is free. */
static int start_change(struct rpc_call *call, const struct change_kind *kind, struct project_change *in,
                        struct error *err)
{
    in->kind = kind;
    return str_empty(settings_get(&in->config, ASSIGNED_ADDRESSES_KEY))
               ? change_start(call, kind, in, sizeof *in, err)
               : rpc_work(call, probe_and_start, arena_memdup(in->arena, in, sizeof *in));
}

/* ---- create ---- */

int project_insert(struct sql *sql, const char *name, const char *description, const struct settings *config,
                   int64_t *id, struct error *err)
{
    static const struct settings none;
    const int64_t named_ns = config_restore_unconfirmed() ? 0 : time_unix_ns(); /* see backups/earlier_project.h */
    int status = sql_exec(sql, err, "INSERT INTO projects (name, description, named_at) VALUES (?1, ?2, ?3)", "ssi",
                          name, description, named_ns);
    if (status == STATUS_ALREADY_EXISTS) {
        return error_set(err, STATUS_ALREADY_EXISTS, "Project \"%s\" already exists", name);
    }
    if (status != STATUS_OK) {
        return status;
    }
    *id = sql_last_id(sql);
    if (store_config(sql, *id, &none, config, err) != STATUS_OK) {
        return (int)err->code;
    }
    return projects__feature(config, "features.profiles", false) ? add_default_profile(sql, *id, name, err) : STATUS_OK;
}

int projects__complete_new(const char *name, struct settings *config, struct arena *arena, struct error *err)
{
    static const char *const written[] = {"features.images", "features.profiles", "features.storage.volumes"};
    if (project_name_check(name, err) != STATUS_OK || check_values(config, err) != STATUS_OK ||
        projects__check_new(&(struct settings){0}, config, err) != STATUS_OK ||
        check_profiles(config, err) != STATUS_OK) {
        return (int)err->code;
    }
    for (size_t i = 0; i < countof(written); i++) {
        if (settings_get(config, written[i]) == NULL) {
            settings_set(config, written[i], key_value(&project_keys, written[i], NULL), arena);
        }
    }
    return STATUS_OK;
}

int projects__add(struct sql *sql, const char *name, const char *description, const struct settings *config,
                  int64_t *id, struct arena *arena, struct error *err)
{
    if (projects__check_pools(sql, &(struct settings){0}, config, err) != STATUS_OK ||
        project_insert(sql, name, description, config, id, err) != STATUS_OK) {
        return (int)err->code;
    }
    return assignment_check(sql, name, NULL, arena, err);
}

static int create_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct project_change *in = ud;
    int64_t id = 0;
    if (projects__add(sql, in->name, in->description, &in->config, &id, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return isolated_nics_warn_grants(sql, in->call, id, &(struct settings){0}, &in->config, err);
}

static void emit_created(struct rpc_call *call, const void *ud, const struct buf *result)
{
    const struct project_change *in = ud;
    projects__emit(call, "project-created", in->name);
}

int projects__create(struct rpc_call *call, const Covey__V1__CreateProjectRequest *request, Covey__V1__Empty **response,
                     struct error *err, void *ud)
{
    struct project_change in = {
        .call = call, .arena = rpc_arena(call), .name = request->name, .description = request->description};
    if (admission_check_size(request->n_config, NULL, 0, 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    settings_from_map(&in.config, request->config, request->n_config, in.arena);
    if (projects__complete_new(in.name, &in.config, in.arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    static const struct change_kind creation = {.step = "create", .write = create_write, .tell = emit_created};
    return start_change(call, &creation, &in, err);
}

/* ---- update ---- */

/* A feature decides which project holds the objects, so it can change only while the project is empty. */
static int check_features(const Covey__V1__Project *project, const struct settings *before,
                          const struct settings *after, struct error *err)
{
    bool is_default = strcmp(project->name, default_project) == 0;
    const struct settings *const both[] = {before, after};
    for (size_t i = 0; i < 2; i++) {
        for (size_t k = 0; k < both[i]->count; k++) {
            const char *key = both[i]->items[k].key;
            if (!str_prefix(key, "features.") ||
                projects__feature(before, key, is_default) == projects__feature(after, key, is_default)) {
                continue;
            }
            if (is_default) {
                return error_invalid(err, "config", "You can't change the features of the default project");
            }
            /* Giving a project its own zones hides nothing that it has. */
            if (!is_empty(project) &&
                !(str_eq(key, "features.networks.zones") && projects__feature(after, key, false))) {
                return error_set(err, STATUS_FAILED_PRECONDITION, "Features can only be changed on empty projects");
            }
        }
    }
    return STATUS_OK;
}

static int switch_profiles(struct sql *sql, int64_t id, const char *name, bool had, bool has, struct error *err)
{
    if (had == has) {
        return STATUS_OK;
    }
    return has ? add_default_profile(sql, id, name, err)
               : sql_exec(sql, err, "DELETE FROM profiles WHERE project_id = ?1", "i", id);
}

static bool changes_network_rules(const struct settings *before, const struct settings *after)
{
    static const char *const keys[] = {"restricted", "restricted.networks.uplinks", "restricted.networks.subnets"};
    for (size_t i = 0; i < countof(keys); i++) {
        if (!str_eq(settings_get(before, keys[i]), settings_get(after, keys[i]))) {
            return true;
        }
    }
    return false;
}

static int update_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct project_change *in = ud;
    const Covey__V1__Project *project = NULL;
    struct settings before = {0}, after = {0};
    int64_t id = 0;
    if (load_project(sql, in, &project, &id, err) != STATUS_OK) {
        return (int)err->code;
    }
    covey_assert(project != NULL);
    if (etag_check(in->if_match, project->etag, err) != STATUS_OK) {
        return (int)err->code;
    }
    settings_from_map(&before, project->config, project->n_config, in->arena);
    if (in->merge) {
        settings_from_map(&after, project->config, project->n_config, in->arena);
    }
    changes_apply(&after, &in->config, in->arena);
    const struct settings changed = settings_changed(&before, &after, in->arena);
    if (settings_check_count(after.count > before.count ? after.count : 0, 0, err) != STATUS_OK ||
        check_values(&changed, err) != STATUS_OK || projects__check_new(&before, &after, err) != STATUS_OK ||
        check_features(project, &before, &after, err) != STATUS_OK || check_profiles(&after, err) != STATUS_OK ||
        projects__check_pools(sql, &before, &after, err) != STATUS_OK ||
        projects__check_limits(sql, id, in->name, &before, &after, err) != STATUS_OK ||
        switch_profiles(sql, id, in->name, projects__feature(&before, "features.profiles", false),
                        projects__feature(&after, "features.profiles", false), err) != STATUS_OK ||
        store_config(sql, id, &before, &after, err) != STATUS_OK ||
        assignment_check(sql, in->name, settings_get(&before, ASSIGNED_ADDRESSES_KEY), in->arena, err) != STATUS_OK ||
        isolated_nics_warn_grants(sql, in->call, id, &before, &after, err) != STATUS_OK ||
        admission_check_project(sql, in->name, &before, &after, in->arena, err) != STATUS_OK ||
        (in->strict && admission_check_disk_limits(sql, in->name, &before, &after, in->arena, err) != STATUS_OK) ||
        (changes_network_rules(&before, &after) && ovn_check_project(sql, id, in->arena, err) != STATUS_OK)) {
        return (int)err->code;
    }
    return in->description == NULL
               ? STATUS_OK
               : sql_exec(sql, err, "UPDATE projects SET description = ?2 WHERE id = ?1 AND description <> ?2", "is",
                          id, in->description);
}

static void emit_updated(struct rpc_call *call, const void *ud, const struct buf *result)
{
    const struct project_change *in = ud;
    projects__emit(call, "project-updated", in->name);
}

int projects__update(struct rpc_call *call, const Covey__V1__UpdateProjectRequest *request, Covey__V1__Empty **response,
                     struct error *err, void *ud)
{
    struct project_change in = {.call = call,
                                .arena = rpc_arena(call),
                                .name = request->name,
                                .if_match = request->if_match,
                                .merge = request->update_mask != NULL,
                                .strict = call_is_strict(call) && !config_restore_unconfirmed(),
                                .description =
                                    mask_has(request->update_mask, "description") ? request->description : NULL};
    if (admission_check_size(request->n_config, NULL, 0, 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    changes_from_map(&in.config, request->config, request->n_config, in.arena);
    static const struct change_kind update = {.step = "update", .write = update_write, .tell = emit_updated};
    return start_change(call, &update, &in, err);
}

/* ---- rename ---- */

/* Renames in the transaction that creates the operation, because clients use the new name as soon as they have the
 * response. */
static int rename_now(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    const struct project_change *in = ud;
    const Covey__V1__Project *project = NULL;
    int64_t id = 0, taken = 0;
    if (load_project(sql, in, &project, &id, err) != STATUS_OK ||
        sql_get_int(sql, &taken, err, "SELECT count(*) FROM projects WHERE name = ?1", "s", in->new_name) !=
            STATUS_OK) {
        return (int)err->code;
    }
    if (taken > 0) {
        return error_set(err, STATUS_ALREADY_EXISTS, "A project named \"%s\" already exists", in->new_name);
    }
    if (!is_empty(project)) {
        return refuse_not_empty(project, "renamed", err);
    }
    if (stored_names_follow(sql, "projects", id, in->new_name, err) != STATUS_OK ||
        sql_exec(sql, err, "UPDATE projects SET name = ?2, named_at = ?3 WHERE id = ?1", "isi", id, in->new_name,
                 time_unix_ns()) != STATUS_OK) {
        return (int)err->code;
    }
    return targets_follow_project(sql, id, err);
}

static int rename_run(struct op *op, struct error *err)
{
    view_propagate(the_daemon); /* restricted clients keep access under the new name only */
    return STATUS_OK;
}

static const struct op_kind rename_kind = {
    .type = KIND_PROJECT_RENAME, .description = "Renaming project", .class = OP_TASK, .run = rename_run};

int projects__rename(struct rpc_call *call, const Covey__V1__RenameProjectRequest *request,
                     Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct project_change in = {.arena = rpc_arena(call), .name = request->old_name, .new_name = request->name};
    if (strcmp(in.name, default_project) == 0) {
        return error_set(err, STATUS_PERMISSION_DENIED, "The 'default' project cannot be renamed");
    }
    if (project_name_check(in.new_name, err) != STATUS_OK) {
        return (int)err->code;
    }
    struct op_spec spec = {.kind = &rename_kind, .request = &request->base, .prepare = rename_now, .ud = &in};
    return op_create(call, &spec, response, err);
}

/* ---- delete ---- */

static int delete_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct project_change *in = ud;
    const Covey__V1__Project *project = NULL;
    int64_t id = 0;
    if (load_project(sql, in, &project, &id, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!is_empty(project)) {
        return refuse_not_empty(project, "removed", err);
    }
    if (assignment_release(sql, in->name, in->arena, err) != STATUS_OK ||
        stored_names_follow(sql, "projects", id, NULL, err) != STATUS_OK ||
        sql_exec(sql, err, "DELETE FROM projects WHERE id = ?1", "i", id) != STATUS_OK) {
        return (int)err->code;
    }
    return stored_names_sweep(sql, err);
}

static void emit_deleted(struct rpc_call *call, const void *ud, const struct buf *result)
{
    const struct project_change *in = ud;
    projects__emit(call, "project-deleted", in->name);
}

int projects__delete(struct rpc_call *call, const Covey__V1__DeleteProjectRequest *request, Covey__V1__Empty **response,
                     struct error *err, void *ud)
{
    struct project_change in = {.arena = rpc_arena(call), .name = request->name};
    if (strcmp(in.name, default_project) == 0) {
        return error_set(err, STATUS_PERMISSION_DENIED, "The 'default' project cannot be deleted");
    }
    if (request->force && projects__purge(in.name, in.arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    static const struct change_kind deletion = {
        .step = "delete", .write = delete_write, .tell = emit_deleted, .then = view_propagated, .then_blocks = true};
    return change_start(call, &deletion, &in, sizeof in, err);
}

void projects__register(void)
{
    op_register(&rename_kind);
}
