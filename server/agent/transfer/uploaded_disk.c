/* See uploaded_disk.h. */
#include "uploaded_disk.h"

#include "backup_files.h"
#include "proto/rpc/codec.h"
#include "server/agent/storage/volume_access.h"
#include "server/agent/system/helper.h"
#include "server/agent/system/limits.h"
#include <stdlib.h>
#include <unistd.h>

int host_upload_inspect(struct host *host, const char *id, enum upload_purpose purpose, struct arena *arena,
                        Covey__Internal__V1__ForeignMachine **out, struct error *err)
{
    json_t *answer = NULL;
    char *path = host_backup_path(host, id, err);
    *out = NULL;
    if (path == NULL) {
        return (int)err->code;
    }
    const char *scratch = arena_printf(arena, "%s.head", path); /* after a crash, the startup removes it */
    json_t *request = json_pack("{s:s, s:b, s:s}", "file", path, "is_disk", purpose == UPLOAD_IS_VOLUME, "scratch",
                                purpose == UPLOAD_FOR_MACHINE ? scratch : "");
    free(path);
    int status = host__helper(host, "disk-inspect", request, HELPER_TRANSFER_MS_MAX, &answer, err);
    unlink(scratch);
    const json_t *machine = json_object_get(answer, "machine");
    if (machine != NULL) {
        *out = (Covey__Internal__V1__ForeignMachine *)codec_from_json(&covey__internal__v1__foreign_machine__descriptor,
                                                                      machine, arena, err);
        status = *out != NULL ? STATUS_OK : (int)err->code;
    }
    json_decref(answer);
    return status;
}

int uploaded_disk__convert(struct host *host, const struct uploaded_disk *source, const char *folder, bool root,
                           struct error *err)
{
    const Covey__Internal__V1__UploadedDisk *disk = source->disk;
    char *path = host_backup_path(host, source->upload, err);
    if (path == NULL) {
        return (int)err->code;
    }
    json_t *request = json_pack("{s:s, s:s, s:b, s:{s:s, s:I, s:I, s:I}}", "file", path, "target", folder, "root", root,
                                "disk", "format", disk->format, "offset", (json_int_t)disk->offset, "length",
                                (json_int_t)disk->length, "bytes", (json_int_t)disk->bytes);
    free(path);
    const int status = host__helper(host, "disk-convert", request, HELPER_TRANSFER_MS_MAX, NULL, err);
    crash_point("import:converted");
    return status;
}

struct new_volume {
    struct host *host;
    const struct uploaded_disk *source;
    const VolumeSpec *volume;
};

static int fill_volume(void *ud, const char *folder, struct error *err)
{
    const struct new_volume *in = ud;
    if (volumes__fill_empty(in->host, in->volume, folder, err) != STATUS_OK) {
        return (int)err->code;
    }
    return uploaded_disk__convert(in->host, in->source, folder, false, err);
}

int uploaded_disk__create_volume(struct host *host, const struct uploaded_disk *source, const VolumeSpec *volume,
                                 struct error *err)
{
    const struct volume_content content = {
        .fill = fill_volume, .ud = &(struct new_volume){host, source, volume}, .is_volume = true};
    return volumes__receive(host, volume, &content, err);
}
