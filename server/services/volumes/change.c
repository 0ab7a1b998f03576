/* Updates and renames custom volumes. On the leader, on worker threads. */
#include "admission.h"
#include "content_change.h"
#include "handlers.h"

#include "server/cluster/agents.h"
#include "server/cluster/members.h"
#include "server/core/base/etag.h"
#include "server/core/base/mask.h"
#include "server/core/base/project.h"
#include "server/core/base/strictness.h"
#include "server/model/keys/spelling.h"
#include <string.h>

struct volume_change {
    struct arena *arena;
    const struct caller *requestor;
    bool strict;
    struct volume_filter filter;
    struct volume *volume;
    /* update */
    const Covey__V1__UpdateStorageVolumeRequest *request;
    struct settings next;
    Covey__Internal__V1__VolumeSpec *spec;
    const struct volume *prepared; /* the volume as it was when its host was prepared for the change; or NULL */
    bool held;                     /* this request has called volume_hold() */
    /* rename */
    const char *name;
};

/* ---- update ---- */

static bool flag_changes(const struct volume_change *in, const char *key)
{
    return volume_flag(&in->volume->config, key) != volume_flag(&in->next, key);
}

static bool sharing_changes(const struct volume_change *in)
{
    return flag_changes(in, VOLUME_SHIFTED) || flag_changes(in, VOLUME_UNMAPPED);
}

static bool concerns_host(const struct volume_change *in)
{
    return volume_size(&in->volume->config) != volume_size(&in->next) || sharing_changes(in);
}

static int load_if_match(struct sql *sql, void *ud, struct error *err)
{
    struct volume_change *in = ud;
    if (volume_find(sql, &in->filter, in->arena, &in->volume, err) != STATUS_OK) {
        return (int)err->code;
    }
    return str_empty(in->request->if_match)
               ? STATUS_OK
               : etag_check(in->request->if_match, volume_show(in->volume, NULL, 0, in->arena)->etag, err);
}

/* Loads the volume, computes its next configuration and admits it. */
static int plan_update(struct sql *sql, void *ud, struct error *err)
{
    struct volume_change *in = ud;
    const Covey__V1__UpdateStorageVolumeRequest *request = in->request;
    if (load_if_match(sql, in, err) != STATUS_OK ||
        volume_spec(sql, in->volume, in->arena, &in->spec, err) != STATUS_OK) {
        return (int)err->code;
    }
    in->next = (struct settings){0};
    for (size_t i = 0; i < in->volume->config.count; i++) {
        const struct setting *stored = &in->volume->config.items[i];
        if (request->update_mask != NULL || str_prefix(stored->key, "volatile.")) {
            settings_set(&in->next, stored->key, stored->value, in->arena);
        }
    }
    settings_from_map(&in->next, request->config, request->n_config, in->arena);
    struct volume next = *in->volume;
    next.config = in->next;
    const struct volume_admission admission = {.next = &next,
                                               .current = in->volume,
                                               .project = in->filter.project,
                                               .caller = in->requestor,
                                               .strict = in->strict};
    if (volume_admit(sql, &admission, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (spelling_check_size(settings_get(&in->next, "size"), settings_get(&in->volume->config, "size"), "GiB", err) !=
        STATUS_OK) {
        return error_prefix(err, "Invalid size");
    }
    if (volume_size(&in->volume->config) != volume_size(&in->next) &&
        volume_check_no_saved_state(sql, in->volume, in->requestor, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return concerns_host(in) ? volume_check_not_moving(sql, in->volume, "", in->arena, err) : STATUS_OK;
}

static bool host_is_prepared(const struct volume_change *in)
{
    return in->prepared != NULL && str_eq(in->prepared->volume, in->volume->volume) &&
           volume_size(&in->prepared->config) == volume_size(&in->volume->config) && (in->held || !sharing_changes(in));
}

static int write_update(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct volume_change *in = ud;
    if (plan_update(sql, in, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (concerns_host(in) && !host_is_prepared(in)) {
        return error_because(err, CAUSE_CONFLICT, STATUS_ABORTED,
                             "Storage volume \"%s\" was changed meanwhile: try again", in->volume->name);
    }
    if ((concerns_host(in) && content_change_mark_volume(sql, in->volume->id, err) != STATUS_OK) ||
        volume_store_config(sql, in->volume->id, &in->next, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (mask_has(in->request->update_mask, "description") &&
        sql_exec(sql, err, "UPDATE storage_volumes SET description = ?2 WHERE id = ?1", "is", in->volume->id,
                 in->request->description) != STATUS_OK) {
        return (int)err->code;
    }
    volume_lifecycle(in->requestor, "storage-volume-updated", in->volume, NULL, NULL);
    return STATUS_OK;
}

static int apply_on_host(const struct volume_change *in, Covey__Internal__V1__VolumeSpec spec, int64_t size,
                         struct error *err)
{
    spec.size = size;
    return agent_resize_volume(to_agent(in->prepared->member, in->arena, 0), &spec, NULL, err);
}

static int refuse_write(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    return error_set(err, STATUS_NOT_FOUND, "This write has not been made");
}

/* The host gets the new size before the database, because it may refuse. It learns of security.unmapped afterwards,
 * because forgetting the UID/GID map of the files cannot be undone. */
static int update_planned(struct rpc_call *call, struct volume_change *in, struct error *err)
{
    Covey__Internal__V1__VolumeSpec spec = *in->spec;
    const int64_t before = spec.size;
    const int64_t after = volume_size(&in->next);
    const bool becomes_unmapped = !spec.unmapped && volume_flag(&in->next, VOLUME_UNMAPPED);
    struct error why = ERROR_INIT;
    struct error earlier = ERROR_INIT;
    /* A repeated request ID writes nothing, so the host must not get a size that the database and the quota lack. */
    if ((before != after || becomes_unmapped) &&
        daemon_write_call(call, "update", refuse_write, NULL, NULL, NULL, &earlier) != STATUS_NOT_FOUND) {
        *err = earlier;
        return (int)err->code;
    }
    if (before != after && apply_on_host(in, spec, after, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int status = daemon_write_call(call, "update", write_update, in, NULL, NULL, err);
    if (status != STATUS_OK && before != after && !err->not_leader) {
        apply_on_host(in, spec, before, &why);
    } else if (status == STATUS_OK && becomes_unmapped) {
        spec.unmapped = true;
        apply_on_host(in, spec, after, &why); /* the next attachment does it too */
    }
    if (why.code != STATUS_OK) {
        log_warn("volume.update", "volume=%s error=\"%s\"", in->prepared->name, why.text);
    }
    return status;
}

/* A move, a refresh or a restore creates the new content with the settings that the volume had when it began. */
static int claim_content(struct volume_change *in, struct job **job, struct error *err)
{
    in->held = sharing_changes(in); /* a running instance would keep the mount that it has */
    if (!in->held) {
        return job_begin_one(JOB_VOLUME_RESIZE, in->volume->id, JOB_WAIT_USER, job, err);
    }
    if (volume_hold(in->volume, JOB_VOLUME_REMAP, 0, job, err) != STATUS_OK) {
        return error_prefix(err, "Cannot change " VOLUME_SHIFTED " or " VOLUME_UNMAPPED);
    }
    return STATUS_OK;
}

static bool can_plan(struct volume_change *in)
{
    return daemon_read(the_daemon, DB_LINEARIZABLE, plan_update, in, NULL, ERROR_IGNORED) == STATUS_OK;
}

/* Updates of one volume take turns, because a disk that has grown for a refused update cannot shrink again. The plan is
 * made again after each wait. */
static int update_volume(struct rpc_call *call, struct volume_change *in, struct error *err)
{
    AUTO(job_end) struct job *turn = NULL;
    AUTO(job_end) struct job *content = NULL;
    if (can_plan(in) && job_begin_one(JOB_VOLUME_UPDATE, in->volume->id, JOB_WAIT_USER, &turn, err) != STATUS_OK) {
        return (int)err->code;
    }
    const bool is_planned = turn != NULL && can_plan(in);
    if (is_planned && concerns_host(in) && claim_content(in, &content, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!is_planned || (content != NULL && !can_plan(in))) {
        /* The transaction refuses the request, unless an earlier try of it has succeeded. */
        return daemon_write_call(call, "update", write_update, in, NULL, NULL, err);
    }
    in->prepared = in->volume;
    return update_planned(call, in, err);
}

/* The request's configuration applies after the restore, but a refused one must leave the content as it is. */
static int restore_and_update(struct rpc_call *call, struct volume_change *in, struct error *err)
{
    const bool updates = in->request->n_config > 0;
    struct error refusal = ERROR_INIT;
    if (updates || !str_empty(in->request->if_match)) {
        daemon_read(the_daemon, DB_LINEARIZABLE, updates ? plan_update : load_if_match, in, NULL, &refusal);
    }
    if (volume_restore(call, &in->filter, in->request->restore, &refusal, err) != STATUS_OK) {
        return (int)err->code;
    }
    return updates ? update_volume(call, in, err) : STATUS_OK;
}

int update_storage_volume(struct rpc_call *call, const Covey__V1__UpdateStorageVolumeRequest *request,
                          Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct volume_change in = {
        .arena = rpc_arena(call),
        .requestor = rpc_caller(call),
        .strict = call_is_strict(call),
        .request = request,
        .filter = {.pool = request->pool, .project = project_or_default(request->project), .name = request->name}};
    bool restores = !str_empty(request->restore);
    if (volume_admit_counts(request->n_config, 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (volume_type_is_root(request->type) && !restores) {
        return volume_of_instance_update(call, request, err);
    }
    if (volume_changeable(request->type, err) != STATUS_OK ||
        target_resolve(the_daemon, request->target, &in.filter.member, err) != STATUS_OK) {
        return (int)err->code;
    }
    return restores ? restore_and_update(call, &in, err) : update_volume(call, &in, err);
}

/* ---- rename ---- */

static int write_rename(struct sql *sql, void *ud, struct buf *result, struct error *err)
{
    struct volume_change *in = ud;
    Covey__Internal__V1__VolumeTask task = COVEY__INTERNAL__V1__VOLUME_TASK__INIT;
    if (volume_find(sql, &in->filter, in->arena, &in->volume, err) != STATUS_OK ||
        volume_check_not_moving(sql, in->volume, "", in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    task.name = (char *)in->name;
    task.pool = in->volume->pool_id;
    task.project = in->volume->project_id;
    task.member = in->volume->member;
    if (volume_place_change(sql, in->volume, &task, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    const char *former = in->volume->name;
    in->volume->name = in->name;
    volume_renamed(in->requestor, "storage-volume-renamed", in->volume, NULL, former);
    return STATUS_OK;
}

int rename_storage_volume(struct rpc_call *call, const Covey__V1__RenameStorageVolumeRequest *request,
                          Covey__V1__RenameStorageVolumeResponse **response, struct error *err, void *ud)
{
    struct volume_change in = {.arena = rpc_arena(call),
                               .requestor = rpc_caller(call),
                               .name = request->name,
                               .filter = {.pool = request->from_pool,
                                          .project = project_or_default(request->project),
                                          .name = request->old_name}};
    Covey__V1__RenameStorageVolumeResponse *out = arena_alloc(in.arena, sizeof *out);
    covey__v1__rename_storage_volume_response__init(out);
    *response = out;
    if (volume_changeable(request->type, err) != STATUS_OK ||
        target_resolve(the_daemon, request->target, &in.filter.member, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (request->migration) {
        return volume_offer(call, request, &in.filter, &out->operation, err);
    }
    if (volume_name_check(request->name, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!str_empty(request->pool) || !str_empty(request->to_project) || !str_empty(request->to_member)) {
        return volume_move(call, request, &in.filter, &out->operation, err);
    }
    if (daemon_write_call(call, "rename", write_rename, &in, NULL, NULL, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (in.volume != NULL) {
        volume_name_follow(in.volume);
    }
    return STATUS_OK;
}
