/* Image aliases: names (with "/" if wanted) of images of a project. All handlers run on the leader. */
#include "images.h"

#include "proto/core/hint.h"
#include "server/core/base/change.h"
#include "server/core/base/etag.h"
#include "server/core/base/list_window.h"
#include "server/core/base/mask.h"
#include "server/core/base/project.h"
#include "server/core/events/events.h"
#include <stdlib.h>
#include <string.h>

struct alias_work {
    struct arena *arena;
    const char *project, *name, *new_name, *target, *description, *if_match; /* target, description NULL = keep */
    bool public_only;
    struct list_window *window; /* of a list; may be NULL */
    Covey__V1__ImageAliasEntry **aliases;
    size_t count, capacity;
};

static int read_aliases(struct sql *sql, void *ud, struct error *err)
{
    struct alias_work *in = ud;
    int64_t project = 0;
    int status = project_using(sql, in->project, "features.images", &project, err);
    if (status != STATUS_OK) {
        return status;
    }
    in->count = 0;
    in->aliases = NULL;
    struct sql_stmt *s = sql_query(sql,
        "SELECT images_aliases.name, description, fingerprint, type FROM images_aliases JOIN images ON images.id = image_id"
        " WHERE images_aliases.project_id = ?1 AND (?2 IS NULL OR images_aliases.name = ?2) AND (?3 = 0 OR public = 1)"
        " AND images_aliases.name >= ?4 ORDER BY 1",
        "isos", project, in->name, in->public_only, list_window_from(in->window, LIST_START));
    while (sql_next(s) && list_window_take(in->window, LIST_KEY(sql_text(s, 0)))) {
        Covey__V1__ImageAliasEntry *alias = arena_alloc(in->arena, sizeof *alias);
        covey__v1__image_alias_entry__init(alias);
        alias->name = arena_strdup(in->arena, sql_text(s, 0));
        alias->description = arena_strdup(in->arena, sql_text(s, 1));
        alias->target = arena_strdup(in->arena, sql_text(s, 2));
        alias->type = arena_strdup(in->arena, instance_type_name((enum instance_type)sql_int(s, 3)));
        alias->etag = etag_make(in->arena, &alias->base, "description,target");
        in->aliases = arena_grow(in->arena, in->aliases, in->count, sizeof *in->aliases);
        in->aliases[in->count++] = alias;
    }
    return sql_done(s, err);
}

int alias_list(struct rpc_call *call, const Covey__V1__ListImageAliasesRequest *request, Covey__V1__ListImageAliasesResponse **response, struct error *err, void *ud)
{
    struct alias_work in = {.arena = rpc_arena(call), .project = project_or_default(request->project)};
    in.public_only = !rpc_sees(rpc_caller(call), in.project);
    in.window = list_window_of(call);
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_aliases, &in, NULL, err);
    if (status != STATUS_OK) {
        return status;
    }
    Covey__V1__ListImageAliasesResponse *out = arena_alloc(in.arena, sizeof *out);
    covey__v1__list_image_aliases_response__init(out);
    if (request->recursion != 0) {
        out->aliases = in.aliases;
        out->n_aliases = in.count;
    }
    out->urls = arena_alloc(in.arena, (in.count + 1) * sizeof *out->urls);
    for (size_t i = 0; i < in.count; i++) {
        out->urls[out->n_urls++] = image_url(in.arena, "images/aliases", in.aliases[i]->name, in.project);
    }
    *response = out;
    return STATUS_OK;
}

static int alias_missing(struct error *err)
{
    return error_because(err, CAUSE_NO_IMAGE, STATUS_NOT_FOUND, "Image alias not found");
}

int alias_get(struct rpc_call *call, const Covey__V1__GetImageAliasRequest *request, Covey__V1__ImageAliasEntry **response, struct error *err, void *ud)
{
    struct alias_work in = {.arena = rpc_arena(call), .project = project_or_default(request->project), .name = request->name};
    in.public_only = !rpc_sees(rpc_caller(call), in.project);
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_aliases, &in, NULL, err);
    if (status == STATUS_OK && in.count == 0) {
        status = alias_missing(err);
    }
    if (status == STATUS_OK) {
        *response = in.aliases[0];
    }
    return status;
}

/* ---- writes ---- */

static void lifecycle(struct rpc_call *call, const char *action, const struct alias_work *in, const char *name, json_t *context)
{
    char *text = context != NULL ? json_dumps(context, JSON_COMPACT) : NULL;
    events_lifecycle(action, image_url(in->arena, "images/aliases", name, in->project), in->project, rpc_caller(call), text, NULL);
    free(text);
    json_decref(context);
}

static int create_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    const struct alias_work *in = ud;
    int64_t project = 0, image = 0, taken = 0;
    int status = project_using(sql, in->project, "features.images", &project, err);
    status = status == STATUS_OK ? sql_get_int(sql, &taken, err, "SELECT count(*) FROM images_aliases WHERE project_id = ?1 AND name = ?2", "is", project, in->name) : status;
    if (status == STATUS_OK && taken > 0) {
        return error_set(err, STATUS_ALREADY_EXISTS, "Alias \"%s\" already exists", in->name);
    }
    status = status == STATUS_OK ? image_row_find(sql, project, in->target, false, &image, err) : status;
    return status == STATUS_OK ? image_alias_insert(sql, project, image, in->name, in->description, err) : status;
}

static void created(struct rpc_call *call, const void *ud, const struct buf *result)
{
    const struct alias_work *in = ud;
    lifecycle(call, "image-alias-created", in, in->name, json_pack("{s:s}", "target", in->target));
}

int alias_create(struct rpc_call *call, const Covey__V1__CreateImageAliasRequest *request, Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct alias_work in = {.arena = rpc_arena(call), .project = project_or_default(request->project), .name = request->name, .target = request->target,
        .description = request->description};
    if (image_alias_check(in.name, in.description, err) != STATUS_OK) {
        return err->code;
    }
    if (str_empty(in.target)) {
        return error_invalid(err, "target", "No target provided");
    }
    if (!instance_type_valid(request->type)) {
        return error_invalid_choice(err, "type", INSTANCE_TYPE_NAMES, "Invalid image type \"%.32s\"", request->type);
    }
    static const struct change_kind creation = {.step = "create", .write = create_write, .tell = created};
    return change_start(call, &creation, &in, sizeof in, err);
}

static int find_alias(struct sql *sql, struct alias_work *in, int64_t *project, int64_t *id, struct error *err)
{
    int status = project_using(sql, in->project, "features.images", project, err);
    if (status != STATUS_OK) {
        return status;
    }
    status = sql_get_int(sql, id, err, "SELECT id FROM images_aliases WHERE project_id = ?1 AND name = ?2", "is", *project, in->name);
    return status == STATUS_NOT_FOUND ? alias_missing(err) : status;
}

static int update_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct alias_work *in = ud;
    int64_t project = 0, id = 0, image = 0;
    int status = find_alias(sql, in, &project, &id, err);
    if (status == STATUS_OK && !str_empty(in->if_match)) {
        status = read_aliases(sql, in, err);
        status = status == STATUS_OK && in->count == 1 ? etag_check(in->if_match, in->aliases[0]->etag, err) : status;
    }
    if (status == STATUS_OK && in->target != NULL) {
        status = image_row_find(sql, project, in->target, false, &image, err);
        status = status == STATUS_OK ? sql_exec(sql, err, "UPDATE images_aliases SET image_id = ?2 WHERE id = ?1", "ii", id, image) : status;
    }
    return status == STATUS_OK && in->description != NULL ? sql_exec(sql, err, "UPDATE images_aliases SET description = ?2 WHERE id = ?1", "is", id, in->description) : status;
}

static void updated(struct rpc_call *call, const void *ud, const struct buf *result)
{
    const struct alias_work *in = ud;
    lifecycle(call, "image-alias-updated", in, in->name, NULL);
}

int alias_update(struct rpc_call *call, const Covey__V1__UpdateImageAliasRequest *request, Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct alias_work in = {.arena = rpc_arena(call), .project = project_or_default(request->project), .name = request->name, .if_match = request->if_match,
        .target = mask_has(request->update_mask, "target") ? request->target : NULL,
        .description = mask_has(request->update_mask, "description") ? request->description : NULL};
    if ((in.description != NULL && image_alias_check("x", in.description, err) != STATUS_OK)) {
        return err->code;
    }
    if (in.target != NULL && in.target[0] == '\0') {
        return error_invalid(err, "target", "The target field is required");
    }
    static const struct change_kind update = {.step = "update", .write = update_write, .tell = updated};
    return change_start(call, &update, &in, sizeof in, err);
}

static int rename_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct alias_work *in = ud;
    int64_t project = 0, id = 0;
    int status = find_alias(sql, in, &project, &id, err);
    status = status == STATUS_OK ? sql_exec(sql, err, "UPDATE images_aliases SET name = ?2 WHERE id = ?1", "is", id, in->new_name) : status;
    return status == STATUS_ALREADY_EXISTS ? error_set(err, STATUS_ALREADY_EXISTS, "Alias \"%s\" already exists", in->new_name) : status;
}

static void renamed(struct rpc_call *call, const void *ud, const struct buf *result)
{
    const struct alias_work *in = ud;
    lifecycle(call, "image-alias-renamed", in, in->new_name, json_pack("{s:s}", "old_name", in->name));
}

int alias_rename(struct rpc_call *call, const Covey__V1__RenameImageAliasRequest *request, Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct alias_work in = {.arena = rpc_arena(call), .project = project_or_default(request->project), .name = request->old_name, .new_name = request->name};
    if (image_alias_check(in.new_name, "", err) != STATUS_OK) {
        return err->code;
    }
    static const struct change_kind renaming = {.step = "rename", .write = rename_write, .tell = renamed};
    return change_start(call, &renaming, &in, sizeof in, err);
}

static int delete_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct alias_work *in = ud;
    int64_t project = 0, id = 0;
    int status = find_alias(sql, in, &project, &id, err);
    return status == STATUS_OK ? sql_exec(sql, err, "DELETE FROM images_aliases WHERE id = ?1", "i", id) : status;
}

static void deleted(struct rpc_call *call, const void *ud, const struct buf *result)
{
    const struct alias_work *in = ud;
    lifecycle(call, "image-alias-deleted", in, in->name, NULL);
}

int alias_delete(struct rpc_call *call, const Covey__V1__DeleteImageAliasRequest *request, Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct alias_work in = {.arena = rpc_arena(call), .project = project_or_default(request->project), .name = request->name};
    static const struct change_kind deletion = {.step = "delete", .write = delete_write, .tell = deleted};
    return change_start(call, &deletion, &in, sizeof in, err);
}
