/* See mirror_source.h. */
#include "mirror_source.h"

#include <stdio.h>
#include <string.h>

#define EXAMPLE MIRROR_PREFIX "/dev/sdb,/dev/sdc"

bool source_is_mirror(const char *source)
{
    return source != NULL && str_prefix(source, MIRROR_PREFIX);
}

bool driver_takes_mirror(const char *driver)
{
    return str_eq(driver, "btrfs") || str_eq(driver, "zfs");
}

/* The names in /dev/disk/by-id may contain commas, so only a comma before a slash separates two paths. */
int mirror_source_parse(const char *source, struct mirror_source *out, struct error *err)
{
    const char *first = source + strlen(MIRROR_PREFIX), *comma = strstr(first, ",/");
    if (first[0] != '/' || comma == NULL || strstr(comma + 1, ",/") != NULL) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "a mirror needs the absolute paths of two disks, as in " EXAMPLE);
    }
    if (comma - first >= MIRROR_PATH_BYTES || strlen(comma + 1) >= MIRROR_PATH_BYTES) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "the path of a disk may have at most %d bytes",
                         MIRROR_PATH_BYTES - 1);
    }
    snprintf(out->disks[0], sizeof out->disks[0], "%.*s", (int)(comma - first), first);
    snprintf(out->disks[1], sizeof out->disks[1], "%s", comma + 1);
    if (str_eq(out->disks[0], out->disks[1])) {
        return error_set(err, STATUS_INVALID_ARGUMENT, "a mirror needs two different disks");
    }
    return STATUS_OK;
}

static bool is_other_layout(const char *source)
{
    return strstr(source, "=/dev/") != NULL ? source[0] != '/'
                                            : str_prefix(source, "/dev/") && strstr(source, ",/dev/") != NULL;
}

int mirror_source_check(const char *driver, const char *source, struct error *err)
{
    struct mirror_source mirror;
    if (source_is_mirror(source) && !driver_takes_mirror(driver)) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "only btrfs and zfs pools can mirror disks; put this pool on an md RAID device instead");
    }
    if (source_is_mirror(source)) {
        return mirror_source_parse(source, &mirror, err);
    }
    if (source != NULL && is_other_layout(source)) {
        return error_set(err, STATUS_INVALID_ARGUMENT,
                         "several disks can only form a mirror, as in " EXAMPLE "; create another layout yourself, and "
                         "name its directory, volume group or ZFS pool");
    }
    return STATUS_OK;
}
