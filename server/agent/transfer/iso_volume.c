/* See iso_volume.h. */
#include "iso_volume.h"

#include "backup_files.h"
#include "disk_stream.h"
#include "server/agent/storage/volume_access.h"
#include "server/agent/system/limits.h"
#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

struct iso_upload {
    struct host *host;
    const VolumeSpec *volume;
    int fd;
    uint8_t *chunk;
};

static int read_upload(void *ud, const uint8_t **data, size_t *length, struct error *err)
{
    const struct iso_upload *upload = ud;
    const ssize_t n = read(upload->fd, upload->chunk, TRANSFER_CHUNK_BYTES);
    if (n < 0) {
        return error_errno(err, errno, "Failed to read the upload");
    }
    *data = upload->chunk;
    *length = (size_t)n;
    return STATUS_OK;
}

static int fill_volume(void *ud, const char *folder, struct error *err)
{
    const struct iso_upload *upload = ud;
    if (volumes__fill_empty(upload->host, upload->volume, folder, err) != STATUS_OK) {
        return (int)err->code;
    }
    const struct rsync_lane lane = {.read = read_upload, .ud = ud};
    return disk_stream__receive(folder, false, upload->volume->size, &lane, err);
}

int iso_volume__create(struct host *host, const char *upload, const VolumeSpec *volume, struct error *err)
{
    struct iso_upload in = {.host = host, .volume = volume};
    int64_t bytes = 0;
    if (host_backup_open(host, upload, &in.fd, &bytes, err) != STATUS_OK) {
        return (int)err->code;
    }
    in.chunk = xmalloc(TRANSFER_CHUNK_BYTES);
    const struct volume_content content = {.fill = fill_volume, .ud = &in, .is_volume = true};
    const int status = volumes__receive(host, volume, &content, err);
    free(in.chunk);
    close(in.fd);
    return status;
}
