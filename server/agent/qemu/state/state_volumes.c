/* See state_volumes.h. */
#include "state_volumes.h"

#include "server/agent/qemu/hardware/drives.h"
#include "server/agent/qemu/hardware/hardware_parts.h"
#include "server/agent/storage/machine_volume.h"
#include <errno.h>
#include <stdlib.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

#define RECORD_FIELD "volumes"
#define HOST_FIELD "host_disks" /* the records of earlier versions lack it */

enum { SAMPLE_BYTES = 1 << 20 }; /* covers partition tables, and the superblocks of file systems and CDs */

/* The flush makes the time survive a power failure. Returns NULL and sets errno after a failure. */
static json_t *stamp_by_time(int disk)
{
    struct stat st = {0};
    if (fsync(disk) < 0 || fstat(disk, &st) < 0) {
        return NULL;
    }
    return json_sprintf("%lld %lld.%09ld", (long long)st.st_size, (long long)st.st_mtim.tv_sec, st.st_mtim.tv_nsec);
}

/* Each member may have its own copy of a read-only disk, with another time. Fails like stamp_by_time(). */
static json_t *stamp_by_sample(int disk)
{
    const off_t size = lseek(disk, 0, SEEK_END);
    if (size < 0) {
        return NULL;
    }
    const size_t length = (size_t)MIN(size, SAMPLE_BYTES);
    char *sample = xcalloc(1, 2 * length + 1), digest[65];
    const bool is_read =
        pread(disk, sample, length, 0) >= 0 && pread(disk, sample + length, length, size - (off_t)length) >= 0;
    const int failure = errno;
    sha256_hex(sample, 2 * length, digest);
    free(sample);
    errno = failure;
    return is_read ? json_sprintf("%lld %s", (long long)size, digest) : NULL;
}

static int add_stamp(json_t *stamps, const json_t *part, struct error *err)
{
    const bool of_host = hardware__flag(part, "of_host");
    const bool is_sampled = of_host && (hardware__flag(part, "readonly") || hardware__flag(part, "cdrom"));
    int disk = -1;
    if ((of_host ? drives__open(part, false, &disk, err)
                 : machine_volume__open_disk(part_text(part, "directory"), false, &disk, err)) != STATUS_OK) {
        return (int)err->code;
    }
    json_t *stamp = is_sampled ? stamp_by_sample(disk) : stamp_by_time(disk);
    const int failure = errno;
    close(disk);
    if (stamp == NULL) {
        return error_errno(err, failure, "Failed to examine the disk of device \"%s\"", part_text(part, "device"));
    }
    json_object_set_new(json_object_get(stamps, of_host ? HOST_FIELD : RECORD_FIELD), part_text(part, "device"), stamp);
    return STATUS_OK;
}

static bool needs_stamp(const json_t *part)
{
    const bool is_volume =
        json_object_get(part, "directory") != NULL && !hardware__flag(part, "root") && !hardware__flag(part, "cdrom");
    return parts__kind(part) == &drive_part && (is_volume || hardware__flag(part, "of_host"));
}

int state_volumes__record(const struct host *host, const char *key, json_t *record, struct error *err)
{
    json_t *parts = devices__recorded(host, key, "now");
    int status = STATUS_OK;
    json_object_update_new(record, json_pack("{s:{}, s:{}}", RECORD_FIELD, HOST_FIELD));
    for (size_t i = 0; i < json_array_size(parts) && status == STATUS_OK; i++) {
        if (needs_stamp(json_array_get(parts, i))) {
            status = add_stamp(record, json_array_get(parts, i), err);
        }
    }
    json_decref(parts);
    return status;
}

static int compare_stamps(json_t *present, const json_t *recorded, const char *noun, struct error *err)
{
    const char *device = NULL;
    json_t *stamp = NULL;
    json_object_foreach(present, device, stamp)
    {
        if (!json_equal(stamp, json_object_get(recorded, device))) {
            return error_set(err, STATUS_FAILED_PRECONDITION,
                             "The %s of device \"%s\" was changed or replaced after the state was saved", noun, device);
        }
    }
    return STATUS_OK;
}

int state_volumes__check(const struct host *host, const char *key, const json_t *record, struct error *err)
{
    json_t *present = json_object();
    int status = state_volumes__record(host, key, present, err);
    if (status == STATUS_OK) {
        status = compare_stamps(json_object_get(present, RECORD_FIELD), json_object_get(record, RECORD_FIELD), "volume",
                                err);
    }
    if (status == STATUS_OK && json_object_get(record, HOST_FIELD) != NULL) {
        status =
            compare_stamps(json_object_get(present, HOST_FIELD), json_object_get(record, HOST_FIELD), "source", err);
    }
    json_decref(present);
    return status;
}
