/* The files of an instance, on the member that holds it (ROUTE_HOLDER). */
#include "server/services/volumes/files.h"
#include "holder.h"
#include "server/services/instances/handlers.h"
#include "server/services/transfer/file_calls.h"
#include "server/services/volumes/content_change.h"

static void emit_file_event(const struct file_call *in, const char *verb, const char *context)
{
    instance_tell(in->call, in->files.instance, arena_printf(rpc_arena(in->call), "instance-file-%s", verb), context);
}

struct instance_files {
    struct rpc_call *call;
    struct disk_admission admission;
    Covey__Internal__V1__RecordChangeRequest change; /* gets the volumes that the command can write to */
};

static int admit_volume(void *ud, const char *name, const VolumeSpec **volume, bool writable, struct error *err)
{
    struct instance_files *files = ud;
    Covey__Internal__V1__RecordChangeRequest *change = &files->change;
    struct arena *arena = rpc_arena(files->call);
    const Covey__Internal__V1__LocateVolumeResponse *found = NULL;
    if (volume_files_confirm(files->call, change->project, name, *volume, &found, err) != STATUS_OK) {
        return (int)err->code;
    }
    *volume = found->spec;
    if (writable) {
        Covey__Internal__V1__ChangedVolume *changed = arena_alloc(arena, sizeof *changed);
        covey__internal__v1__changed_volume__init(changed);
        changed->row = found->row;
        changed->id = found->spec->id;
        change->volumes = arena_grow(arena, change->volumes, change->n_volumes, sizeof(void *));
        change->volumes[change->n_volumes++] = changed;
    }
    return STATUS_OK;
}

/* No update of replicas takes its snapshot during a lease, so the files of a directory need no call each. */
static int record_change(const struct file_call *in, struct error *err)
{
    const struct instance_files *files = in->files.disks->ud;
    const bool is_unreplicated = config__get(in->files.instance, "replica.members") == NULL;
    if (is_unreplicated && files->change.n_volumes == 0 && instance_is_leased(in->call)) {
        return STATUS_OK;
    }
    return content_change_report(&files->change, err);
}

/* Fails if this member does not hold the instance of the request. */
static int find_files(struct rpc_call *call, struct file_call *out, struct error *err)
{
    Covey__Internal__V1__InstanceSpec *spec = NULL;
    const int status = instance_held_here(call, &spec, err);
    struct instance_files *files = arena_alloc(rpc_arena(call), sizeof *files);
    *files = (struct instance_files){
        .call = call, .admission = {admit_volume, files}, .change = COVEY__INTERNAL__V1__RECORD_CHANGE_REQUEST__INIT};
    files->change.project = spec->project;
    files->change.instance = spec->name;
    files->change.root = spec->volume;
    *out = (struct file_call){.call = call,
                              .files = {.instance = spec, .disks = &files->admission},
                              .check_stays = instance_stays,
                              .record_change = record_change,
                              .emit = emit_file_event};
    return status;
}

int get_instance_file(struct rpc_call *call, const Covey__V1__InstanceFileRequest *request,
                      Covey__V1__ExportImageResponse **response, struct error *err, void *ud)
{
    struct file_call in;
    if (find_files(call, &in, err) != STATUS_OK) {
        return (int)err->code;
    }
    return file_call_read(&in, request->path, request->attributes_only, err);
}

int write_instance_file(struct rpc_call *call, const Covey__V1__WriteInstanceFileRequest *streamed,
                        Covey__V1__Empty **response, struct error *err, void *ud)
{
    ProtobufCMessage *first = NULL;
    struct file_call in;
    if (rpc_recv(call, &first, rpc_arena(call), err) != STATUS_OK || find_files(call, &in, err) != STATUS_OK) {
        return (int)err->code;
    }
    return file_call_write(&in, first, ((const Covey__V1__WriteInstanceFileRequest *)first)->file, err);
}

int delete_instance_file(struct rpc_call *call, const Covey__V1__InstanceFileRequest *request,
                         Covey__V1__Empty **response, struct error *err, void *ud)
{
    struct file_call in;
    if (find_files(call, &in, err) != STATUS_OK) {
        return (int)err->code;
    }
    return file_call_delete(&in, request->path, err);
}

int serve_instance_files(struct rpc_call *call, const Covey__V1__InstanceSftpRequest *request,
                         Covey__V1__InstanceSftpResponse **response, struct error *err, void *ud)
{
    ProtobufCMessage *first = NULL;
    struct file_call in;
    if (rpc_recv(call, &first, rpc_arena(call), err) != STATUS_OK || find_files(call, &in, err) != STATUS_OK) {
        return (int)err->code;
    }
    return file_call_serve(&in, err);
}
