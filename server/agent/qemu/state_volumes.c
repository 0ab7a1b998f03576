/* See state_volumes.h. */
#include "state_volumes.h"

#include "hardware_parts.h"
#include "server/agent/storage/machine_volume.h"
#include <errno.h>
#include <sys/stat.h>
#include <unistd.h>

#define RECORD_FIELD "volumes"

/* The flush makes the time survive a power failure. */
static int add_stamp(json_t *stamps, const json_t *part, struct error *err)
{
    struct stat st = {0};
    int disk = -1;
    if (machine_volume__open_disk(part_text(part, "directory"), false, &disk, err) != STATUS_OK) {
        return (int)err->code;
    }
    const int failure = fsync(disk) < 0 || fstat(disk, &st) < 0 ? errno : 0;
    close(disk);
    if (failure != 0) {
        return error_errno(err, failure, "Failed to flush the volume of device \"%s\"", part_text(part, "device"));
    }
    json_object_set_new(
        stamps, part_text(part, "device"),
        json_sprintf("%lld %lld.%09ld", (long long)st.st_size, (long long)st.st_mtim.tv_sec, st.st_mtim.tv_nsec));
    return STATUS_OK;
}

static int read_stamps(const struct host *host, const char *key, json_t *stamps, struct error *err)
{
    json_t *parts = devices__recorded(host, key, "now");
    int status = STATUS_OK;
    for (size_t i = 0; i < json_array_size(parts) && status == STATUS_OK; i++) {
        const json_t *part = json_array_get(parts, i);
        if (parts__kind(part) == &drive_part && json_object_get(part, "directory") != NULL &&
            !hardware__flag(part, "root") && !hardware__flag(part, "cdrom")) {
            status = add_stamp(stamps, part, err);
        }
    }
    json_decref(parts);
    return status;
}

int state_volumes__record(const struct host *host, const char *key, json_t *record, struct error *err)
{
    json_t *stamps = json_object();
    const int status = read_stamps(host, key, stamps, err);
    json_object_set_new(record, RECORD_FIELD, stamps);
    return status;
}

int state_volumes__check(const struct host *host, const char *key, const json_t *record, struct error *err)
{
    json_t *stamps = json_object();
    int status = read_stamps(host, key, stamps, err);
    for (void *at = json_object_iter(stamps); at != NULL && status == STATUS_OK;
         at = json_object_iter_next(stamps, at)) {
        const char *device = json_object_iter_key(at);
        if (!json_equal(json_object_iter_value(at), json_object_get(json_object_get(record, RECORD_FIELD), device))) {
            status = error_set(err, STATUS_FAILED_PRECONDITION,
                               "The volume of device \"%s\" was changed or replaced after the state was saved", device);
        }
    }
    json_decref(stamps);
    return status;
}
