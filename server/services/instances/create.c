/* Requests for new instances. Everything that can be judged is judged in the transaction that inserts the operation and the row (phase 1), the choice of
 * the member too (create_plan.c): so concurrent requests see each other and spread. The rest is the operation's run (create_run.c). */
#include "create.h"
#include "admission.h"
#include "backup_source.h"

#include "migration.h"
#include "refresh.h"
#include "rules.h"
#include "server/core/base/project.h"
#include "server/cluster/cluster.h"
#include <stdlib.h>
#include <string.h>

enum { SCRIPTLET_TRIES_MAX = 3 }; /* when the member that it names takes no instances a moment later */

/* ---- before there is an operation: a dry run, the user's scriptlet ---- */

struct preview {
    struct creation *work;
    char **profiles;              /* names, in order */
    Covey__V1__Placement *answer; /* made when `show` */
    bool show;
};

static int read_preview(struct sql *sql, void *ud, struct error *err)
{
    struct preview *in = ud;
    struct creation *work = in->work;
    int status = creation_judge(sql, work, err);
    if (status != STATUS_OK) {
        return status;
    }
    in->profiles = arena_alloc(work->arena, (work->profile_count + 1) * sizeof *in->profiles);
    for (size_t i = 0; i < work->profile_count; i++) {
        char *name = NULL;
        status = sql_get_text(sql, &name, err, "SELECT name FROM profiles WHERE id = ?1", "i", work->profile_ids[i]);
        in->profiles[i] = arena_strdup(work->arena, name != NULL ? name : "");
        free(name);
        if (status != STATUS_OK) {
            return status;
        }
    }
    return in->show ? placement_show(sql, &work->place, work->arena, &in->answer, err) : STATUS_OK;
}

/* Outside of the write: a scriptlet may take its time. The member that it names is judged again inside. */
static int ask_scriptlet(struct rpc_call *call, struct creation *work, struct error *err)
{
    struct preview preview = {.work = work};
    const Covey__V1__CreateInstanceRequest *request = work->request;
    work->place.named = 0;
    work->unsuitable = false;
    const bool tried = !str_empty(request->scriptlet);
    if (work->place.target != 0 || (!tried && !scriptlet_configured())) {
        return STATUS_OK;
    }
    int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_preview, &preview, NULL, err);
    if (status != STATUS_OK) {
        return status;
    }
    struct placement_ask ask = {.project = work->project,
                                .name = work->name,
                                .architecture = work->architecture,
                                .description = request->description,
                                .ephemeral = request->ephemeral,
                                .stateful = request->stateful,
                                .expanded = &work->expanded,
                                .profiles = preview.profiles,
                                .profile_count = work->profile_count,
                                .source = request->source,
                                .instance_type = request->instance_type,
                                .call = call,
                                .trial = tried ? &work->trial : NULL};
    return placement_consult(&work->place, &ask, work->arena, err);
}

static int answer_dry_run(struct rpc_call *call, struct creation *work, ProtobufCMessage **response, struct error *err)
{
    struct preview preview = {.work = work, .show = true};
    int status = ask_scriptlet(call, work, err);
    if (status != STATUS_OK ||
        (status = daemon_read(the_daemon, DB_LINEARIZABLE, read_preview, &preview, NULL, err)) != STATUS_OK) {
        return status;
    }
    preview.answer->scriptlet_lines = work->trial.lines;
    preview.answer->n_scriptlet_lines = work->trial.line_count;
    placement_conceal(preview.answer, rpc_caller(call));
    return op_dry_run(&preview.answer->base, work->arena, response, err);
}

/* ---- the handler ---- */

static int read_taken(struct sql *sql, void *ud, struct error *err)
{
    struct creation *work = ud;
    int64_t count = 0;
    int status = sql_get_int(sql, &count, err, "SELECT count(*) FROM instances WHERE name = ?1", "s", work->name);
    work->name_taken = count > 0;
    return status;
}

static int pick_name(struct creation *work, struct error *err)
{
    if (!str_empty(work->request->name)) {
        int status = instance_name_check(work->request->name, err);
        if (status == STATUS_OK) {
            snprintf(work->name, sizeof work->name, "%s", work->request->name);
        }
        return status;
    }
    int status = STATUS_OK;
    unsigned tries = 0;
    do {
        name_make(work->name, sizeof work->name);
        status = daemon_read(the_daemon, DB_LINEARIZABLE, read_taken, work, NULL, err);
    } while (status == STATUS_OK && work->name_taken && ++tries < NAME_TRIES_MAX);
    return status == STATUS_OK && work->name_taken
               ? error_set(err, STATUS_RESOURCE_EXHAUSTED, "No free name was found in %d tries", NAME_TRIES_MAX)
               : status;
}

static int check_request(const Covey__V1__CreateInstanceRequest *request, struct error *err)
{
    if (admission_check_size(request->n_config, request->devices, request->n_devices,
                             request->profiles != NULL ? request->profiles->n_values : 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!str_empty(request->type) && strcmp(request->type, "virtual-machine") == 0) {
        return error_set(err, STATUS_UNIMPLEMENTED, "not implemented: virtual machines");
    }
    if (!str_empty(request->type) && strcmp(request->type, "container") != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Invalid instance type");
    }
    if (request->stateful) {
        return error_set(err, STATUS_UNIMPLEMENTED, "not implemented: stateful");
    }
    if (!str_empty(request->architecture) && architecture_id(request->architecture) == 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "Architecture isn't supported: \"%.64s\"",
                         request->architecture);
    }
    return source_check(request->source, err);
}

static int create_now(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                      struct error *err, void *ud)
{
    const Covey__V1__CreateInstanceRequest *request = (const Covey__V1__CreateInstanceRequest *)message;
    struct arena *arena = rpc_arena(call);
    struct creation work = {.arena = arena,
                            .request = request,
                            .project = project_or_default(request->project),
                            .clustered = daemon_clustered(the_daemon),
                            .admin = !rpc_caller(call)->restricted};
    int status = check_request(request, err);
    status = status == STATUS_OK ? pick_name(&work, err) : status;
    if (status == STATUS_OK && !str_empty(request->target) && !work.clustered) {
        status = error_set(err, STATUS_INVALID_ARGUMENT, "Target only allowed when clustered");
    }
    if (status == STATUS_OK && request->target[0] == '@') {
        work.place.group = request->target + 1;
    } else if (status == STATUS_OK) {
        status = target_resolve(the_daemon, request->target, &work.place.target, err);
    }
    if (status != STATUS_OK) {
        return status;
    }
    if (!str_empty(request->scriptlet) && !(request->dry_run && work.admin)) {
        return work.admin ? error_set(err, STATUS_INVALID_ARGUMENT, "scriptlet: only a dry run can try one")
                          : error_set(err, STATUS_PERMISSION_DENIED, "scriptlet: only administrators can try one");
    }
    work.trial.source = request->scriptlet;
    creation_note_members(&work);
    if (request->source->refresh && !request->dry_run) {
        Covey__V1__Operation *refreshing = NULL;
        bool done = false;
        status = instance_refresh(call, request, &done, &refreshing, err);
        if (status != STATUS_OK || done) {
            *response = refreshing != NULL ? &refreshing->base : NULL;
            return status;
        }
    }
    if (request->dry_run) {
        return answer_dry_run(call, &work, response, err);
    }
    Covey__V1__InstanceSource source = source_stored(request->source, arena);
    Covey__V1__CreateInstanceRequest stored = COVEY__V1__CREATE_INSTANCE_REQUEST__INIT;
    Covey__V1__Operation *operation = NULL;
    if (source_is_remote(request->source)) { /* all of it is needed when the image is here */
        stored = *request;
        source = *request->source;
        stored.source = &source;
    }
    stored.name = work.name;
    stored.project = (char *)work.project;
    stored.source = &source;
    stored.start = request->start;
    struct op_spec op = {.kind = &instance_create_kind,
                         .project = work.project,
                         .member = work.place.target,
                         .resources_json = instance_resources(arena, work.project, work.name),
                         .request = &stored.base,
                         .prepare = creation_prepare,
                         .ud = &work};
    work.op = &op;
    if (source_is_pushed(request->source)) {
        op.kind = &instance_pushed_kind;
        op.metadata_json = migration_metadata(&source, arena);
    }
    unsigned tries = 0;
    do {
        status = instance_op(call, &op, ask_scriptlet(call, &work, err), &operation, err);
    } while (status != STATUS_OK && work.unsuitable && ++tries < SCRIPTLET_TRIES_MAX);
    *response = operation != NULL ? &operation->base : NULL;
    return status;
}

int create_instance(struct rpc_call *call, const ProtobufCMessage *message, ProtobufCMessage **response,
                    struct error *err, void *ud)
{
    const Covey__V1__CreateInstanceRequest *request = (const Covey__V1__CreateInstanceRequest *)message;
    const bool targeted = !str_empty(request->target) && request->target[0] != '@';
    return !targeted && (scriptlet_configured() || !str_empty(request->scriptlet))
               ? scriptlet_serve(create_now, call, message, err)
               : create_now(call, message, response, err, ud);
}

int create_from_backup(struct rpc_call *call, const Covey__V1__CreateInstanceRequest *request,
                       const struct backup_source *from, Covey__V1__Operation **out, struct error *err)
{
    struct creation work = {.arena = rpc_arena(call),
                            .request = request,
                            .project = project_or_default(request->project),
                            .clustered = daemon_clustered(the_daemon),
                            .admin = !rpc_caller(call)->restricted,
                            .backup = from,
                            .place.target = from->member};
    if (check_request(request, err) != STATUS_OK || pick_name(&work, err) != STATUS_OK) {
        return err->code;
    }
    creation_note_members(&work);
    Covey__V1__InstanceSource source = COVEY__V1__INSTANCE_SOURCE__INIT;
    Covey__V1__CreateInstanceRequest stored = COVEY__V1__CREATE_INSTANCE_REQUEST__INIT;
    source.type = SOURCE_BACKUP;
    source.source = (char *)from->file;
    stored.name = work.name;
    stored.project = (char *)work.project;
    stored.source = &source;
    struct op_spec op = {.kind = &instance_restore_kind,
                         .project = work.project,
                         .member = from->member,
                         .resources_json = instance_resources(work.arena, work.project, work.name),
                         .request = &stored.base,
                         .prepare = creation_prepare,
                         .ud = &work};
    work.op = &op;
    return op_create(call, &op, out, err);
}

void create_register(void)
{
    op_register(&instance_create_kind);
    op_register(&instance_restore_kind);
    op_register(&instance_pushed_kind);
}
