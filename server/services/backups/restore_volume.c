/* On the leader: the operation that creates a custom volume from an uploaded backup. The work is in
 * server/services/volumes/import.h. */
#include "backups.h"

#include "proto/core/json_text.h"
#include "proto/core/url.h"
#include "restore.h"
#include "server/core/base/project.h"
#include <stdlib.h>
#include <string.h>

typedef Covey__Internal__V1__RestoreInstanceRequest Request;

struct volume_restore {
    struct arena *arena;
    const struct caller *caller;
    const char *driver; /* that an optimized backup needs; else NULL */
    struct volume_import import;
};

int backup_volume_read(const json_t *index, struct arena *arena, struct volume_import *out, struct error *err)
{
    const json_t *config = json_object_get(index, "config");
    const char *content = json_text(json_object_get(config, "volume"), "content_type");
    if (strcmp(json_text(index, "type"), "custom") != 0) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup is of type \"%.64s\", not of a custom volume",
                         json_text(index, "type"));
    }
    if (content[0] != '\0' && strcmp(content, "filesystem") != 0 &&
        volume_content_number(content) == CONTENT_FILESYSTEM) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "The backup is of a volume with unknown content: \"%.64s\"",
                         content);
    }
    return volume_import_read(config, arena, out, err);
}

static int read_disk(const Request *request, struct volume_restore *out, struct error *err)
{
    if (backup_check_foreign(request->foreign, err) != STATUS_OK) {
        return (int)err->code;
    }
    if (str_empty(request->name)) {
        return error_invalid(err, "name", "The volume for a disk needs a name");
    }
    volume_import_disk(request->foreign->drives[0]->disk, out->arena, &out->import);
    return volume_name_check(request->name, err);
}

static int read_request(const Request *request, struct volume_restore *out, struct error *err)
{
    out->import.place = (struct volume_filter){
        .pool = request->pool, .project = request->project, .name = request->name, .member = request->member};
    out->import.upload = request->file;
    out->import.targeted = request->targeted;
    if (request->foreign != NULL) {
        return read_disk(request, out, err);
    }
    json_t *index = json_loads(request->index, 0, NULL);
    const int status = request->iso_bytes > 0 ? volume_import_iso(request->iso_bytes, out->arena, &out->import, err)
                                              : backup_volume_read(index, out->arena, &out->import, err);
    out->driver = backup_needed_driver(index, out->arena);
    if (str_empty(request->name)) {
        out->import.place.name = arena_strdup(out->arena, json_text(index, "name"));
    }
    json_decref(index);
    if (status != STATUS_OK) {
        return status;
    }
    return volume_name_check(out->import.place.name, err);
}

static int restore_run(struct op *op, struct error *err)
{
    struct volume_restore in = {.arena = op_arena(op)};
    const Request *request =
        (const Request *)op_request(op, &covey__internal__v1__restore_instance_request__descriptor, err);
    if (request == NULL || read_request(request, &in, err) != STATUS_OK) {
        return (int)err->code;
    }
    return volume_import_run(op, &in.import, err);
}

static const struct op_kind restore_kind = {.type = KIND_VOLUME_BACKUP_RESTORE,
                                            .description = "Restoring custom volume backup",
                                            .class = OP_TASK,
                                            .run = restore_run};

static int prepare_restore(struct sql *sql, void *ud, const char *uuid, struct error *err)
{
    const struct volume_restore *in = ud;
    if (volume_import_prepare(sql, &in->import, in->caller, uuid, in->arena, err) != STATUS_OK) {
        return (int)err->code;
    }
    return backup_check_driver(sql, in->import.place.pool, in->driver, err);
}

int restore_volume(struct rpc_call *call, const Request *request, Covey__V1__Operation **response, struct error *err,
                   void *ud)
{
    struct volume_restore in = {.arena = rpc_arena(call), .caller = rpc_caller(call)};
    if (read_request(request, &in, err) != STATUS_OK) {
        return (int)err->code;
    }
    Request stored = *request;
    stored.name = (char *)in.import.place.name;
    const char *path = url_format(in.arena, "/1.0/storage-pools/%s/volumes/custom/%s", request->pool, stored.name);
    struct buf resources = {0};
    buf_puts(&resources, "{\"storage_volumes\":[");
    buf_json_string(&resources, project_url(in.arena, path, request->project));
    buf_puts(&resources, "]}");
    const struct op_spec op = {.kind = &restore_kind,
                               .project = request->project,
                               .member = request->member,
                               .resources_json = resources.data,
                               .request = &stored.base,
                               .prepare = prepare_restore,
                               .ud = &in};
    const int status = op_create(call, &op, response, err);
    buf_free(&resources);
    return status;
}

void volume_restore_register(void)
{
    op_register(&restore_kind);
}
