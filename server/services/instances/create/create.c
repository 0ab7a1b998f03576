/* Requests for new instances. The transaction that inserts the operation also validates the instance, chooses its
 * member and inserts its row (create_plan.c), so concurrent requests see each other. create_run.c does the rest. */
#include "create.h"
#include "backup_source.h"
#include "disk_source.h"
#include "proto/core/hint.h"
#include "proto/rpc/refusal.h"
#include "proto/rpc/response_warnings.h"
#include "refresh.h"
#include "server/cluster/cluster.h"
#include "server/core/base/entering.h"
#include "server/core/base/project.h"
#include "server/core/base/rehearsal.h"
#include "server/core/base/strictness.h"
#include "server/services/instances/admission/admission.h"
#include "server/services/instances/handlers.h"
#include "server/services/instances/rules.h"
#include <stdcountof.h>
#include <stdlib.h>
#include <string.h>

enum { SCRIPTLET_TRIES_MAX = 3 }; /* if the member that the scriptlet chose is unsuitable a moment later */

/* ---- before the operation: dry runs and the placement scriptlet ---- */

struct preview {
    struct creation *work;
    char **profiles;              /* names, in order */
    Covey__V1__Placement *answer; /* set if `show` is */
    bool show;
};

static int read_preview(struct sql *sql, void *ud, struct error *err)
{
    struct preview *in = ud;
    struct creation *work = in->work;
    int status = creation_plan(sql, work, err);
    if (status != STATUS_OK) {
        return status;
    }
    if (creation_check_pool(sql, work, err) != STATUS_OK) {
        return (int)err->code;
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

/* Plans the creation without a write, and again if the members' facts had to be renewed. */
static int make_preview(struct preview *preview, struct error *err)
{
    struct creation *work = preview->work;
    const int status = daemon_read(the_daemon, DB_LINEARIZABLE, read_preview, preview, NULL, err);
    if (status != STATUS_OK || !placement_needs_refresh(&work->place)) {
        return status;
    }
    placement_refresh(&work->place, work->arena);
    return daemon_read(the_daemon, DB_LINEARIZABLE, read_preview, preview, NULL, err);
}

/* A scriptlet may be slow, so it runs before the write, which validates its choice again. */
static int run_scriptlet(struct rpc_call *call, struct creation *work, struct error *err)
{
    struct preview preview = {.work = work};
    const Covey__V1__CreateInstanceRequest *request = work->request;
    work->place.named = 0;
    work->unsuitable = work->awaits_facts = false;
    const bool tried = !str_empty(request->scriptlet);
    if (work->place.target != 0 || rehearsal_active() || (!tried && !scriptlet_configured())) {
        return STATUS_OK;
    }
    int status = make_preview(&preview, err);
    if (status != STATUS_OK) {
        return status;
    }
    struct placement_ask ask = {.project = work->project,
                                .name = work->name,
                                .type = work->type,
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

static void warn_of_schedules(struct rpc_call *call, const struct creation *work)
{
    const bool is_planned_copy = work->request->dry_run && work->source->has_original;
    const char *const notes[] = {
        work->left_out, is_planned_copy ? entering_describe_inherited(&work->expanded.config, work->arena) : NULL};
    for (size_t i = 0; i < countof(notes); i++) {
        if (notes[i] != NULL) {
            rpc_warn(call, "%s.", notes[i]);
        }
    }
}

static int answer_dry_run(struct rpc_call *call, struct creation *work, Covey__V1__Operation **response,
                          struct error *err)
{
    struct preview preview = {.work = work, .show = true};
    work->place.is_dry_run = true;
    int status = run_scriptlet(call, work, err);
    if (status != STATUS_OK || (status = make_preview(&preview, err)) != STATUS_OK) {
        return status;
    }
    preview.answer->scriptlet_lines = work->trial.lines;
    preview.answer->n_scriptlet_lines = work->trial.line_count;
    placement_conceal(preview.answer, rpc_caller(call));
    warn_of_schedules(call, work);
    return op_dry_run(&preview.answer->base, work->arena, (ProtobufCMessage **)response, err);
}

/* ---- the handler ---- */

static int read_name_taken(struct sql *sql, void *ud, struct error *err)
{
    struct creation *work = ud;
    int64_t count = 0;
    int status =
        sql_get_int(sql, &count, err, "SELECT count(*) FROM instances WHERE name = ?1 COLLATE NOCASE", "s", work->name);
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
        status = daemon_read(the_daemon, DB_LINEARIZABLE, read_name_taken, work, NULL, err);
    } while (status == STATUS_OK && work->name_taken && ++tries < NAME_TRIES_MAX);
    if (status == STATUS_OK && work->name_taken) {
        return error_set(err, STATUS_RESOURCE_EXHAUSTED, "No free name was found in %d tries", NAME_TRIES_MAX);
    }
    return status;
}

static int check_request(const Covey__V1__CreateInstanceRequest *request, struct error *err)
{
    if (admission_check_size(request->n_config, request->devices, request->n_devices,
                             request->profiles != NULL ? request->profiles->n_values : 0, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (!instance_type_valid(request->type)) {
        return error_invalid_choice(err, "type", INSTANCE_TYPE_NAMES, "Invalid instance type");
    }
    /* Clients repeat the field of the instance that they copy. The copy boots. */
    const char *source = request->source != NULL ? request->source->type : "";
    if (request->stateful && !str_eq(source, "copy") && !str_eq(source, "migration")) {
        return error_invalid(err, "stateful", "A new instance has no saved state, so it cannot be stateful");
    }
    if (!str_empty(request->architecture) && architecture_id(request->architecture) == 0) {
        error_invalid(err, "architecture", "Architecture isn't supported: \"%.64s\"", request->architecture);
        return architecture_hint(err);
    }
    return source_check(request->source, err);
}

static int check_placement_request(struct creation *work, struct error *err)
{
    const Covey__V1__CreateInstanceRequest *request = work->request;
    if (!str_empty(request->target) && !work->clustered) {
        return error_because(err, CAUSE_NOT_CLUSTERED, STATUS_INVALID_ARGUMENT, "Target only allowed when clustered");
    }
    if (creation_set_target(work, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (request->source->keep_identity && !work->admin) {
        return error_set(err, STATUS_PERMISSION_DENIED, "source.keep_identity: only administrators can set it");
    }
    if (!str_empty(request->scriptlet) && !work->admin) {
        return error_set(err, STATUS_PERMISSION_DENIED, "scriptlet: only administrators can try one");
    }
    if (!str_empty(request->scriptlet) && !request->dry_run) {
        return error_invalid(err, "scriptlet", "scriptlet: only a dry run can try one");
    }
    return STATUS_OK;
}

static struct creation creation_of(struct rpc_call *call, const Covey__V1__CreateInstanceRequest *request)
{
    return (struct creation){.arena = rpc_arena(call),
                             .request = request,
                             .source = source_find(request->source),
                             .project = project_or_default(request->project),
                             .clustered = daemon_clustered(the_daemon),
                             .caller = rpc_caller(call),
                             .admin = !rpc_caller(call)->restricted,
                             .strict = call_is_strict(call),
                             .trial.source = request->scriptlet};
}

/* `source` is what the operation stores. */
/* `checks`: as for op_create_checked(). */
static int start_creation(struct rpc_call *call, struct creation *work, const struct op_kind *kind,
                          const Covey__V1__InstanceSource *source, int checks, Covey__V1__Operation **out,
                          struct error *err)
{
    Covey__V1__CreateInstanceRequest stored = COVEY__V1__CREATE_INSTANCE_REQUEST__INIT;
    struct op_spec op = {.kind = kind,
                         .project = work->project,
                         .member = work->place.target,
                         .resources_json = instance_resources(work->arena, work->project, work->name),
                         .request = work->stored != NULL ? work->stored : &stored.base,
                         .prepare = creation_prepare,
                         .ud = work};
    if (work->source->download != NULL) { /* the operation inserts the instance, and needs the whole request */
        stored = *work->request;
    } else {
        stored.source = source_stored(source, &op.metadata_json, work->arena);
    }
    stored.name = work->name;
    stored.project = (char *)work->project;
    stored.start = work->request->start;
    work->op = &op;
    int status = STATUS_OK;
    unsigned tries = 0;
    work->may_refresh = true;
    do {
        if (work->awaits_facts) {
            placement_refresh(&work->place, work->arena);
            *err = (struct error)ERROR_INIT;
        }
        status = op_create_checked(call, &op, checks == STATUS_OK ? run_scriptlet(call, work, err) : checks, out, err);
    } while (status != STATUS_OK && (work->awaits_facts || (work->unsuitable && ++tries < SCRIPTLET_TRIES_MAX)));
    work->op = NULL;
    warn_of_schedules(call, work);
    return status;
}

static int create_now(struct rpc_call *call, const Covey__V1__CreateInstanceRequest *request,
                      Covey__V1__Operation **response, struct error *err, void *ud)
{
    struct creation work = creation_of(call, request);
    if (check_request(request, err) != STATUS_OK || pick_name(&work, err) != STATUS_OK ||
        check_placement_request(&work, err) != STATUS_OK) {
        return (int)err->code;
    }
    creation_note_members(&work);
    const int checks =
        work.source->measure != NULL && !rehearsal_active() ? work.source->measure(&work, err) : STATUS_OK;
    if (request->dry_run) {
        return checks == STATUS_OK ? answer_dry_run(call, &work, response, err) : checks;
    }
    if (request->source->refresh) {
        bool done = false;
        const int status = instance_refresh(call, request, &done, response, err);
        if (status != STATUS_OK || done) {
            return status;
        }
    }
    const struct op_kind *kind = source_is_pushed(request->source) ? &instance_pushed_kind : &instance_create_kind;
    return start_creation(call, &work, kind, request->source, checks, response, err);
}

int create_instance(struct rpc_call *call, const Covey__V1__CreateInstanceRequest *request,
                    Covey__V1__Operation **response, struct error *err, void *ud)
{
    static const struct rpc_binding later = RPC_METHOD(Api_Instances, CreateInstance, create_now);
    const bool targeted = !str_empty(request->target) && request->target[0] != '@';
    if (!targeted && !rehearsal_active() && (scriptlet_configured() || !str_empty(request->scriptlet))) {
        return scriptlet_serve(&later, call, &request->base, err);
    }
    return create_now(call, request, response, err, ud);
}

/* The upload cannot move, so the user must send it to another member. */
static int check_upload_fits(const struct creation *work, struct error *err)
{
    const struct backup_source *from = work->backup;
    const struct online_members *online = &work->place.online;
    struct space_demand demand = {0};
    if (from->targeted || online->count < 2 || rehearsal_active()) {
        return STATUS_OK;
    }
    space_demand_add(&demand, from->pool, from->file_bytes, work->arena);
    space_demand_ask(&demand, work->arena);
    if (space_demand_fits(&demand, from->member)) {
        return STATUS_OK;
    }
    error_because(err, CAUSE_NO_PLACEMENT, STATUS_FAILED_PRECONDITION,
                  "Storage pool \"%s\" has too little free space on the member that has received the backup",
                  from->pool);
    error_hint_shell(err, "choose another member[ with --target]");
    return error_hint_shell(err, ", or another pool[ with --storage]");
}

int create_from_backup(struct rpc_call *call, const Covey__V1__CreateInstanceRequest *request,
                       const struct backup_source *from, Covey__V1__Operation **out, struct error *err)
{
    Covey__V1__InstanceSource source = COVEY__V1__INSTANCE_SOURCE__INIT;
    struct creation work = creation_of(call, request);
    work.source = &source_backup;
    work.backup = from;
    work.overrides = from->overrides;
    work.root_bytes = from->disk_bytes;
    work.place.target = from->member;
    work.place.uploaded = !from->targeted;
    if (check_request(request, err) != STATUS_OK || pick_name(&work, err) != STATUS_OK) {
        return (int)err->code;
    }
    creation_note_members(&work);
    if (check_upload_fits(&work, err) != STATUS_OK) {
        return (int)err->code;
    }
    source.type = SOURCE_BACKUP;
    source.source = (char *)from->file;
    Covey__V1__CreateInstanceRequest stored = COVEY__V1__CREATE_INSTANCE_REQUEST__INIT;
    const struct settings volumes = backup_source_stored(from, work.arena);
    stored.config = settings_to_map(&volumes, &covey__v1__create_instance_request__config_entry__descriptor,
                                    &stored.n_config, work.arena);
    stored.name = work.name;
    stored.project = (char *)work.project;
    stored.source = &source;
    work.stored = &stored.base;
    return start_creation(call, &work, &instance_restore_kind, &source, STATUS_OK, out, err);
}

int create_from_disks(struct rpc_call *call, const Covey__Internal__V1__RestoreInstanceRequest *upload,
                      Covey__V1__Operation **out, struct error *err)
{
    Covey__V1__CreateInstanceRequest request = COVEY__V1__CREATE_INSTANCE_REQUEST__INIT;
    Covey__V1__InstanceSource source = COVEY__V1__INSTANCE_SOURCE__INIT;
    Covey__Internal__V1__RestoreInstanceRequest stored = *upload;
    const bool takes_name =
        str_empty(upload->name) && instance_name_check(upload->foreign->name, ERROR_IGNORED) == STATUS_OK;
    source.type = SOURCE_DISKS;
    request.source = &source;
    request.project = upload->project;
    request.name = takes_name ? upload->foreign->name : upload->name;
    request.type =
        (char *)instance_type_name(upload->foreign->container ? INSTANCE_TYPE_CONTAINER : INSTANCE_TYPE_MACHINE);
    request.architecture = upload->foreign->architecture;
    request.description = upload->foreign->description;
    struct creation work = creation_of(call, &request);
    work.stored = &stored.base;
    work.overrides = upload->overrides;
    work.root_bytes = upload->foreign->drives[0]->disk->bytes;
    work.place.target = upload->member;
    work.place.uploaded = !upload->targeted;
    if (pick_name(&work, err) != STATUS_OK) {
        return (int)err->code;
    }
    stored.name = work.name;
    stored.random_name = str_empty(request.name);
    creation_note_members(&work);
    const struct op_kind *kind = upload->foreign->container ? &container_import_kind : &instance_import_kind;
    return start_creation(call, &work, kind, &source, STATUS_OK, out, err);
}

void create_register(void)
{
    op_register(&instance_import_kind);
    op_register(&container_import_kind);
    op_register(&instance_create_kind);
    op_register(&instance_restore_kind);
    op_register(&instance_pushed_kind);
}
